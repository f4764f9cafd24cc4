//! Changes of the whole cluster: its feature levels ([`ketcd_metadata::features`]) and its list of brokers.

use std::collections::BTreeMap;

use ketcd_base::types::BrokerId;
use ketcd_controller::housekeeping::{self, REMOVED};
use ketcd_metadata::MetadataError;
use ketcd_metadata::features::{Update, UpdateError, check_update};
use ketcd_metadata::image::ConfigEntity;

use super::Admin;

impl Admin {
    /// Finalizes feature levels for the whole cluster, all of them or none. With `validate_only` nothing
    /// changes.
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

    /// Removes a broker that an operator has given up: deleted topics no longer keep their keys for it. This
    /// also works for a broker that is already unregistered, while a deleted topic waits for it.
    pub async fn unregister(&self, id: BrokerId, who: &str) -> Result<(), MetadataError> {
        self.cx.metadata.catch_up().await?;
        let image = self.cx.image();
        let is_awaited = !image.knows(id) && housekeeping::waits_for(&image, id);
        let is_offline = image.knows(id) && !image.brokers.contains_key(&id);

        // ORDER: the mark first, so that a request which fails in between can be repeated.
        if is_offline || is_awaited {
            let mark = |entries: &mut BTreeMap<String, String>| {
                entries.insert(REMOVED.to_owned(), true.to_string());
            };
            self.cx.edit_config(ConfigEntity::Broker(id), mark).await?;
        }
        if is_awaited {
            self.cx.audit(
                who,
                format!("gave up the logs of deleted topics on broker {id}"),
                self.cx.image().revision,
            );
            return Ok(());
        }
        self.forget_broker(id, who).await
    }

    /// Removes a broker that is not registered from the metadata. Deleted topics keep their keys for it,
    /// because it may return.
    pub async fn forget_broker(&self, id: BrokerId, who: &str) -> Result<(), MetadataError> {
        let revision = self.cx.metadata.forget_broker(id).await?;
        self.cx.audit(who, format!("unregistered broker {id}"), revision);
        Ok(())
    }
}
