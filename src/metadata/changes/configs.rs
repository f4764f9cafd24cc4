//! Changes of dynamic configuration, ACLs and feature levels.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{BrokerId, TopicId, TopicName};
use ketcd_security::authorizer::{AclEntry, ResourcePattern};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{CurrentState, Decision};
use crate::error::MetadataError;
use crate::features::{Direction, Update, UpdateError, check_update};
use crate::handle::Metadata;
use crate::image::ConfigEntity;
use crate::keys::{AclsValue, ClusterValue, ConfigValue, Key, Record};
use crate::tiers;
use crate::txn::{Guard, GuardedTxn};

/// The dynamic configuration of an entity: its values by key.
type Entries = BTreeMap<String, String>;

impl Metadata {
    /// Replaces the dynamic configuration of `entity` with the result of `change` on the current one. After a
    /// conflict with another writer, `change` is called again. A topic must exist; other entities need not.
    ///
    /// Fails with the error of `change`, or for the reasons that [`Metadata::create_topic`] gives for all
    /// changes.
    pub async fn alter_config<E: From<MetadataError> + Send + 'static>(
        &self,
        entity: ConfigEntity,
        mut change: impl FnMut(&Entries) -> Result<Entries, E> + Send + 'static,
    ) -> Result<i64, E> {
        let key = Key::Config(entity.clone());
        self.change(key.clone(), move |now| {
            let mut tiered = (false, false);
            let next = |value: &ConfigValue| {
                let entries = change(&value.entries)?;
                tiered = (tiers::is_enabled(&value.entries), tiers::is_enabled(&entries));
                Ok::<_, E>(ConfigValue { entries })
            };
            let decision = replace(&key, now, next)?;
            match (&entity, decision) {
                (ConfigEntity::Topic(name), Decision::Write(txn)) => {
                    // This image may lack a new topic, but after a conflict it has what etcd had.
                    if now.is_retry && !now.image.topic_names.contains_key(name) {
                        return Err(MetadataError::NotFound { what: format!("topic {name}") }.into());
                    }
                    Ok(of_topic(txn, name, tiered, now)?)
                }
                (ConfigEntity::Limit(_), Decision::Write(txn)) => {
                    now.image.check_limits()?;
                    // The feature level must not change before this is applied.
                    let has_level = Guard::ChangedBefore(now.bytes(&Key::Cluster), now.image.revision + 1);
                    Ok(Decision::Write(txn.when(has_level)))
                }
                (_, decision) => Ok(decision),
            }
        })
        .await
    }

    /// Replaces the ACLs of `resource` with the result of `change` on its current ACLs. After a conflict with
    /// another writer, `change` is called again.
    pub async fn alter_acls(
        &self,
        resource: ResourcePattern,
        change: impl Fn(&BTreeSet<AclEntry>) -> BTreeSet<AclEntry> + Send + 'static,
    ) -> Result<i64, MetadataError> {
        let key = Key::Acls(resource);
        let change = move |value: &AclsValue| Ok(AclsValue { entries: change(&value.entries) });
        self.change(key.clone(), move |now| replace(&key, now, &change)).await
    }

    /// Finalizes feature levels, all or none.
    ///
    /// Errors: [`UpdateError::Invalid`] names the level that cannot be finalized; else as
    /// [`Metadata::create_topic`].
    pub async fn update_features(&self, updates: Vec<Update>) -> Result<i64, UpdateError> {
        self.change(Key::Cluster, move |now: &CurrentState<ClusterValue>| {
            let missing = || MetadataError::NotFound { what: "the cluster".to_owned() };
            let record = now.record.clone().ok_or_else(missing)?;
            if *now.image.features != record.value.levels() {
                let what = "the features".to_owned();
                return Ok(Decision::Wait(MetadataError::Conflict { what, attempts: 1 }));
            }
            updates.iter().try_for_each(|update| check_update(&now.image, update))?;
            let mut value = record.value.clone();
            value.finalize(updates.iter().map(|update| (update.feature.clone(), update.level)));
            if value == record.value {
                return Ok(Decision::Unchanged);
            }
            let registrations = now.keys.family(&Key::BrokerLive(BrokerId(0)));
            let topics = now.keys.family(&Key::TopicById(TopicId::ZERO));
            // The levels were checked against the brokers in the image: fail if there are new ones.
            let mut txn = GuardedTxn::new("update of features")
                .when(Guard::NoneCreatedAfter(registrations, now.image.revision));
            // Only a downgrade depends on the topics. An upgrade must not fail because clients keep creating
            // some.
            if updates.iter().any(|update| update.direction != Direction::Upgrade) {
                txn = txn.when(Guard::NoneCreatedAfter(topics, now.image.revision));
            }
            Ok(Decision::Write(txn.put(now.bytes(&Key::Cluster), record.with(value).encode())))
        })
        .await
    }
}

/// Completes the change of a topic's settings. `tiered`: whether it is tiered before and after.
fn of_topic(
    txn: GuardedTxn,
    name: &TopicName,
    tiered: (bool, bool),
    now: &CurrentState<ConfigValue>,
) -> Result<Decision, MetadataError> {
    let by_name = now.bytes(&Key::TopicByName(name.clone()));
    let txn = txn.when(Guard::Exists(by_name.clone()));
    Ok(match (tiered, now.image.topic_names.get(name)) {
        ((false, true), _) => Decision::Write(tiers::with_levels(txn, &now.keys, &now.image)?),
        ((true, false), Some(id)) => {
            // The name must still belong to the topic with this id.
            let txn = txn.when(Guard::ChangedBefore(by_name, now.image.revision + 1));
            Decision::Write(tiers::end_generation(txn, &now.keys, &now.image, *id))
        }
        ((true, false), None) => Decision::Wait(MetadataError::NotFound { what: format!("topic {name}") }),
        _ => Decision::Write(txn),
    })
}

/// Replaces the value of `key`. A value that equals the default has no key, unless it has fields of later
/// versions, or the key stays.
pub(super) fn replace<T, E>(
    key: &Key,
    now: &CurrentState<T>,
    mut change: impl FnMut(&T) -> Result<T, E>,
) -> Result<Decision, E>
where
    T: Clone + Default + PartialEq + Serialize + DeserializeOwned,
{
    let record = now.record.clone().unwrap_or_else(|| Record::new(T::default()));
    let wanted = change(&record.value)?;
    if wanted == record.value {
        return Ok(Decision::Unchanged);
    }
    let is_empty = wanted == T::default() && record.unknown.is_empty() && !key.stays_when_empty();
    let value = (!is_empty).then(|| record.with(wanted).encode());
    Ok(Decision::Write(GuardedTxn::new(key.to_string()).set(now.bytes(key), value)))
}
