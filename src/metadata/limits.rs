//! The limits of prefixes in the metadata, and the one limit that etcd enforces: the number of partitions.
//!
//! Two brokers may add partitions under one prefix at the same time. So each of their transactions also
//! writes the key of the limits again, unchanged, and requires that key as its image had it. Only one of
//! them succeeds, and the other counts again.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ketcd_base::types::TopicName;
use ketcd_config::limits::Limits;

use super::error::MetadataError;
use super::image::{ClusterImage, ConfigEntity, TopicImage};
use super::keys::{ConfigValue, Key, Keys, Record};
use super::txn::{Guard, GuardedTxn};

impl ClusterImage {
    /// Returns each prefix that has limits, with their stored values.
    pub fn stored_limits(&self) -> impl Iterator<Item = (&TopicName, &BTreeMap<String, String>)> {
        // The limits sort directly after this entity.
        let after = self.configs.range((Bound::Excluded(ConfigEntity::RemoteStore), Bound::Unbounded));
        after.map_while(|(entity, stored)| match entity {
            ConfigEntity::Limit(prefix) => Some((prefix, &**stored)),
            _ => None,
        })
    }

    /// Returns each prefix of `topic` that has limits, with those limits.
    pub fn limits_of(&self, topic: &str) -> impl Iterator<Item = (&TopicName, Limits)> {
        let matching = self.stored_limits().filter(move |(prefix, _)| topic.starts_with(prefix.as_str()));
        matching.map(|(prefix, stored)| (prefix, Limits::of(stored)))
    }

    /// Returns the topics whose names begin with `prefix`.
    pub fn topics_under(&self, prefix: &TopicName) -> impl Iterator<Item = &Arc<TopicImage>> {
        let names = self.topic_names.range(prefix.clone()..);
        let names = names.take_while(|(name, _)| name.as_str().starts_with(prefix.as_str()));
        names.filter_map(|(_, id)| self.topics.get(id))
    }

    /// Counts the partitions of the topics whose names begin with `prefix`.
    pub fn partitions_under(&self, prefix: &TopicName) -> usize {
        self.topics_under(prefix).map(|topic| topic.partitions.len()).sum()
    }

    /// Fails with [`MetadataError::OverLimit`] if `added` more partitions of `topic` would exceed a limit.
    pub fn check_partition_limits(&self, topic: &str, added: usize) -> Result<(), MetadataError> {
        self.check_partitions_by_prefix(topic, |_| added)
    }

    /// Works like [`Self::check_partition_limits`], but `added` counts the new partitions of each prefix.
    pub fn check_partitions_by_prefix(
        &self,
        topic: &str,
        added: impl Fn(&TopicName) -> usize,
    ) -> Result<(), MetadataError> {
        for (prefix, limits) in self.limits_of(topic) {
            let Some(most) = limits.partitions else { continue };
            let present = self.partitions_under(prefix);
            let added = added(prefix);
            if present + added > most {
                return Err(MetadataError::OverLimit { prefix: prefix.clone(), most, present, added });
            }
        }
        Ok(())
    }
}

/// Completes `txn`, which adds `added` partitions to `topic`, so that it is applied only within the limits.
pub(super) fn within_limits(
    mut txn: GuardedTxn,
    keys: &Keys,
    image: &ClusterImage,
    topic: &TopicName,
    added: usize,
) -> Result<GuardedTxn, MetadataError> {
    image.check_partition_limits(topic.as_str(), added)?;
    for (prefix, _) in image.limits_of(topic.as_str()).filter(|(_, limits)| limits.partitions.is_some()) {
        let entity = ConfigEntity::Limit(prefix.clone());
        let entries = image.config(&entity).map(|stored| BTreeMap::clone(stored)).unwrap_or_default();
        let key = keys.bytes(&Key::Config(entity));
        txn = txn
            .when(Guard::Exists(key.clone()))
            .when(Guard::ChangedBefore(key.clone(), image.revision + 1))
            .put(key, Record::new(ConfigValue { entries }).encode());
    }
    Ok(txn)
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::TopicId;
    use ketcd_base::types::quota::QuotaEntity;
    use uuid::Uuid;

    use super::*;
    use crate::image::PartitionImage;
    use crate::keys::{RestoredPart, RestoredShard};

    fn name(text: &str) -> TopicName {
        TopicName::new(text).unwrap()
    }

    /// The image has one topic of three partitions, whose name begins with `topic-`.
    fn image(limits: &[(&str, usize)]) -> ClusterImage {
        let mut image = ClusterImage::default();
        let partitions = vec![PartitionImage::assigned(Vec::new()); 3];
        image.put_topic(TopicId::new(Uuid::from_u128(1)).unwrap(), 1, partitions);
        let part = RestoredPart { shard: RestoredShard::Offsets(0), number: 0 };
        for other in [
            ConfigEntity::RemoteStore,
            ConfigEntity::RestoredOffsets(part),
            ConfigEntity::Quota(QuotaEntity::default()),
        ] {
            image.configs.insert(other, Arc::default());
        }
        for (prefix, most) in limits {
            let stored = BTreeMap::from([("partitions".to_owned(), most.to_string())]);
            image.configs.insert(ConfigEntity::Limit(name(prefix)), Arc::new(stored));
        }
        image
    }

    #[test]
    fn every_prefix_that_matches_applies() {
        let image = image(&[("to", 5), ("topic-x", 1), ("u", 0)]);
        let is_allowed = |topic, added| image.check_partition_limits(topic, added).is_ok();
        assert!(is_allowed("topic-y", 2) && !is_allowed("topic-y", 3));
        assert!(is_allowed("topic-x1", 1) && !is_allowed("topic-x1", 2));
        assert!(is_allowed("t", 1_000) && !is_allowed("u", 1));
    }

    #[test]
    fn creation_under_a_limit_writes_the_key_of_that_limit() {
        let keys = Keys::under("/k");
        let of =
            |topic| within_limits(GuardedTxn::new(""), &keys, &image(&[("to", 5)]), &name(topic), 1).unwrap();
        assert_eq!(of("other"), GuardedTxn::new(""));
        assert!(of("topic").guards.contains(&Guard::ChangedBefore(b"/k/config/limits/to".to_vec(), 1)));
        assert_eq!(of("topic").operations.len(), 1);
    }
}
