//! Decides when the log of an assigned replica is opened, and whether it may have lost records while the
//! broker was not running (rules B5, S9).
//!
//! An empty log is normal for a new replica, but is a loss for a replica that this broker has had before. For
//! example, a broker starts on a new disk. Its replicas of older topics go offline until another replica
//! leads, and do not pass for complete logs. A replica that a reassignment is adding simply begins empty.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerEpoch, BrokerId, Moment};
use ketcd_config::TopicConfig;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry, TopicImage};
use ketcd_metadata::txn::partition_ref::PartitionRef;

use super::{Action, Life, Place};
use crate::offline::OfflineReason;

/// The time after which the broker tries again to open a log.
const OPEN_AGAIN: Duration = Duration::from_secs(5);

/// What the broker knows about a replica that is assigned to it, before it opens the log.
#[derive(Debug, Clone, Copy)]
pub struct Assignment<'a> {
    pub at: PartitionRef<'a>,
    pub me: BrokerId,
    /// The first registration of this process. It is 0 after a restore of etcd, because revisions may then
    /// have begun again.
    pub first_registration: BrokerEpoch,
    pub config: &'a Arc<TopicConfig>,
    /// Whether a coordinator keeps its state in the topic. Such a log cannot wait for the coordinators.
    pub is_internal: bool,
    /// Whether logs of the topic are being renamed to strays. Such a log cannot be found meanwhile.
    pub is_being_renamed: bool,
    /// Whether a log directory could not be opened, and no other one has the log.
    pub may_be_in_offline_dir: bool,
    /// Whether the log may have lost its end before this start ([`may_be_short_at_start`]), and has not been
    /// compared with the committed offsets yet.
    pub may_be_short: bool,
}

impl Assignment<'_> {
    /// Returns whether the partition was created before this process first registered.
    fn is_older_than_process(&self, topic: &TopicImage) -> bool {
        // A mirror's value changes with its mark, so its revision does not show the age of its partitions.
        let mirror = self.at.image.topic_values.get(&topic.id).filter(|value| value.mirror.is_some());
        topic.mod_revision < self.first_registration.get()
            || mirror
                .is_some_and(|value| value.epoch_of(self.me, self.at.partition) < self.first_registration)
    }
}

impl Life {
    pub(super) fn assign(&mut self, assignment: &Assignment<'_>, now: Moment) -> Vec<Action> {
        match self.place {
            Place::Unopened { is_hidden } => self.open(assignment, is_hidden, now),
            Place::Unassigned { used: None, .. } => self.open(assignment, false, now),
            // The log is still open. It may have a fault that was left alone in the meantime.
            Place::Unassigned { used: Some(_), .. } => {
                self.place = Place::Hosted;
                self.wakes_at = Some(now);
                vec![Action::WakeAt(now)]
            }
            Place::Opening { .. } | Place::Hosted | Place::Removed => Vec::new(),
        }
    }

    fn open(&mut self, assignment: &Assignment<'_>, was_hidden: bool, now: Moment) -> Vec<Action> {
        self.place = Place::Unopened { is_hidden: was_hidden };
        let Some((topic, state)) = assignment.at.found() else { return Vec::new() };
        let again = Action::OpenAgainAt(now + OPEN_AGAIN);
        if assignment.is_being_renamed {
            return vec![again];
        }

        let is_added = state.adding.contains(&assignment.me);
        let was_here = !is_added && assignment.is_older_than_process(topic);
        // A new log in another directory would hide the old one.
        if assignment.may_be_in_offline_dir && (was_here || (was_hidden && !is_added)) {
            self.place = Place::Unopened { is_hidden: true };
            return (!was_hidden).then_some(Action::ReportHidden).into_iter().chain([again]).collect();
        }

        let image = assignment.at.image;
        let is_from_backup = image.is_from_backup(topic, state);
        // A restore from the bucket begins on empty disks.
        let starts_on_empty_disk = is_from_backup && image.is_restored_from_bucket();
        // After an undelete, groups have their committed offsets again, but the only log may end before them.
        let adopts_only_copy = state.is_newly_adopted()
            && state.has_one_copy()
            && !was_here
            && !is_added
            && !assignment.is_internal;
        // A mirror gets its lost records again (rule M5).
        let may_be_short =
            (assignment.may_be_short || adopts_only_copy) && !assignment.config.is_mirror && !is_from_backup;
        self.place = Place::Opening { may_be_short };
        vec![Action::Open {
            config: Arc::clone(assignment.config),
            expects_files: was_here && !starts_on_empty_disk,
        }]
    }

    pub(super) fn note_opened(&mut self, lacks_files: bool) -> Vec<Action> {
        let Place::Opening { may_be_short } = self.place else { return Vec::new() };
        self.place = Place::Hosted;
        match (lacks_files, may_be_short) {
            (true, _) => vec![Action::GoOffline(OfflineReason::Gone)],
            (false, true) => vec![Action::SkipToCommitted],
            (false, false) => Vec::new(),
        }
    }

    pub(super) fn note_not_opened(&mut self, now: Moment) -> Vec<Action> {
        self.place = Place::Unopened { is_hidden: false };
        vec![Action::OpenAgainAt(now + OPEN_AGAIN)]
    }
}

/// Returns whether the broker `me`, which has just registered, has the only replica of a partition, and that
/// log may end before offsets that its consumers have committed. No other replica could show that.
///
/// That is so if the broker's disks may have lost data, for example because a volume was restored from a
/// snapshot. It is also so if an adoption has given the partition to this broker without a log. A killed
/// process loses no data, so its logs are not compared with committed offsets, which clients may set at will.
/// The log of an internal topic is never compared, because the coordinators need it in order to answer.
pub fn may_be_short_at_start(
    image: &ClusterImage,
    topic: &TopicImage,
    state: &PartitionImage,
    me: ReplicaEntry,
    disks_may_have_lost_data: bool,
    is_internal: bool,
) -> bool {
    let has_reported_loss = || image.intact.get(&me.id).is_some_and(|since| *since >= me.epoch);
    (disks_may_have_lost_data || state.was_adopted_without_logs() || has_reported_loss())
        && !is_internal
        && state.has_one_copy()
        && state.original_replicas() == [me.id]
        && topic.mod_revision < me.epoch.get()
        && !image.is_from_backup(topic, state)
}
