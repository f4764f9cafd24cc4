//! Users in etcd: their SCRAM credentials, from which passwords cannot be computed.

use std::collections::BTreeMap;

use ketcd_base::info;

use super::Auth;
use crate::broker::errors::ApiError;
use crate::metadata::image::{ClusterImage, ConfigEntity};
use crate::protocol::error::ErrorCode;
use crate::resources::subject;
use crate::security::Secret;
use crate::security::sasl::Mechanism;
use crate::security::sasl::scram::{Hash, ITERATIONS, Verifier};
use crate::types::random;

/// The entry that names the credential which PLAIN checks: the last one that was set. Otherwise an old password would stay valid.
const PLAIN_ENTRY: &str = "PLAIN";

/// A change of one user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialChange {
    /// Sets the credential for this hash function.
    Set(Hash, Verifier),
    Delete(Hash),
}

/// The credential of a user.
pub fn verifier(image: &ClusterImage, hash: Hash, user: &str) -> Option<Verifier> {
    let entries = image.config(&ConfigEntity::User(user.to_owned()))?;
    Verifier::parse(entries.get(Mechanism::Scram(hash).name())?)
}

/// The credential for authentication with SASL/PLAIN.
pub fn plain_verifier(image: &ClusterImage, user: &str) -> Option<(Hash, Verifier)> {
    let entries = image.config(&ConfigEntity::User(user.to_owned()))?;
    let Mechanism::Scram(hash) = Mechanism::named(entries.get(PLAIN_ENTRY)?)? else { return None };
    Some((hash, Verifier::parse(entries.get(Mechanism::Scram(hash).name())?)?))
}

/// All users with their credentials.
pub fn users(image: &ClusterImage) -> impl Iterator<Item = (&str, BTreeMap<Hash, Verifier>)> {
    image.configs.iter().filter_map(|(entity, entries)| {
        let ConfigEntity::User(name) = entity else { return None };
        let credentials = Hash::ALL
            .into_iter()
            .filter_map(|hash| Some((hash, Verifier::parse(entries.get(Mechanism::Scram(hash).name())?)?)));
        Some((name.as_str(), credentials.collect()))
    })
}

/// The credentials of a password, with random salts. Costs some milliseconds.
pub fn credentials_of(password: &Secret) -> Vec<CredentialChange> {
    let credential = |hash| {
        let salt = random::uuid().into_bytes();
        CredentialChange::Set(hash, Verifier::of_password(hash, password.reveal(), &salt, ITERATIONS))
    };
    Hash::ALL.map(credential).into()
}

impl Auth {
    /// Changes the credentials of a user.
    pub async fn alter_user(
        &self,
        user: &str,
        changes: Vec<CredentialChange>,
        who: &str,
    ) -> Result<(), ApiError> {
        let change = move |current: &BTreeMap<String, String>| -> Result<_, ApiError> {
            let mut entries = current.clone();
            for change in &changes {
                match change {
                    CredentialChange::Set(hash, verifier) => {
                        let name = Mechanism::Scram(*hash).name();
                        entries.insert(name.to_owned(), verifier.to_text());
                        entries.insert(PLAIN_ENTRY.to_owned(), name.to_owned());
                    }
                    CredentialChange::Delete(hash) => {
                        let name = Mechanism::Scram(*hash).name();
                        entries.remove(name).ok_or_else(|| {
                            ApiError::new(
                                ErrorCode::ResourceNotFound,
                                "Attempt to delete a user credential that does not exist",
                            )
                        })?;
                        if entries.get(PLAIN_ENTRY).is_some_and(|of_plain| of_plain == name) {
                            entries.remove(PLAIN_ENTRY);
                        }
                    }
                }
            }
            Ok(entries)
        };
        let entity = ConfigEntity::User(user.to_owned());
        let revision = self.cx.metadata.alter_config(entity.clone(), change).await?;
        self.cx.audit(who, format!("changed credentials of user {user}"), revision);
        if self.cx.image().config(&entity).is_none() {
            self.forget_owner(&subject::user(user)).await;
        }
        Ok(())
    }

    /// Creates the users of `scram.initial.users` that do not exist.
    pub async fn create_initial_users(&self) -> Result<(), ApiError> {
        for (user, password) in &self.cx.broker_config().initial_users {
            if self.cx.image().config(&ConfigEntity::User(user.clone())).is_some() {
                continue;
            }
            let credentials = credentials_of(password);
            self.alter_user(user, credentials, "scram.initial.users").await?;
            info!(user, "created a user");
        }
        Ok(())
    }
}
