//! Keeps the progress of a repair, and turns each of its [steps](super::repair_steps) into a job for the
//! broker (rules S9, F9).
//!
//! A follower may cut off intact records only while it has an [`Agreement`]: the current leader has read all
//! records that the cut removes. The agreement is void when another broker leads, while etcd is unreachable,
//! and if the damage turns out to begin earlier. The follower then comes back with its log as it is.

use ketcd_base::types::{BrokerId, Moment, Offset};
use ketcd_client::reports::ReplicaHoles;
use ketcd_log::Missing;
use ketcd_metadata::txn::partitions::PartitionChange;

use super::repair_steps::{Cause, Step, next_step};
use super::{Action, Condition, PACE, leading};
use crate::offline::{OfflineReason, Stage};
use crate::{election, members};

/// What is wrong with a log, and where its repair has to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    pub cause: Cause,
    /// The replica has to fetch the records from this offset on again.
    pub from: Offset,
}

/// A leader has shown that it can serve the records that the repair of `fault` cuts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Agreement {
    pub fault: Fault,
    pub leader: BrokerId,
}

/// A part of a repair that waits for a disk, for another broker or for etcd.
#[derive(Debug, Clone, PartialEq)]
pub enum Job {
    /// Try unreadable files again, which may move the start of the repair. With `reads_previous`, also check
    /// the segment before `from`, which becomes the active one. It ends with [`Outcome::StartChecked`].
    CheckStart { from: Offset, reads_previous: bool },
    /// Ask the leader for this agreement. It ends with [`Outcome::Agreed`] if the leader gives it.
    AskLeader(Agreement),
    /// Remove the records from the fault on. It ends with [`Outcome::Repaired`].
    Cut(Fault),
    /// Store that these offsets are lost. With `asks_groups`, also find the largest committed offset. It ends
    /// with [`Outcome::LossStored`].
    StoreLoss { missing: Missing, asks_groups: bool },
    /// Open the log without its missing end, and let it skip to an offset if there is one. It ends with
    /// [`Outcome::Repaired`].
    GiveUpEnd { skip_to: Option<Offset> },
    /// Check the log after the replica has rejoined without a repair. If a cut has failed, the log may have
    /// forgotten its hole at `hole`, or it may have stayed closed, which gives [`Outcome::StaysClosed`].
    Recheck { hole: Option<Offset> },
    /// Ask the other replicas for their holes. It ends with [`Outcome::Compared`].
    CompareHoles,
    /// Write this change, which gives the leadership to a better replica.
    HandOver(Box<PartitionChange>),
    /// Raise the log start offset to the first offset for which any replica has a file.
    SkipMissingFiles { first: Offset },
}

/// How a [`Job`] has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The job has failed, or its effect shows only in the replica's condition. The repair goes on after a
    /// pause.
    LookAgain,
    StartChecked {
        from: Offset,
    },
    Agreed(Agreement),
    /// `skip_to` is the largest committed offset, if the job has asked for it.
    LossStored {
        skip_to: Option<Offset>,
    },
    /// The log is intact up to its end.
    Repaired,
    StaysClosed,
    /// The holes of this replica, and of each other replica that could tell.
    Compared {
        own: ReplicaHoles,
        others: Vec<(BrokerId, Option<ReplicaHoles>)>,
    },
}

/// The progress of one replica's repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Repair {
    activity: Activity,
    agreement: Option<Agreement>,
    /// Whether the replica was unassigned since the agreement. Such an agreement allows no cut. It is kept
    /// because the log forgets its holes after a failed cut.
    is_agreement_void: bool,
    /// The segment before this offset has been checked for holes. A repair may wait for days, and must not
    /// read that segment again each second.
    checked_before: Option<Offset>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Activity {
    None,
    /// A job is running.
    Busy,
    /// Nothing happens before `until`, unless the replica leaves `stage`.
    Paused {
        until: Moment,
        stage: Option<Stage>,
    },
}

impl Condition<'_> {
    /// Returns the stage of a replica that is offline until it is repaired.
    fn stage_of_repair(&self) -> Option<Stage> {
        self.offline.filter(|(reason, _)| !reason.is_temporary()).map(|(_, stage)| stage)
    }

    /// Returns the leader, if that is another broker. Without etcd, this broker does not know who leads.
    fn other_leader(&self) -> Option<BrokerId> {
        let (_, state) = self.at.found()?;
        election::leader_now(self.at.image, state).filter(|leader| self.reaches_etcd && *leader != self.me.id)
    }

    /// Returns whether writes with `acks=all` would stop while this replica copies its log again.
    fn is_needed_for_writes(&self) -> bool {
        self.at.found().is_some_and(|(_, state)| {
            members::is_needed_for_writes(self.at.image, state, self.me.id, self.rules.min_insync_replicas)
        })
    }

    /// Returns whether the replica must skip the offsets that groups have consumed when it gives up its end.
    /// Replicas of a replicated partition compare leader epochs instead, and a mirror gets the same records
    /// again (rule M5).
    fn must_skip_consumed_offsets(&self) -> bool {
        !self.config.is_mirror && self.at.found().is_some_and(|(_, state)| state.has_one_copy())
    }
}

impl Repair {
    /// The state of a replica that needs no repair.
    pub const NONE: Self =
        Self { activity: Activity::None, agreement: None, is_agreement_void: false, checked_before: None };

    pub const fn void_agreement(&mut self) {
        self.is_agreement_void = self.agreement.is_some();
    }

    pub const fn paused_until(&self) -> Option<Moment> {
        match self.activity {
            Activity::Paused { until, .. } => Some(until),
            Activity::None | Activity::Busy => None,
        }
    }

    /// Takes the next step, unless a job is running or the repair pauses.
    pub fn go_on(&mut self, condition: &Condition<'_>, now: Moment) -> Vec<Action> {
        match self.activity {
            Activity::Busy => Vec::new(),
            Activity::Paused { until, stage } if now < until && stage == condition.stage_of_repair() => {
                Vec::new()
            }
            Activity::None | Activity::Paused { .. } => self.take_step(condition, now),
        }
    }

    fn take_step(&mut self, condition: &Condition<'_>, now: Moment) -> Vec<Action> {
        let stage = condition.stage_of_repair();
        if condition.leads {
            *self = Self::NONE;
            return if condition.has_holes { self.run(Job::CompareHoles) } else { Vec::new() };
        }
        let Some(fault) = self.fault(condition) else {
            // A log does not show its damage while a storage thread works on it.
            if stage.is_some() {
                return self.pause(stage, now);
            }
            *self = Self::NONE;
            return Vec::new();
        };

        let agreed_from = self.agreed_from(fault, condition);
        match next_step(fault.cause, stage, agreed_from.is_some()) {
            Step::Wait => self.pause(stage, now),
            Step::AskLeader => {
                self.agreement = None;
                if !fault.cause.leaves_log_open() {
                    return self.ask_leader(fault, condition, now);
                }
                let reads_previous = self.checked_before != Some(fault.from);
                self.run(Job::CheckStart { from: fault.from, reads_previous })
            }
            Step::GoOffline => self.go_offline(fault.cause, now),
            Step::Cut => self.run(Job::Cut(Fault { from: agreed_from.unwrap_or(fault.from), ..fault })),
            // The loss is stored before the wait for the group coordinators. The broker may stop during that
            // wait, and its next start would not know that a log directory was missing.
            Step::GiveUpEnd { known } => self.run(Job::StoreLoss {
                missing: Missing { from: fault.from, to: known },
                asks_groups: condition.must_skip_consumed_offsets(),
            }),
            Step::Rejoin => {
                *self = Self::NONE;
                let hole = (fault.cause == Cause::Hole).then_some(fault.from);
                [vec![Action::Rejoin], self.run(Job::Recheck { hole })].concat()
            }
        }
    }

    /// Applies the outcome of the running job. A replica that is not hosted any more begins no other job.
    pub fn finish_job(
        &mut self,
        outcome: Outcome,
        condition: &Condition<'_>,
        is_hosted: bool,
        now: Moment,
    ) -> Vec<Action> {
        let stage = condition.stage_of_repair();
        match outcome {
            Outcome::Repaired => {
                // The log may have another fault, which shows once the replica is online.
                *self = Self { activity: Activity::Paused { until: now, stage }, ..Self::NONE };
                vec![Action::Rejoin]
            }
            Outcome::StaysClosed => self.go_offline(Cause::HoleInClosedLog, now),
            _ if !is_hosted => self.pause(stage, now),
            Outcome::LookAgain => self.pause(stage, now),
            Outcome::StartChecked { from } => {
                self.checked_before = Some(from);
                match condition.fault {
                    Some(fault) if fault.from == from => self.ask_leader(fault, condition, now),
                    _ => self.pause(stage, now),
                }
            }
            // The leader has also checked that writes can go on without this replica, but its image may be
            // older.
            Outcome::Agreed(agreement)
                if agreement.fault.cause.leaves_log_open() && condition.is_needed_for_writes() =>
            {
                self.pause(stage, now)
            }
            Outcome::Agreed(agreement) => {
                self.agreement = Some(agreement);
                self.is_agreement_void = false;
                self.take_step(condition, now)
            }
            Outcome::LossStored { skip_to } if stage == Some(Stage::LastCopy) => {
                self.run(Job::GiveUpEnd { skip_to })
            }
            // Another replica has begun to lead meanwhile, and may have the missing end.
            Outcome::LossStored { .. } => self.take_step(condition, now),
            Outcome::Compared { own, others } => match leading::decide(condition, &own, &others) {
                Some(job) => self.run(job),
                None => self.pause(stage, now),
            },
        }
    }

    /// Returns the fault to repair. After a cut has failed, the log is opened again and no longer knows its
    /// holes, but the agreement still has the fault.
    fn fault(&self, condition: &Condition<'_>) -> Option<Fault> {
        let agreed = self.agreement.map(|agreement| agreement.fault);
        let is_offline = condition.stage_of_repair().is_some();
        condition.fault.or(agreed.filter(|fault| is_offline && fault.cause.leaves_log_open()))
    }

    /// Returns the offset at which the current leader has agreed to a cut, if that cut removes `fault`.
    fn agreed_from(&self, fault: Fault, condition: &Condition<'_>) -> Option<Offset> {
        let Agreement { fault: agreed, leader } = self.agreement.filter(|_| !self.is_agreement_void)?;
        (condition.other_leader() == Some(leader) && agreed.from <= fault.from).then_some(agreed.from)
    }

    fn ask_leader(&mut self, fault: Fault, condition: &Condition<'_>, now: Moment) -> Vec<Action> {
        match condition.other_leader() {
            Some(leader) => self.run(Job::AskLeader(Agreement { fault, leader })),
            None => self.pause(condition.stage_of_repair(), now),
        }
    }

    fn go_offline(&mut self, cause: Cause, now: Moment) -> Vec<Action> {
        self.pause(Some(Stage::Pending), now);
        let has_missed_removals = cause == Cause::MissedRemovals;
        let reason = if has_missed_removals { OfflineReason::MissedRemovals } else { OfflineReason::Damaged };
        vec![Action::GoOffline(reason)]
    }

    fn run(&mut self, job: Job) -> Vec<Action> {
        self.activity = Activity::Busy;
        vec![Action::Run(job)]
    }

    fn pause(&mut self, stage: Option<Stage>, now: Moment) -> Vec<Action> {
        self.activity = Activity::Paused { until: now + PACE, stage };
        Vec::new()
    }
}
