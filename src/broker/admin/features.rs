//! Updates the finalized feature levels of the cluster: see [`crate::metadata::features`].

use crate::broker::Broker;
use crate::metadata::features::{Update, UpdateError, check_update};

impl Broker {
    /// Finalizes feature levels for the whole cluster, all of them or none. With `validate_only` nothing changes.
    pub async fn update_features(
        &self,
        updates: Vec<Update>,
        validate_only: bool,
        who: &str,
    ) -> Result<(), UpdateError> {
        if validate_only {
            let image = self.image();
            return Ok(updates.iter().try_for_each(|update| check_update(&image, update))?);
        }
        let levels: Vec<String> =
            updates.iter().map(|update| format!("{}={}", update.feature, update.level)).collect();
        let revision = self.metadata().update_features(updates).await?;
        self.audit(who, format!("finalized features {}", levels.join(", ")), revision);
        Ok(())
    }
}
