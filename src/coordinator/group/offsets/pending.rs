//! Offsets of open transactions. They count when the commit marker of the transaction is written.
//!
//! The newest record of a partition wins, as in Kafka, which compares the positions of the records in the
//! log. Here a value is removed as soon as a later record of its partition counts.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{Producer, ProducerEpoch, ProducerId, TopicId};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::state_id::StateId;

use crate::group::command::Name;
use crate::group::records::OffsetCommitValue;

/// Group, topic, partition.
pub(super) type GroupPartition = (Name, Name, i32);

/// Minimum number of producers whose verification is remembered. Older ones must be verified again.
const VERIFYING: usize = 5_000;
/// Minimum number of producers whose last coordinator is remembered. A replaced coordinator sends markers
/// only for seconds, so only recent producers matter.
const COORDINATORS: usize = 50_000;

/// Offsets of open transactions, and the transactions themselves.
#[derive(Debug, Default)]
pub(super) struct Pending {
    open: BTreeMap<ProducerId, Open>,
    /// The number of transactions that have begun since the shard began to load.
    begun: i64,
    /// By partition, the oldest first. No list is empty.
    values: BTreeMap<GroupPartition, Vec<(ProducerId, OffsetCommitValue)>>,
    /// Producers whose transaction is being verified, each with the number of its verification. Not in the
    /// log.
    verifying: Recent<(ProducerEpoch, u64), VERIFYING>,
    /// The number of the latest verification.
    verifications: u64,
    /// The epoch of the transaction coordinator that wrote the last marker of a producer.
    coordinators: Recent<i32, COORDINATORS>,
}

/// A transaction without a marker in this partition of `__consumer_offsets`. It needs one even if later
/// records have replaced all its offsets.
#[derive(Debug)]
struct Open {
    /// [`Pending::begun`] after this transaction began.
    number: i64,
    epoch: ProducerEpoch,
    keys: BTreeSet<GroupPartition>,
}

/// The values of the last producers: of at least `COUNT`, and at most twice as many.
#[derive(Debug, Default)]
struct Recent<V, const COUNT: usize> {
    newest: BTreeMap<ProducerId, V>,
    older: BTreeMap<ProducerId, V>,
}

impl<V, const COUNT: usize> Recent<V, COUNT> {
    fn get(&self, producer: ProducerId) -> Option<&V> {
        self.newest.get(&producer).or_else(|| self.older.get(&producer))
    }

    fn insert(&mut self, producer: ProducerId, value: V) {
        if self.newest.len() >= COUNT {
            self.older = std::mem::take(&mut self.newest);
        }
        self.newest.insert(producer, value);
    }

    fn remove(&mut self, producer: ProducerId) {
        self.newest.remove(&producer);
        self.older.remove(&producer);
    }
}

impl Pending {
    /// Returns `None` if the producer's transaction is known to be ongoing (rule T2), else the number of the
    /// verification that is needed. A positive result counts only if no marker came in between: otherwise a
    /// delayed commit would open a transaction that never ends, or become part of the next one.
    ///
    /// Errors: INVALID_PRODUCER_EPOCH if a newer epoch of the producer has an open transaction.
    pub(super) fn verify(
        &mut self,
        producer: Producer,
        verification: Option<u64>,
    ) -> Result<Option<u64>, ErrorCode> {
        match self.open.get(&producer.id) {
            Some(open) if producer.epoch < open.epoch => return Err(ErrorCode::InvalidProducerEpoch),
            Some(open) if producer.epoch == open.epoch && verification.is_none() => return Ok(None),
            _ => {}
        }
        let known = self.verifying.get(producer.id).filter(|(epoch, _)| *epoch == producer.epoch);
        if let Some((_, number)) = known {
            return Ok((verification != Some(*number)).then_some(*number));
        }
        self.verifications += 1;
        self.verifying.insert(producer.id, (producer.epoch, self.verifications));
        Ok(Some(self.verifications))
    }

    /// Adds an offset to the transaction of `producer`.
    pub(super) fn put(&mut self, producer: Producer, key: GroupPartition, value: OffsetCommitValue) {
        let Producer { id, epoch } = producer;
        let open = self.open.entry(id).or_insert_with(|| {
            self.begun += 1;
            Open { number: self.begun, epoch, keys: BTreeSet::new() }
        });
        open.epoch = epoch;
        open.keys.insert(key.clone());
        let values = self.values.entry(key).or_default();
        values.retain(|(other, _)| *other != id);
        values.push((id, value));
    }

    /// Removes the offsets of all transactions for a partition, because a later record counts.
    pub(super) fn remove(&mut self, group: &Name, topic: &Name, partition: i32) {
        if self.values.is_empty() {
            return;
        }
        let key = (group.clone(), topic.clone(), partition);
        for (producer, _) in self.values.remove(&key).unwrap_or_default() {
            self.forget(producer, &key);
        }
    }

    /// Whether a marker must be written for the end of a transaction. If the transaction has no records here,
    /// its marker was written before, or it never had any. Then only the first marker of a new coordinator is
    /// written: from then on, also after a failover of the group coordinator, the markers of the earlier
    /// coordinator are refused (rules T6 and T7).
    ///
    /// Errors: TRANSACTION_COORDINATOR_FENCED if a newer coordinator has written a marker.
    /// INVALID_PRODUCER_EPOCH if the marker does not belong to the open transaction. With `has_new_epoch`, a
    /// transaction with the epoch of the marker is a later one.
    pub(super) fn check_marker(
        &self,
        producer: Producer,
        marker: EndMarker,
        has_new_epoch: bool,
    ) -> Result<bool, ErrorCode> {
        let last = self.coordinators.get(producer.id);
        if last.is_some_and(|last| marker.coordinator_epoch < *last)
            && !mutated(Mutation::T6OffsetsOfAnyCoordinator)
        {
            return Err(ErrorCode::TransactionCoordinatorFenced);
        }
        match self.open.get(&producer.id) {
            None => Ok(last.is_none_or(|last| marker.coordinator_epoch > *last)),
            Some(open) if producer.epoch < open.epoch || (has_new_epoch && producer.epoch == open.epoch) => {
                Err(ErrorCode::InvalidProducerEpoch)
            }
            Some(_) => Ok(true),
        }
    }

    /// Identifies the open transaction of `producer`, in this load of the shard.
    pub(super) fn open_transaction(&self, producer: ProducerId, load_id: i64) -> Option<StateId> {
        Some(StateId { scope: load_id, number: self.open.get(&producer)?.number })
    }

    /// Ends the transaction of `producer`. Returns its offsets if they count from now on.
    pub(super) fn end(
        &mut self,
        producer: ProducerId,
        marker: EndMarker,
    ) -> Vec<(GroupPartition, OffsetCommitValue)> {
        self.verifying.remove(producer);
        self.coordinators.insert(producer, marker.coordinator_epoch);
        let mut committed = Vec::new();
        for key in self.open.remove(&producer).into_iter().flat_map(|open| open.keys) {
            let Some(values) = self.values.get_mut(&key) else { continue };
            let Some(at) = values.iter().position(|(other, _)| *other == producer) else { continue };
            let (_, value) = values.remove(at);
            let older = if marker.commits { values.drain(..at).collect() } else { Vec::new() };
            if values.is_empty() {
                self.values.remove(&key);
            }
            for (other, _) in older {
                self.forget(other, &key);
            }
            if marker.commits {
                committed.push((key, value));
            }
        }
        committed
    }

    /// Whether a transaction may change the offset of the partition.
    pub(super) fn contains(&self, group: &Name, topic: &Name, partition: i32) -> bool {
        self.topic_ids(group, topic, partition).next().is_some()
    }

    /// The topic id of each offset that a transaction may commit for the partition.
    pub(super) fn topic_ids(
        &self,
        group: &Name,
        topic: &Name,
        partition: i32,
    ) -> impl Iterator<Item = TopicId> {
        let key = (!self.values.is_empty()).then(|| (group.clone(), topic.clone(), partition));
        let values = key.and_then(|key| self.values.get(&key));
        values.into_iter().flatten().map(|(_, value)| value.topic_id)
    }

    /// The partitions of `group` with pending offsets.
    pub(super) fn of_group(&self, group: &Name) -> impl Iterator<Item = &GroupPartition> {
        let from = (group.clone(), Name::default(), i32::MIN);
        self.values.range(from..).map(|(key, _)| key).take_while(move |key| key.0 == *group)
    }

    /// Every partition with pending offsets, and its newest one.
    pub(super) fn newest(&self) -> impl Iterator<Item = (&GroupPartition, &OffsetCommitValue)> {
        self.values.iter().filter_map(|(key, values)| Some((key, &values.last()?.1)))
    }

    fn forget(&mut self, producer: ProducerId, key: &GroupPartition) {
        if let Some(open) = self.open.get_mut(&producer) {
            open.keys.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_of_replaced_coordinator_are_refused_after_many_other_producers() {
        let marker = |coordinator_epoch| EndMarker { coordinator_epoch, commits: true };
        let mut pending = Pending::default();
        pending.end(ProducerId(0), marker(2));
        for id in 1..=COORDINATORS {
            pending.end(ProducerId(i64::try_from(id).unwrap()), marker(2));
        }
        let producer = Producer { id: ProducerId(0), epoch: ProducerEpoch(0) };
        let refused = pending.check_marker(producer, marker(1), false);
        assert_eq!(refused, Err(ErrorCode::TransactionCoordinatorFenced));
        let most = pending.coordinators.newest.len() + pending.coordinators.older.len();
        assert!(most <= 2 * COORDINATORS, "{most}");
    }
}
