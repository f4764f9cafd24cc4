//! Packs changes of partition records into as few transactions as etcd's limits allow. No I/O.
//!
//! Elections, leadership transfers and ISR changes have the same form (rule E1): a new record, guarded by the
//! `mod_revision` that was read and by the preconditions of the change. The replication layer decides both;
//! this module only packs them.

use std::collections::BTreeSet;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, ControllerEpoch, PartitionEpoch, TopicId};

use super::{BYTES_MAX, COMPARES_MAX, Guard, GuardedTxn, OPERATIONS_MAX, Stored};
use crate::image::ReplicaEntry;
use crate::keys::{Key, Keys, PartitionImage, Record};

/// A condition of a partition change, besides the revision of the partition's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Precondition {
    /// The broker is not registered with this epoch any more.
    BrokerEpochEnded(ReplicaEntry),
    /// The broker is registered with this epoch.
    BrokerEpochCurrent(ReplicaEntry),
    /// The broker has lost no data since this epoch.
    DataIntact(ReplicaEntry),
    /// The broker may have lost data since this epoch.
    DataMaybeLost(ReplicaEntry),
    /// The registration has not changed, including its flags: the broker is not shutting down (KIP-841,
    /// KIP-903).
    RegistrationUnchanged {
        broker: BrokerId,
        /// `mod_revision` of its registration.
        mod_revision: i64,
    },
    /// The sender is still the controller.
    ControllerCurrent {
        /// The lease of its candidacy.
        lease: i64,
        /// `create_revision` of its candidate key.
        epoch: ControllerEpoch,
    },
}

impl Precondition {
    /// The broker epoch 0 names no registration, so none has to end. Its compare would fail for as long as
    /// the broker is offline, because an absent key has the revision 0 too.
    const fn always_holds(&self) -> bool {
        matches!(self, Self::BrokerEpochEnded(entry) if entry.epoch.get() == 0)
    }
}

/// A change of one partition's record.
#[derive(Debug, Clone, PartialEq)]
pub struct PartitionChange {
    pub topic: TopicId,
    pub partition: i32,
    /// The partition epoch that the change was decided on.
    pub read: PartitionEpoch,
    /// The topic's `mod_revision`, compared while the partition has no record of its own.
    pub topic_revision: i64,
    pub value: Record<PartitionImage>,
    /// The conditions.
    pub preconditions: Vec<Precondition>,
}

/// Writes nothing: succeeds if the records of these partitions have not changed. At most [`COMPARES_MAX`].
pub fn partitions_unchanged(keys: &Keys, topic: TopicId, partitions: &[(i32, PartitionEpoch)]) -> GuardedTxn {
    let txn = GuardedTxn::new("comparison of partitions");
    partitions.iter().fold(txn, |txn, (partition, epoch)| {
        txn.when(Guard::ChangedAt(keys.bytes(&Key::Partition(topic, *partition)), epoch.get()))
    })
}

/// Packs changes into transactions. Returns the indexes of each transaction's changes, in order.
///
/// Guards that several changes share are counted and sent once. A change that exceeds the limits gets a
/// transaction of its own, which fails [`GuardedTxn::check`].
pub fn pack(keys: &Keys, changes: &[PartitionChange]) -> Vec<Vec<usize>> {
    let mut packs: Vec<Vec<usize>> = Vec::new();
    let mut guards: BTreeSet<Guard> = BTreeSet::new();
    let mut bytes = 0;
    for (index, change) in changes.iter().enumerate() {
        let own = guards_of(keys, change);
        let put =
            keys.bytes(&Key::Partition(change.topic, change.partition)).len() + change.value.encode().len();
        // The key of a guard is compared and read.
        let size_of = |guard: &Guard| 2 * guard.key().len();
        let new: Vec<&Guard> = own.iter().filter(|guard| !guards.contains(guard)).collect();
        let more_bytes = put + new.iter().map(|guard| size_of(guard)).sum::<usize>();
        let fits = packs.last().is_some_and(|pack| {
            guards.len() + new.len() <= COMPARES_MAX
                && pack.len() < OPERATIONS_MAX
                && bytes + more_bytes <= BYTES_MAX
        });
        if fits && let Some(pack) = packs.last_mut() {
            pack.push(index);
            bytes += more_bytes;
        } else {
            packs.push(vec![index]);
            guards.clear();
            bytes = put + own.iter().map(size_of).sum::<usize>();
        }
        guards.extend(own);
    }
    packs
}

/// One transaction of several changes. If it is rejected, it returns the keys that [`has_failed_guard`]
/// needs.
pub fn change_partitions<'c>(
    keys: &Keys,
    changes: impl IntoIterator<Item = &'c PartitionChange>,
) -> GuardedTxn {
    let mut txn = GuardedTxn::new("change of partitions");
    for change in changes {
        txn = guards_of(keys, change).into_iter().fold(txn, GuardedTxn::when);
        txn = txn.put(keys.bytes(&Key::Partition(change.topic, change.partition)), change.value.encode());
    }
    let compared: BTreeSet<Vec<u8>> = txn.guards.iter().map(|guard| guard.key().to_vec()).collect();
    compared.into_iter().fold(txn, GuardedTxn::or_read)
}

/// Whether a guard of this change did not hold. `found` is what the rejected transaction of this change read.
pub fn has_failed_guard(keys: &Keys, change: &PartitionChange, found: &[Stored]) -> bool {
    let stored = |guard: &Guard| found.iter().find(|stored| stored.key == guard.key());
    guards_of(keys, change).iter().any(|guard| !guard.holds(stored(guard)))
}

fn guards_of(keys: &Keys, change: &PartitionChange) -> Vec<Guard> {
    let record = keys.bytes(&Key::Partition(change.topic, change.partition));
    let mut guards = vec![Guard::ChangedAt(record, change.read.get())];
    if mutated(Mutation::E1NoCompare) {
        guards.clear();
    } else if change.read.get() == 0 {
        // Without a record, the assignment in the topic's value is what was read.
        guards.push(Guard::ChangedAt(keys.bytes(&Key::TopicById(change.topic)), change.topic_revision));
    }

    let compared = change.preconditions.iter().filter(|precondition| !precondition.always_holds());
    guards.extend(compared.map(|precondition| match precondition {
        Precondition::BrokerEpochEnded(entry) => {
            Guard::NotCreatedAt(keys.bytes(&Key::BrokerLive(entry.id)), entry.epoch.get())
        }
        Precondition::BrokerEpochCurrent(entry) => {
            Guard::CreatedAt(keys.bytes(&Key::BrokerLive(entry.id)), entry.epoch.get())
        }
        Precondition::DataIntact(entry) => Guard::ChangedBefore(
            keys.bytes(&Key::BrokerIntact(entry.id)),
            entry.epoch.get().saturating_add(1),
        ),
        Precondition::DataMaybeLost(entry) => {
            Guard::ChangedAfter(keys.bytes(&Key::BrokerIntact(entry.id)), entry.epoch.get())
        }
        Precondition::RegistrationUnchanged { broker, mod_revision } => {
            Guard::ChangedAt(keys.bytes(&Key::BrokerLive(*broker)), *mod_revision)
        }
        Precondition::ControllerCurrent { lease, epoch } => {
            Guard::CreatedAt(keys.bytes(&Key::Candidate(*lease)), epoch.get())
        }
    }));
    guards
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::{BrokerEpoch, LeaderEpoch};

    use super::*;

    fn change(partition: i32, read: i64, preconditions: Vec<Precondition>) -> PartitionChange {
        let value = PartitionImage { leader_epoch: LeaderEpoch(1), ..PartitionImage::default() };
        PartitionChange {
            topic: "ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap(),
            partition,
            read: PartitionEpoch(read),
            topic_revision: 5,
            value: Record::new(value),
            preconditions,
        }
    }

    fn entry(id: i32) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(9) }
    }

    #[test]
    fn election_compares_record_old_leader_and_new_leader() {
        let keys = Keys::under("/k");
        let ballot = change(
            1,
            0,
            vec![
                Precondition::BrokerEpochEnded(entry(1)),
                Precondition::BrokerEpochCurrent(entry(2)),
                Precondition::DataIntact(entry(2)),
            ],
        );
        let txn = change_partitions(&keys, [&ballot]);
        let key = |text: &str| format!("/k/{text}").into_bytes();
        assert_eq!(
            txn.guards,
            [
                Guard::ChangedAt(key("partitions/ASNFZ4mrze_-3LqYdlQyEA/0000000001"), 0),
                Guard::ChangedAt(key("topics/id/ASNFZ4mrze_-3LqYdlQyEA"), 5),
                Guard::NotCreatedAt(key("brokers/live/1"), 9),
                Guard::CreatedAt(key("brokers/live/2"), 9),
                Guard::ChangedBefore(key("brokers/intact/2"), 10),
            ]
        );
        assert_eq!(txn.operations.len(), 1);
    }

    #[test]
    fn only_changes_with_a_failed_guard_are_found() {
        let keys = Keys::under("/k");
        let stored = |key: Key, create_revision, mod_revision| Stored {
            key: keys.bytes(&key),
            value: Vec::new(),
            create_revision,
            mod_revision,
            lease: 0,
        };
        let topic = change(0, 0, vec![]).topic;
        let found = [
            stored(Key::Partition(topic, 1), 6, 7),
            stored(Key::TopicById(topic), 5, 5),
            stored(Key::BrokerLive(BrokerId(2)), 9, 12),
        ];
        let fails = |partition, read, preconditions| {
            has_failed_guard(&keys, &change(partition, read, preconditions), &found)
        };
        assert!(!fails(1, 7, vec![]));
        assert!(fails(1, 6, vec![]), "the record has changed");
        assert!(!fails(2, 0, vec![]));
        assert!(fails(2, 8, vec![]), "the record is gone");
        assert!(!fails(
            1,
            7,
            vec![Precondition::BrokerEpochCurrent(entry(2)), Precondition::DataIntact(entry(2))]
        ));
        assert!(fails(1, 7, vec![Precondition::BrokerEpochCurrent(entry(3))]), "broker 3 is not registered");
        assert!(fails(1, 7, vec![Precondition::BrokerEpochEnded(entry(2))]));
        assert!(fails(1, 7, vec![Precondition::DataMaybeLost(entry(2))]));
    }

    #[test]
    fn leader_that_was_offline_at_its_assignment_can_be_replaced_while_it_is_offline() {
        let never_registered = ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(0) };
        let keys = Keys::under("/k");
        let guards = |preconditions| guards_of(&keys, &change(0, 0, preconditions));

        assert_eq!(guards(vec![Precondition::BrokerEpochEnded(never_registered)]), guards(vec![]));
    }

    #[test]
    fn shared_guards_are_counted_once_and_every_pack_fits() {
        let keys = Keys::under("/k");
        let preconditions = vec![
            Precondition::BrokerEpochEnded(entry(1)),
            Precondition::BrokerEpochCurrent(entry(2)),
            Precondition::DataIntact(entry(2)),
        ];
        for (read, expected) in [(0, 116), (7, 117)] {
            let changes: Vec<_> = (0..1_000).map(|n| change(n, read, preconditions.clone())).collect();
            let packs = pack(&keys, &changes);
            assert_eq!(packs[0].len(), expected);
            assert_eq!(packs.concat(), (0..1_000).collect::<Vec<_>>());
            for pack in packs {
                let txn = change_partitions(&keys, pack.iter().map(|index| &changes[*index]));
                assert_eq!(txn.check(), Ok(()));
            }
        }
    }

    #[test]
    fn large_records_are_packed_by_their_bytes() {
        let keys = Keys::under("/k");
        let mut large = change(0, 7, vec![]);
        large.value.value.why = "x".repeat(300_000);
        let changes: Vec<_> = (0..4).map(|n| PartitionChange { partition: n, ..large.clone() }).collect();
        assert_eq!(pack(&keys, &changes), [vec![0, 1, 2], vec![3]]);
    }
}
