//! Users in etcd: their SCRAM credentials, from which passwords cannot be computed.

use std::collections::BTreeMap;

use ketcd_base::types::random;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, is_credential};
use ketcd_protocol::error::ErrorCode;
use ketcd_resources::subject;
use ketcd_security::Secret;
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::scram::{Hash, ITERATIONS, Verifier};

use super::Auth;
use crate::errors::ApiError;

/// The entry that names the credential which PLAIN checks: the last one that was set. Otherwise an old
/// password would stay valid.
const PLAIN_ENTRY: &str = "PLAIN";

/// What etcd has about one user, by the names of the entries.
pub(super) type Entries = BTreeMap<String, String>;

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

/// The credential for authentication with SASL/PLAIN and in the web UI: the one that was set last, or the
/// remaining one if that was deleted.
pub fn plain_verifier(image: &ClusterImage, user: &str) -> Option<(Hash, Verifier)> {
    let last = image.config(&ConfigEntity::User(user.to_owned()))?.get(PLAIN_ENTRY);
    let is_meant = |hash: &Hash| last.is_none_or(|last| last == Mechanism::Scram(*hash).name());
    Hash::ALL.into_iter().filter(is_meant).find_map(|hash| Some((hash, verifier(image, hash, user)?)))
}

/// All users with their credentials. A deleted user of `scram.initial.users` is listed with none.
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

/// Returns the entries of a user after `changes`.
pub(super) fn changed(current: &Entries, changes: &[CredentialChange]) -> Result<Entries, ApiError> {
    let mut entries = current.clone();
    for change in changes {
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
}

/// Whether the user with these entries exists.
pub(super) fn has_credential(entries: &Entries) -> bool {
    entries.keys().any(|name| is_credential(name))
}

impl Auth {
    /// Changes the credentials of a user.
    pub async fn alter_user(
        &self,
        user: &str,
        changes: Vec<CredentialChange>,
        who: &str,
    ) -> Result<(), ApiError> {
        // Tools delete a user with one request for each mechanism, so already the first must be refused.
        let deletes = changes.iter().any(|change| matches!(change, CredentialChange::Delete(_)));
        if deletes && let Some(why) = self.why_user_must_stay(user) {
            return Err(ApiError::new(ErrorCode::PolicyViolation, why));
        }

        let change = move |current: &Entries| changed(current, &changes);
        let entity = ConfigEntity::User(user.to_owned());
        let revision = self.cx.metadata.alter_config(entity.clone(), change).await?;
        if self.cx.image().config(&entity).is_some_and(|entries| has_credential(entries)) {
            self.cx.audit(who, format!("changed credentials of user {user}"), revision);
        } else {
            self.cx.audit(who, format!("deleted user {user}"), revision);
            self.forget_owner(&subject::user(user)).await;
        }
        Ok(())
    }
}
