//! Changes of the whole cluster: its feature levels ([`crate::metadata::features`]) and its list of brokers.

use super::Admin;
use crate::metadata::MetadataError;
use crate::metadata::features::{Update, UpdateError, check_update};
use crate::types::BrokerId;

impl Admin {
    /// Finalizes feature levels for the whole cluster, all of them or none. With `validate_only` nothing changes.
    pub async fn update_features(
        &self,
        updates: Vec<Update>,
        validate_only: bool,
        who: &str,
    ) -> Result<(), UpdateError> {
        if validate_only {
            let image = self.cx.image();
            return Ok(updates.iter().try_for_each(|update| check_update(&image, update))?);
        }
        let levels: Vec<String> =
            updates.iter().map(|update| format!("{}={}", update.feature, update.level)).collect();
        let revision = self.cx.metadata.update_features(updates).await?;
        self.cx.audit(who, format!("finalized features {}", levels.join(", ")), revision);
        Ok(())
    }

    /// Removes a broker that is not registered from the metadata.
    pub async fn unregister(&self, id: BrokerId, who: &str) -> Result<(), MetadataError> {
        let revision = self.cx.metadata.forget_broker(id).await?;
        self.cx.audit(who, format!("unregistered broker {id}"), revision);
        Ok(())
    }
}
