//! Decides what happens to a replica between the opening of its log and the deletion of that log. This module
//! does no I/O.
//!
//! A [`Life`] is the state of one replica on one broker. The broker tells it each [`Event`], and carries out
//! the [`Action`]s that [`Life::step`] returns. A replica that simply works has the state [`Life::hosted`].
//! The broker need not store that state, and runs no timer for it.
//!
//! | place | event | next place |
//! |---|---|---|
//! | Unopened | `Assigned` | Opening, unless the log cannot be found now |
//! | Unopened | `FoundOnDisk`, with a record that lists only other brokers | Unassigned |
//! | Opening | `Opened`; `NotOpened` | Hosted; Unopened |
//! | Hosted | `Observed`, `Finished` | Hosted: the replica goes offline, is repaired, and comes back |
//! | Hosted | `Unassigned` | Unassigned |
//! | Unassigned | `Assigned` | Hosted, with the same log |
//! | Unassigned | `EtcdAnswered`, if etcd confirms the move | Removed: the log is deleted |
//! | Unassigned | `EtcdRestored`, `TopicRenamed`, `NameTaken` | Removed: the log becomes a stray |
//! | any | `TopicDeleted` | Removed: the log is deleted, or is a stray while the topic can be undeleted |
//!
//! | file | what it decides |
//! |---|---|
//! | `opening.rs` | when a log is opened, and when it counts as lost or as possibly short |
//! | `disk.rs` | when a replica on a failing disk goes offline, and when it comes back |
//! | `repair.rs`, `repair_steps.rs` | when a damaged log is cut and fetched again, or its end is given up |
//! | `leading.rs` | what a leader with damaged records does |
//! | `agreeing.rs` | when a leader agrees that a follower cuts its log |
//! | `full.rs` | when a follower with a full disk empties its log |
//! | `other_disks.rs` | which partitions may lack records that another process with this id has accepted |
//! | `removal.rs` | when a log is deleted, and when it is kept as a stray |
//! | `strays.rs` | when a stray is deleted |
//!
//! An offline replica leaves the ISR by a change of the partition record, which [`crate::offline`] computes.
//! This module sees the result as the replica's [`Stage`]. A log that recovery finds damaged must not serve
//! even one request, so its partition takes the replica offline at once, before this module observes it.
//!
//! # Example
//!
//! Broker 2 follows broker 1, and its scrub finds a flipped bit at offset 40.
//!
//! | event | actions |
//! |---|---|
//! | `Observed`: a hole from offset 40 on | run [`Job::CheckStart`] |
//! | `Finished`: the repair still begins at 40 | run [`Job::AskLeader`] |
//! | `Finished`: broker 1 can serve all records from 40 on | `GoOffline` |
//! | `Observed`: the partition record no longer counts on this replica | run [`Job::Cut`] |
//! | `Finished`: the log ends at 40 | `Rejoin` |

pub mod agreeing;
mod disk;
pub mod full;
mod leading;
mod opening;
pub mod other_disks;
mod removal;
mod repair;
pub mod repair_steps;
pub mod strays;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerId, LeaderEpoch, Moment, PartitionEpoch};
use ketcd_config::TopicConfig;
use ketcd_log::{LogHealth, RemovalReason};
use ketcd_metadata::image::ReplicaEntry;
use ketcd_metadata::txn::partition_ref::PartitionRef;

pub use self::opening::{Assignment, may_be_short_at_start};
use self::repair::Repair;
pub use self::repair::{Agreement, Fault, Job, Outcome};
use crate::election::ElectionRules;
use crate::offline::{OfflineReason, Stage};

/// The time after which a replica with a failing disk or a waiting repair is observed again.
pub const PACE: Duration = Duration::from_secs(1);

/// The state of one replica on one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Life {
    place: Place,
    /// The progress of a repair. It outlasts a change of `place`, because its job may still be running.
    repair: Repair,
    /// The time of the last [`Action::WakeAt`], while the replica still needs it.
    wakes_at: Option<Moment>,
}

/// Whether the broker has the replica's log open, and whether it should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// The log is not open, and may not exist. `is_hidden` says that it may be in a log directory that could
    /// not be opened.
    Unopened { is_hidden: bool },
    /// [`Action::Open`] is being carried out. `may_be_short` says that the log must then reach the committed
    /// offsets.
    Opening { may_be_short: bool },
    /// The partition record assigns the replica to this broker, and its log is open.
    Hosted,
    /// The replica is closed, and its log stays until etcd confirms that the replica has moved.
    Unassigned {
        /// The partition epoch under which this process has last used the log, if it has opened it.
        used: Option<PartitionEpoch>,
        /// The partition epoch that etcd is being asked to confirm.
        asked: Option<PartitionEpoch>,
    },
    /// The log is deleted or has become a stray. A later replica of the partition has a new life.
    Removed,
}

/// Something that has happened to a replica, or that its broker has learned about it.
#[derive(Debug)]
pub enum Event<'a> {
    /// The partition record lists this broker, which does not host the replica.
    Assigned(Assignment<'a>),
    /// [`Action::Open`] has succeeded. `lacks_files` says that the files which it expected are gone.
    Opened { lacks_files: bool },
    /// [`Action::Open`] has failed.
    NotOpened,

    /// The broker has looked at a hosted replica, because something is wrong with it or a timer has fired.
    Observed(Condition<'a>),
    /// The replica's [`Job`] has ended.
    Finished(Outcome, Condition<'a>),

    /// The image no longer has the replica on this broker. It last had the partition epoch `used`.
    Unassigned { used: PartitionEpoch },
    /// The broker has a log of the partition on its disk, and has not opened it.
    FoundOnDisk { at: PartitionRef<'a>, me: BrokerId, is_after_restore: bool },
    /// The broker has applied the roles of an image, which may show where an unassigned replica has moved.
    ImageApplied { at: PartitionRef<'a>, me: BrokerId },
    /// etcd has answered [`Action::Confirm`] for `epoch`, or has failed to. `at` is in the newest image.
    EtcdAnswered { at: PartitionRef<'a>, epoch: PartitionEpoch, is_current: bool },
    /// The topic was marked as deleted at this revision of etcd.
    TopicDeleted { revision: i64, can_be_undone: bool },
    /// The topic has got another name, by a restore or by an undelete.
    TopicRenamed,
    /// A replica of another topic needs the name of the log's directory.
    NameTaken,
    /// etcd was restored to an earlier state.
    EtcdRestored,
}

/// What the broker sees of a hosted replica at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Condition<'a> {
    /// The partition in the newest image.
    pub at: PartitionRef<'a>,
    pub me: ReplicaEntry,
    pub rules: ElectionRules,
    /// Whether the broker reaches etcd. Otherwise `at` may be outdated, and no other replica can take over.
    pub reaches_etcd: bool,
    /// Whether the replica's role is to lead.
    pub leads: bool,
    /// The leader epoch of the replica's role.
    pub role_epoch: LeaderEpoch,
    /// Why the replica is offline, and whether the partition record still counts on it.
    pub offline: Option<(OfflineReason, Stage)>,
    pub health: LogHealth,
    /// Whether an operation on the log has failed, and can be repeated.
    pub has_failed_operation: bool,
    /// What the log knows of missing or damaged records. A log shows no damage while it is being opened.
    pub fault: Option<Fault>,
    /// Whether the open log has missing or damaged records.
    pub has_holes: bool,
    pub config: &'a TopicConfig,
    /// Whether the topic has records in a bucket.
    pub is_tiered: bool,
}

/// Something that the broker must do for a replica.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Open or create the log, and report [`Event::Opened`] or [`Event::NotOpened`] at once. With
    /// `expects_files`, a log without files may have been on a disk that is gone.
    Open { config: Arc<TopicConfig>, expects_files: bool },
    /// Report [`Event::Assigned`] again with the next image, or at this time.
    OpenAgainAt(Moment),
    /// Tell the operator that the log may be in a log directory that cannot be used.
    ReportHidden,
    /// Before the replica leads, let its log skip to the largest offset that a group has committed.
    SkipToCommitted,

    /// End the replica's role, and remove it from the ISR.
    GoOffline(OfflineReason),
    /// Give the replica its role again.
    Rejoin,
    /// Repeat the operation that has failed on the log. `is_replaceable` says that another replica has all
    /// committed records.
    RepeatOperation { is_replaceable: bool },
    /// Run a job in the background, and report [`Event::Finished`]. A replica has one job at a time.
    Run(Job),
    /// Report [`Event::Observed`] at this time.
    WakeAt(Moment),

    /// End the replica's role, and keep its log open. It gets a role again if it is assigned again.
    Close,
    /// Ask etcd whether the partition record still has this epoch, and report [`Event::EtcdAnswered`].
    Confirm(PartitionEpoch),
    /// Delete the log. If it has missed `unclean_election`, keep the records that the winner may lack.
    Delete { reason: RemovalReason, unclean_election: Option<LeaderEpoch> },
    /// Rename the log to a stray, which stays on the disk although no partition uses it.
    KeepAsStray(StrayReason),
}

/// Why a log is kept although this broker has no replica for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StrayReason {
    /// The deletion of its topic can still be undone.
    MayComeBack,
    /// etcd went back to an earlier state. Nothing proves that other brokers have the records.
    WentBack,
    /// The topic has got another name, under which the stray becomes a log again.
    Renamed,
    /// The topic is missing in etcd although it was not deleted, and another topic has its name.
    NameTaken,
}

impl Life {
    const fn at(place: Place) -> Self {
        Self { place, repair: Repair::NONE, wakes_at: None }
    }

    /// The state of a replica whose log this process has not opened.
    pub const fn unopened() -> Self {
        Self::at(Place::Unopened { is_hidden: false })
    }

    /// The state of a replica that works.
    pub const fn hosted() -> Self {
        Self::at(Place::Hosted)
    }

    /// Applies an event, and returns what the broker must do, in order. `now` is a monotonic time.
    pub fn step(&mut self, event: Event<'_>, now: Moment) -> Vec<Action> {
        match event {
            Event::Assigned(assignment) => self.assign(&assignment, now),
            Event::Opened { lacks_files } => self.note_opened(lacks_files),
            Event::NotOpened => self.note_not_opened(now),
            Event::Observed(condition) => self.observe(&condition, now),
            Event::Finished(outcome, condition) => self.finish_job(outcome, &condition, now),
            Event::Unassigned { used } => self.unassign(used),
            Event::FoundOnDisk { at, me, is_after_restore } => self.note_found(at, me, is_after_restore),
            Event::ImageApplied { at, me } => self.ask_whether_moved(at, me),
            Event::EtcdAnswered { at, epoch, is_current } => self.delete_if_confirmed(at, epoch, is_current),
            Event::TopicDeleted { revision, can_be_undone } => self.end_with_topic(revision, can_be_undone),
            Event::TopicRenamed => self.keep_unassigned_as_stray(StrayReason::Renamed),
            Event::NameTaken => self.keep_unassigned_as_stray(StrayReason::NameTaken),
            Event::EtcdRestored => self.note_restore(),
        }
    }

    pub fn is_hosted(&self) -> bool {
        self.place == Place::Hosted
    }

    /// Whether the replica waits for its removal.
    pub const fn is_unassigned(&self) -> bool {
        matches!(self.place, Place::Unassigned { .. })
    }

    /// Whether the broker may forget this value, because the replica works, is not open, or has ended.
    pub fn can_be_forgotten(&self) -> bool {
        self.place == Place::Removed || *self == Self::hosted() || *self == Self::unopened()
    }

    fn observe(&mut self, condition: &Condition<'_>, now: Moment) -> Vec<Action> {
        if !self.is_hosted() {
            return Vec::new();
        }
        let mut actions = disk::decide(condition);
        actions.extend(self.repair.go_on(condition, now));
        actions.extend(self.set_timer(condition, now));
        actions
    }

    fn finish_job(&mut self, outcome: Outcome, condition: &Condition<'_>, now: Moment) -> Vec<Action> {
        let is_hosted = self.is_hosted();
        let mut actions = self.repair.finish_job(outcome, condition, is_hosted, now);
        if is_hosted {
            actions.extend(self.set_timer(condition, now));
        }
        actions
    }

    /// Returns the timer that the replica needs, unless an earlier one is still pending.
    fn set_timer(&mut self, condition: &Condition<'_>, now: Moment) -> Option<Action> {
        let for_disk = disk::fails(condition).then(|| now + PACE);
        let Some(wanted) = for_disk.into_iter().chain(self.repair.paused_until()).min() else {
            self.wakes_at = None;
            return None;
        };
        if self.wakes_at.is_some_and(|pending| now < pending && pending <= wanted) {
            return None;
        }
        self.wakes_at = Some(wanted);
        Some(Action::WakeAt(wanted))
    }
}
