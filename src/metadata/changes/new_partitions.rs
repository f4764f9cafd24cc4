//! Decides which replicas of new partitions lead and are in sync, also if some of their brokers are offline.
//! It does no I/O.
//!
//! A new partition usually gets no record in etcd. The topic's value implies its state: the first replica
//! leads, and each replica is in sync with the broker epoch that the value lists. An offline broker is not
//! listed, so its epoch is 0 and it does not count as in sync.
//!
//! For example, broker 3 is offline. The replicas `[1, 2, 3]` need no record. The replicas `[3, 1, 2]` keep
//! their order, and the same transaction writes a record in which broker 1 leads.

use std::collections::BTreeSet;

use ketcd_base::types::{BrokerId, TopicId};

use crate::error::MetadataError;
use crate::image::apply::as_assigned;
use crate::image::{ClusterImage, PartitionImage, ReplicaEntry};
use crate::keys::{AssignmentEpochs, Key, Keys, Record, TopicValue};
use crate::txn::{GuardedTxn, OPERATIONS_MAX};

/// The partitions that one transaction adds to a topic.
pub(super) struct NewPartitions<'a> {
    /// The index of the first partition.
    from: i32,
    assignment: &'a [Vec<BrokerId>],
    /// The partitions adopt existing logs. Only the first replica of each is known to have the most complete
    /// one.
    logs_exist: bool,
    /// The assigned brokers that run. The transaction must compare their registrations.
    pub running: Vec<ReplicaEntry>,
}

impl<'a> NewPartitions<'a> {
    /// Errors: [`MetadataError::BrokerNotLive`] if a broker is unknown, or if no replica of a partition can
    /// lead.
    pub fn of(
        image: &ClusterImage,
        from: i32,
        assignment: &'a [Vec<BrokerId>],
        logs_exist: bool,
    ) -> Result<Self, MetadataError> {
        let assigned: BTreeSet<BrokerId> = assignment.iter().flatten().copied().collect();
        if let Some(unknown) = assigned.iter().find(|id| !image.knows(**id)) {
            return Err(MetadataError::BrokerNotLive { id: *unknown });
        }

        // A broker that shuts down would never hand over a new partition, but an adopted log has to lead
        // wherever it is.
        let registered = assigned.iter().filter_map(|id| image.brokers.get(id));
        let running = registered.filter(|live| logs_exist || !live.stopping);
        let running = running.map(|live| ReplicaEntry { id: live.id, epoch: live.epoch }).collect();
        let new = Self { from, assignment, logs_exist, running };

        let without_leader = assignment.iter().find(|replicas| new.in_sync(replicas).next().is_none());
        match without_leader.and_then(|replicas| replicas.first()) {
            Some(id) => Err(MetadataError::BrokerNotLive { id: *id }),
            None => Ok(new),
        }
    }

    /// Returns the replicas that are in sync from the start, in the order of `replicas`.
    fn in_sync(&self, replicas: &[BrokerId]) -> impl Iterator<Item = ReplicaEntry> {
        let complete = replicas.iter().take(if self.logs_exist { 1 } else { replicas.len() });
        complete.filter_map(|id| self.running.iter().find(|entry| entry.id == *id).copied())
    }

    /// The broker epochs that the topic's value lists for these partitions.
    pub fn epochs(&self) -> Vec<AssignmentEpochs> {
        if !self.logs_exist {
            return vec![AssignmentEpochs { from: self.from, brokers: self.running.clone() }];
        }

        let mut epochs: Vec<AssignmentEpochs> = Vec::new();
        for (from, replicas) in (self.from..).zip(self.assignment) {
            let brokers: Vec<_> = self.in_sync(replicas).collect();
            if epochs.last().is_none_or(|last| last.brokers != brokers) {
                epochs.push(AssignmentEpochs { from, brokers });
            }
        }
        epochs
    }

    /// Adds a record to `txn` for each partition whose first replica does not run. `value` is the topic's
    /// value that `txn` writes.
    ///
    /// One transaction holds only about a hundred records (rule E11). Further partitions begin without a
    /// leader, and elect one at once.
    pub fn with_running_leaders(
        &self,
        txn: GuardedTxn,
        keys: &Keys,
        topic: TopicId,
        value: &TopicValue,
    ) -> GuardedTxn {
        let records = (self.from..).zip(self.assignment).filter_map(|(index, replicas)| {
            let first = *replicas.first()?;
            let leader = self.in_sync(replicas).next().filter(|leader| leader.id != first)?;
            let state = PartitionImage {
                leader: Some(leader),
                isr: self.in_sync(replicas).collect(),
                why: format!("broker {} leads the new partition: broker {first} is offline", leader.id),
                ..as_assigned(value, index, replicas)
            };
            Some((keys.bytes(&Key::Partition(topic, index)), Record::new(state).encode()))
        });

        let room = OPERATIONS_MAX.saturating_sub(txn.operations.len());
        records.take(room).fold(txn, |txn, (key, record)| txn.put(key, record))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::{BrokerEpoch, LeaderEpoch, TopicName};

    use super::*;
    use crate::image::BrokerImage;
    use crate::txn::Operation;

    fn entry(id: i32) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(9) }
    }

    /// Brokers 1 and 2 run, broker 3 is offline, and broker 4 shuts down.
    fn image() -> ClusterImage {
        let mut image = ClusterImage::default();
        image.put_broker(entry(1));
        image.put_broker(entry(2));
        image.broker_meta.insert(BrokerId(3), Arc::default());
        let stopping = BrokerImage { stopping: true, ..BrokerImage::of(BrokerId(4), BrokerEpoch(9)) };
        image.brokers.insert(BrokerId(4), Arc::new(stopping));
        image
    }

    /// The records that the creation of a topic with these replicas writes.
    fn records(assignment: &[&[i32]], logs_exist: bool) -> Result<Vec<PartitionImage>, MetadataError> {
        let assignment: Vec<Vec<_>> =
            assignment.iter().map(|ids| ids.iter().copied().map(BrokerId).collect()).collect();
        let new = NewPartitions::of(&image(), 0, &assignment, logs_exist)?;
        let value = TopicValue {
            name: TopicName::new("orders").unwrap(),
            created_ms: 1,
            assignment: assignment.clone(),
            epochs: new.epochs().into(),
            leader_epoch: LeaderEpoch(0),
            deleting: false,
            remaining: Vec::new(),
            undo: None,
            mirror: None,
            was_mirror: false,
            promotion: None,
        };

        let topic = "ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap();
        let txn = new.with_running_leaders(GuardedTxn::new("creation"), &Keys::under("/k"), topic, &value);
        assert_eq!(txn.check(), Ok(()));
        let decode = |operation: &Operation| match operation {
            Operation::Put { value, .. } => Record::decode(value).unwrap().value,
            other => panic!("{other:?}"),
        };
        Ok(txn.operations.iter().map(decode).collect())
    }

    #[test]
    fn partition_whose_first_replica_runs_needs_no_record() {
        assert_eq!(records(&[&[1, 2, 3], &[2, 3, 4]], false), Ok(vec![]));
    }

    #[test]
    fn first_running_replica_leads_and_the_order_of_the_replicas_stays() {
        let [record] = &records(&[&[3, 4, 2, 1]], false).unwrap()[..] else { panic!("one record") };

        assert_eq!(record.replicas, [3, 4, 2, 1].map(BrokerId));
        assert_eq!(record.leader, Some(entry(2)));
        assert_eq!(record.isr, [entry(2), entry(1)]);
    }

    #[test]
    fn records_never_exceed_one_transaction() {
        assert_eq!(records(&[&[3, 1][..]; 500], false).unwrap().len(), OPERATIONS_MAX);
    }

    #[test]
    fn unknown_broker_and_partition_without_a_running_replica_are_refused() {
        let not_live = |id| Err(MetadataError::BrokerNotLive { id: BrokerId(id) });

        assert_eq!(records(&[&[1, 7]], false), not_live(7));
        assert_eq!(records(&[&[1, 2], &[3, 4]], false), not_live(3));
    }

    #[test]
    fn adopted_log_is_led_only_by_its_first_replica() {
        assert_eq!(records(&[&[1, 3]], true), Ok(vec![]));
        assert_eq!(records(&[&[3, 1]], true), Err(MetadataError::BrokerNotLive { id: BrokerId(3) }));
    }
}
