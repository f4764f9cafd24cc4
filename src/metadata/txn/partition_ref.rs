//! Refers to a partition record in an image, and builds changes of that record. This module does no I/O.

use ketcd_base::types::TopicId;
use ketcd_base::types::mutation::{Mutation, mutated};

use crate::image::{ClusterImage, PartitionImage, TopicImage};
use crate::txn::partitions::{PartitionChange, Precondition};

/// A partition in the image that a decision is based on. It may not exist there.
#[derive(Debug, Clone, Copy)]
pub struct PartitionRef<'i> {
    pub image: &'i ClusterImage,
    pub topic: TopicId,
    pub partition: i32,
}

impl ClusterImage {
    /// The partition that a decision from this image is about.
    pub const fn at(&self, topic: TopicId, partition: i32) -> PartitionRef<'_> {
        PartitionRef { image: self, topic, partition }
    }
}

impl<'i> PartitionRef<'i> {
    /// The topic and the record; `None` if there is none, or the topic is being deleted.
    pub fn found(self) -> Option<(&'i TopicImage, &'i PartitionImage)> {
        let topic = self.image.topic_by_id(self.topic)?;
        Some((topic, topic.partition(self.partition)?))
    }

    /// Creates a change of the record; fields of later versions are kept. `None` if the partition does not
    /// exist, or if its record comes from a backup of etcd: a change must not make an outdated ISR look
    /// current (`replication::restored`).
    pub fn change(
        self,
        preconditions: Vec<Precondition>,
        edit: impl FnOnce(&mut PartitionImage),
    ) -> Option<PartitionChange> {
        let topic = self.image.topics.get(&self.topic)?;
        let is_outdated = self.image.is_from_backup(topic, topic.partition(self.partition)?);
        (!is_outdated || mutated(Mutation::E13OldIsr))
            .then(|| self.change_restored(preconditions, edit))
            .flatten()
    }

    /// Creates a change of the partition record. Unlike [`PartitionRef::change`], this also accepts a record
    /// that comes from a backup of etcd. Returns `None` if the partition does not exist.
    pub fn change_restored(
        self,
        preconditions: Vec<Precondition>,
        edit: impl FnOnce(&mut PartitionImage),
    ) -> Option<PartitionChange> {
        let Self { image, topic, partition } = self;
        let topic_revision = image.topics.get(&topic)?.mod_revision;
        let mut value = image.partition_record(topic, partition)?;
        let read = value.value.partition_epoch;
        value.value.cut_off = None;
        edit(&mut value.value);

        // Another program may have written the earlier record.
        let before = image.partition(topic, partition)?;
        if cfg!(debug_assertions) && before.broken_invariant().is_none() {
            let after = &value.value;
            debug_assert_eq!(after.broken_invariant(), None, "{after:?}");
            debug_assert!(after.leader_epoch >= before.leader_epoch, "the leader epoch goes back: {after:?}");
            debug_assert!(
                after.unclean_epoch >= before.unclean_epoch,
                "an unclean election is forgotten: {after:?}"
            );
        }
        Some(PartitionChange { topic, partition, read, topic_revision, value, preconditions })
    }
}
