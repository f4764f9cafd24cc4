//! Dynamic configuration: computes the effective values, and changes them with a conditional write to etcd.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_config::value::is_true;
use ketcd_config::{
    AlterError, AlterOp, CORDONED_LOG_DIRS, Change, Config, DEAD_LETTER_TOPIC, DeadLetterTopic, Owner,
    validate_change,
};
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_protocol::error::ErrorCode;

use super::leaving::{LEAVING, check_leaving, is_leaving};
use super::topics::{check_tiering, not_found};
use super::{Admin, limits};
use crate::context::dynamic;
use crate::errors::ApiError;

/// Maximum time to wait until this broker has applied a change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A change of one entity's configuration.
#[derive(Debug, Clone, Default)]
pub struct ConfigChange {
    /// Removes the values of all keys that are not in `keys` (AlterConfigs, which is deprecated).
    pub replace: bool,
    /// The changes of single keys.
    pub keys: Vec<Change>,
}

/// A change that is not valid. For a broker, Kafka returns INVALID_REQUEST in all cases (KAFKA-13609);
/// clients expect it.
fn invalid(entity: &ConfigEntity, error: AlterError) -> ApiError {
    match entity {
        ConfigEntity::Topic(_) | ConfigEntity::Group(_) => error.into(),
        _ => ApiError::invalid(error),
    }
}

impl ConfigChange {
    /// The entity's configuration after the change.
    fn apply(
        &self,
        config: &Config,
        image: &ClusterImage,
        me: BrokerId,
        entity: &ConfigEntity,
        current: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, AlterError> {
        let mut changes = self.keys.clone();
        if self.replace {
            let others = current.keys().filter(|name| self.keys.iter().all(|key| key.name != **name));
            let delete = |name: &String| Change { name: name.clone(), op: AlterOp::Delete, value: None };
            changes.extend(others.map(delete));
        }
        let owner = match entity {
            ConfigEntity::Topic(_) => Owner::Topic,
            ConfigEntity::Group(_) => Owner::Group,
            ConfigEntity::Broker(_) => Owner::Broker,
            ConfigEntity::Applied(_) => return Ok(unchecked(current, changes)),
            _ => Owner::AllBrokers,
        };
        validate_change(config, &dynamic(image, me), owner, current, &changes)
    }
}

/// The entries after changes of keys that only the client understands.
fn unchecked(current: &BTreeMap<String, String>, changes: Vec<Change>) -> BTreeMap<String, String> {
    let mut entries = current.clone();
    for Change { name, op, value } in changes {
        match value {
            Some(value) if op != AlterOp::Delete => entries.insert(name, value),
            _ => entries.remove(&name),
        };
    }
    entries
}

/// What is configured for `entity` itself.
pub fn entries<'a>(image: &'a ClusterImage, entity: &ConfigEntity) -> &'a BTreeMap<String, String> {
    static NOTHING: BTreeMap<String, String> = BTreeMap::new();
    image.config(entity).map_or(&NOTHING, Arc::as_ref)
}

impl Admin {
    /// The current image, refreshed if `change` seems to write nothing: another broker may just have changed
    /// or created `entity`.
    async fn image_to_decide_by(&self, entity: &ConfigEntity, change: &ConfigChange) -> Arc<ClusterImage> {
        let image = self.cx.image();
        let current = entries(&image, entity);
        let writes = check_entity(&image, entity).is_ok()
            && change
                .apply(&self.cx.config, &image, self.cx.id(), entity, current)
                .is_ok_and(|new| new != *current);
        if !writes && self.cx.metadata.catch_up().await.is_ok() { self.cx.image() } else { image }
    }

    /// Changes the configuration of `entity` and waits until this broker has applied it.
    pub async fn alter_config(
        &self,
        entity: ConfigEntity,
        change: ConfigChange,
        validate_only: bool,
        who: &str,
    ) -> Result<(), ApiError> {
        let image = self.image_to_decide_by(&entity, &change).await;
        check_entity(&image, &entity)?;
        let config = Arc::clone(&self.cx.config);
        let me = self.cx.id();
        let current = entries(&image, &entity);
        let altered =
            change.apply(&config, &image, me, &entity, current).map_err(|error| invalid(&entity, error))?;
        if entity == ConfigEntity::Broker(me)
            && let Some(directories) = altered.get(CORDONED_LOG_DIRS)
        {
            let before = current.get(CORDONED_LOG_DIRS).map_or("", String::as_str);
            self.check_cordoned(before, directories).map_err(ApiError::invalid)?;
        }
        if let ConfigEntity::Broker(id) = &entity
            && !is_leaving(&image, *id)
            && altered.get(LEAVING).is_some_and(is_true)
        {
            check_leaving(&image, *id)?;
        }
        if altered.get(DEAD_LETTER_TOPIC) != current.get(DEAD_LETTER_TOPIC)
            && DeadLetterTopic::of(Some(&altered)).is_some()
            && !image.has_dead_letters()
        {
            let why = "dead-letter topics need share.version 2: when all brokers run this version, run ketcd \
                 cluster features share.version=2";
            return Err(ApiError::new(ErrorCode::InvalidConfig, why));
        }
        if let ConfigEntity::Topic(name) = &entity {
            check_tiering(&image, name, &altered)?;
        }
        limits::check_settings(&config, &image, &dynamic(&image, me), &entity, [current, &altered])?;
        if validate_only || altered == *current {
            return Ok(());
        }
        let changes_cordons = entity == ConfigEntity::Broker(me)
            && altered.get(CORDONED_LOG_DIRS) != current.get(CORDONED_LOG_DIRS);
        let same = entity.clone();
        // Runs again if another client changed the entity meanwhile.
        let again = move |current: &BTreeMap<String, String>| {
            let altered =
                change.apply(&config, &image, me, &same, current).map_err(|error| invalid(&same, error))?;
            limits::check_settings(&config, &image, &dynamic(&image, me), &same, [current, &altered])?;
            Ok(altered)
        };
        let revision = self.cx.change_settings(entity, again, who).await?;
        self.cx.wait_until_applied(revision, APPLY_TIMEOUT).await?;
        if changes_cordons {
            self.cx.wait_until_cordons_are_registered().await;
        }
        Ok(())
    }

    /// Refuses new `cordoned.log.dirs` that are not in this broker's `log.dirs`
    /// (`KafkaConfig.validateCordonedLogDirs`). Those in `before` may have been removed from `log.dirs`
    /// since. Other brokers cannot check this.
    fn check_cordoned(&self, before: &str, directories: &str) -> Result<(), AlterError> {
        let mut unknown = directories.split(',').map(str::trim).filter(|directory| {
            !directory.is_empty()
                && !before.split(',').any(|one| one.trim() == *directory)
                && !self.cx.log_dirs.has_directory(Path::new(directory))
        });
        match unknown.next() {
            Some(directory) if directories.trim() != "*" => {
                let rule = format!("names {directory}, which is not in log.dirs; * alone means all");
                Err(AlterError::invalid(CORDONED_LOG_DIRS, directories, &rule))
            }
            _ => Ok(()),
        }
    }
}

fn check_entity(image: &ClusterImage, entity: &ConfigEntity) -> Result<(), ApiError> {
    match entity {
        ConfigEntity::Topic(name) if image.topic(name.as_str()).is_none() => Err(not_found(name)),
        // A broker that is offline can be marked as leaving: other brokers copy its replicas from the
        // leaders.
        ConfigEntity::Broker(id) if !image.knows(*id) => {
            Err(ApiError::invalid(format!("broker {id} is not known")))
        }
        _ => Ok(()),
    }
}

/// The entity of a resource name of type BROKER. An empty name means all brokers. `None` if the name is not a
/// broker id.
pub fn broker_entity(name: &str) -> Option<ConfigEntity> {
    if name.is_empty() {
        return Some(ConfigEntity::ClusterDefault);
    }
    name.parse().ok().map(|id| ConfigEntity::Broker(BrokerId(id)))
}
