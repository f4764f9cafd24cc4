//! `scram.initial.users`: creates each of these users once.
//!
//! A broker that has a user in that setting adds the entry [`APPLIED_ENTRY`] to the user's key. The deletion
//! of the credentials leaves that entry, whichever broker makes it. So a key with only that entry is a
//! deleted user, and no broker creates it again.

use ketcd_base::{info, warn};
use ketcd_metadata::image::ConfigEntity;
use ketcd_security::Secret;
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::scram::{Hash, Verifier};

use super::Auth;
use super::users::{CredentialChange, Entries, changed, credentials_of, has_credential};
use crate::errors::ApiError;

const SETTING: &str = "scram.initial.users";
/// The entry of a user to whom a broker has applied the setting.
const APPLIED_ENTRY: &str = SETTING;

/// What the setting does to one user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Create,
    ChangePassword,
    KeepPassword,
    LeaveDeleted,
}

impl Step {
    /// Decides for the user with `entries`. With `updates`, this costs some milliseconds.
    fn of(entries: &Entries, password: &Secret, updates: bool) -> Self {
        let refuses = |hash| {
            let stored = entries.get(Mechanism::Scram(hash).name()).and_then(|text| Verifier::parse(text));
            stored.is_some_and(|stored| !stored.accepts(hash, password))
        };
        match (has_credential(entries), entries.contains_key(APPLIED_ENTRY)) {
            (false, false) => Self::Create,
            (false, true) => Self::LeaveDeleted,
            (true, _) if updates && Hash::ALL.into_iter().any(refuses) => Self::ChangePassword,
            (true, _) => Self::KeepPassword,
        }
    }

    /// Returns the user's entries after this step.
    fn apply(self, current: &Entries, password: &Secret) -> Result<Entries, ApiError> {
        let mut credentials = match self {
            Self::Create | Self::ChangePassword => credentials_of(password),
            Self::KeepPassword | Self::LeaveDeleted => Vec::new(),
        };
        // The deletion of a single mechanism lasts too.
        if current.contains_key(APPLIED_ENTRY) {
            let has = |hash: Hash| current.contains_key(Mechanism::Scram(hash).name());
            credentials.retain(|change| matches!(change, CredentialChange::Set(hash, _) if has(*hash)));
        }
        let mut entries = changed(current, &credentials)?;
        entries.insert(APPLIED_ENTRY.to_owned(), "applied".to_owned());
        Ok(entries)
    }
}

impl Auth {
    /// Applies `scram.initial.users` as it was at the start.
    pub async fn set_initial_users(&self) -> Result<(), ApiError> {
        for (user, password) in &self.cx.broker_config().initial_users {
            self.set_initial_user(user, password).await?;
        }
        Ok(())
    }

    /// Creates a user, unless it was deleted. One that exists gets the password only with
    /// `scram.initial.users.update`.
    pub async fn set_initial_user(&self, user: &str, password: &Secret) -> Result<(), ApiError> {
        let entity = ConfigEntity::User(user.to_owned());
        let updates = self.cx.broker_config().updates_initial_users;
        let known = self.cx.image().config(&entity).cloned().unwrap_or_default();
        let step = Step::of(&known, password, updates);
        if step == Step::LeaveDeleted {
            warn!(user, "a deleted user is still in {SETTING}: remove it, or run `ketcd user add`");
            return Ok(());
        }
        if step == Step::KeepPassword && known.contains_key(APPLIED_ENTRY) {
            return Ok(());
        }

        // The image may lack a deletion, so what is written follows from the value in etcd.
        let password = password.clone();
        let change = move |current: &Entries| Step::of(current, &password, updates).apply(current, &password);
        let revision = self.cx.metadata.alter_config(entity, change).await?;
        match step {
            Step::Create => info!(user, "created a user"),
            Step::ChangePassword => info!(user, "changed the password of a user"),
            Step::KeepPassword | Step::LeaveDeleted => return Ok(()),
        }
        self.cx.audit(SETTING, format!("changed credentials of user {user}"), revision);
        Ok(())
    }

    /// Says why `user` cannot be deleted, if this broker logs in as that initial user. Replication would
    /// stop, no restart would bring the user back, and nobody else may be left to add it.
    pub(super) fn why_user_must_stay(&self, user: &str) -> Option<String> {
        let keys = self.cx.broker_config();
        let is_own = keys.between_brokers.credentials.as_ref().is_some_and(|own| own.user == user);
        (is_own && keys.initial_users.iter().any(|(name, _)| name == user)).then(|| {
            format!(
                "brokers log in to each other as {user}, a user of {SETTING}: first give them another user \
                 (docs/security.md#change-passwords)"
            )
        })
    }
}
