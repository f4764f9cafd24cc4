//! Decides when the log of a replica is deleted, and when it is kept as a *stray*, which stays on the disk
//! although no partition uses it.
//!
//! A log is deleted in only two cases:
//!
//! 1. Its topic is marked as deleted, and that can no longer be undone. Until then the log is a stray.
//! 2. A partition record assigns the partition only to other brokers, that record is newer than the last one
//!    under which the log was used, and etcd has confirmed that it is still current. An image that has missed
//!    a change could otherwise delete a replica that was assigned here again, and may be the only one in
//!    sync.
//!
//! In the second case, a log that has missed an unclean election becomes a stray instead, because the winner
//! may lack its records (rule F3). Only the files show that, so `log/log_dir/removals.rs` checks it.
//!
//! A missing record, an unreadable record or an unknown topic never causes a deletion. After a restore of
//! etcd, a log that is left over becomes a stray (rule E18).
//!
//! For example, broker 1 uses a log under partition epoch 40, and the record with epoch 55 assigns the
//! partition to brokers 2 and 3. Broker 1 closes the replica, and asks etcd whether the record still has
//! epoch 55. If it has, the log is deleted. If a record with epoch 60 has given the partition back to broker
//! 1, the log stays and is used again.

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, PartitionEpoch};
use ketcd_log::RemovalReason;
use ketcd_metadata::image::PartitionImage;
use ketcd_metadata::keys::Key;
use ketcd_metadata::txn::partition_ref::PartitionRef;

use super::{Action, Life, Place, StrayReason};

impl Life {
    pub(super) fn unassign(&mut self, used: PartitionEpoch) -> Vec<Action> {
        if !self.is_hosted() {
            return Vec::new();
        }
        self.place = Place::Unassigned { used: Some(used), asked: None };
        self.repair.void_agreement();
        vec![Action::Close]
    }

    /// Decides about a log that the broker has not opened, for example because its replica has moved while
    /// the broker was not running.
    pub(super) fn note_found(
        &mut self,
        at: PartitionRef<'_>,
        me: BrokerId,
        is_after_restore: bool,
    ) -> Vec<Action> {
        if self.has_open_log() {
            return Vec::new();
        }
        let Some(topic) = at.image.topic_by_id(at.topic) else { return Vec::new() };
        if topic.partition(at.partition).is_none() {
            return self.keep_as_stray(StrayReason::WentBack);
        }
        let Some(state) = readable(at).filter(|state| !state.replicas.contains(&me)) else {
            return Vec::new();
        };

        // After a restore, the partition record may be older than the log, and the log may be the only copy
        // of its records.
        if (is_after_restore || at.image.is_from_backup(topic, state)) && !mutated(Mutation::E18Deletes) {
            return self.keep_as_stray(StrayReason::WentBack);
        }
        if !self.is_unassigned() {
            self.place = Place::Unassigned { used: None, asked: None };
        }
        Vec::new()
    }

    pub(super) fn ask_whether_moved(&mut self, at: PartitionRef<'_>, me: BrokerId) -> Vec<Action> {
        let Place::Unassigned { used, asked: asked @ None } = &mut self.place else { return Vec::new() };
        let used = used.unwrap_or(PartitionEpoch(0));

        let moved =
            readable(at).filter(|state| state.partition_epoch > used && !state.replicas.contains(&me));
        *asked = moved.map(|state| state.partition_epoch);
        asked.map(Action::Confirm).into_iter().collect()
    }

    pub(super) fn delete_if_confirmed(
        &mut self,
        at: PartitionRef<'_>,
        epoch: PartitionEpoch,
        is_current: bool,
    ) -> Vec<Action> {
        let Place::Unassigned { asked, .. } = &mut self.place else { return Vec::new() };
        let was_asked = asked.take_if(|asked| *asked == epoch).is_some();

        // The image may have got a newer record since etcd has answered.
        match readable(at) {
            Some(state) if was_asked && is_current && state.partition_epoch == epoch => {
                self.place = Place::Removed;
                let reason = RemovalReason::Reassignment { record: epoch };
                vec![Action::Delete { reason, unclean_election: state.unclean_epoch }]
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn end_with_topic(&mut self, revision: i64, can_be_undone: bool) -> Vec<Action> {
        let close = self.is_hosted().then_some(Action::Close);
        let removal = if can_be_undone {
            Action::KeepAsStray(StrayReason::MayComeBack)
        } else {
            Action::Delete { reason: RemovalReason::TopicDeleted { revision }, unclean_election: None }
        };
        self.place = Place::Removed;
        close.into_iter().chain([removal]).collect()
    }

    /// Ends the wait of an unassigned replica for its deletion, because no partition record proves any more
    /// that other brokers have its records (rule E18).
    pub(super) fn note_restore(&mut self) -> Vec<Action> {
        if mutated(Mutation::E18Deletes) {
            return Vec::new();
        }
        self.keep_unassigned_as_stray(StrayReason::WentBack)
    }

    /// Turns the open log of an unassigned replica into a stray. A log that is not open is found on the disk
    /// again, and is judged again then.
    pub(super) fn keep_unassigned_as_stray(&mut self, reason: StrayReason) -> Vec<Action> {
        match self.place {
            Place::Unassigned { used: Some(_), .. } => return self.keep_as_stray(reason),
            Place::Unassigned { used: None, .. } => self.place = Place::Unopened { is_hidden: false },
            _ => {}
        }
        Vec::new()
    }

    fn keep_as_stray(&mut self, reason: StrayReason) -> Vec<Action> {
        self.place = Place::Removed;
        vec![Action::KeepAsStray(reason)]
    }

    const fn has_open_log(&self) -> bool {
        matches!(self.place, Place::Hosted | Place::Unassigned { used: Some(_), .. })
    }
}

/// Returns the partition record, or `None` if it is missing or unreadable. For an unreadable record, the
/// image combines the current partition epoch with the replicas of an earlier record or of the first
/// assignment, which must not cause a deletion.
fn readable(at: PartitionRef<'_>) -> Option<&PartitionImage> {
    if at.image.unreadable.contains(&Key::Partition(at.topic, at.partition)) {
        return None;
    }
    at.found().map(|(_, state)| state)
}
