//! Shows a replica to the broker's own [`Life`], and carries out its actions and jobs on the model log.

use std::sync::LazyLock;

use ketcd_base::types::BrokerEpoch;
use ketcd_client::reports::ReplicaHoles;
use ketcd_config::TopicConfig;
use ketcd_log::LogHealth;
use ketcd_replication::lifecycle::repair_steps::Cause;
use ketcd_replication::lifecycle::{Action, Assignment, Condition, Event, Fault, Job, Outcome};
use ketcd_replication::offline::{self, Decision, OfflineReason, Stage};

use super::*;
use crate::process::{Observation, Purpose};

/// Leases and timeouts are about this many times shorter here than in a broker. The clock of a [`Life`] runs
/// faster by this factor, so that its pauses keep their proportion.
const PACE_FACTOR: u64 = 10;

static CONFIG: LazyLock<Arc<TopicConfig>> = LazyLock::new(Arc::default);

/// Why a replica is offline, and how far its removal from the partition record has come.
#[derive(Debug)]
pub struct Offline {
    reason: OfflineReason,
    stage: Stage,
    /// The newest leader epoch when the replica went offline.
    last_role: LeaderEpoch,
}

impl Offline {
    /// Returns the state in which a process opens `log`. A damaged log is offline at once.
    pub fn at_start(log: &Log) -> Option<Self> {
        let reason = if log.is_missing() { OfflineReason::Gone } else { OfflineReason::Damaged };
        log.damaged.map(|_| Self { reason, stage: Stage::Pending, last_role: LeaderEpoch(-1) })
    }
}

impl Replica {
    /// Passes an event to the replica's life, and returns its actions.
    pub fn tell(&mut self, event: Event<'_>, context: &Context<'_>) -> Vec<Action> {
        self.life.step(event, Moment::from_millis(context.now * PACE_FACTOR))
    }

    /// Tells the life that `image` assigns the replica to this broker. The model opens all logs itself, so
    /// this matters only to a replica that was unassigned.
    pub fn assign_again(&mut self, image: &ClusterImage, me: BrokerId, context: &Context<'_>) {
        let assignment = Assignment {
            at: image.at(topic_id(), self.partition),
            me,
            first_registration: BrokerEpoch(0),
            config: &CONFIG,
            is_internal: false,
            is_being_renamed: false,
            may_be_in_offline_dir: false,
            may_be_short: false,
        };
        self.tell(Event::Assigned(assignment), context);
    }

    /// Lets the life observe the replica, and runs its jobs until it waits. Returns the changes of the
    /// partition record that follow. A process calls this at each step, so it needs no timers.
    pub fn live(
        &mut self,
        image: &ClusterImage,
        me: ReplicaEntry,
        context: &mut Context<'_>,
    ) -> Vec<(PartitionChange, Purpose)> {
        let mut changes =
            Vec::from_iter(self.leave_record(image, me, context).map(|it| (it, Purpose::TakeOffline)));
        self.restore_last_copy();

        let condition = self.condition(image, me, context);
        let mut actions = self.tell(Event::Observed(condition), context);
        loop {
            actions.into_iter().for_each(|action| self.act(action, context));
            // Pending writes of storage threads come before a job.
            let Some(job) = self.job.take_if(|_| self.writes.is_empty()) else { return changes };
            if let Job::HandOver(change) = &job {
                changes.push((PartitionChange::clone(change), Purpose::LeaderTransfer));
            }
            let outcome = self.run(job, me.id, context);
            let condition = self.condition(image, me, context);
            actions = self.tell(Event::Finished(outcome, condition), context);
        }
    }

    fn condition<'a>(
        &self,
        image: &'a ClusterImage,
        me: ReplicaEntry,
        context: &Context<'_>,
    ) -> Condition<'a> {
        let closed = if self.log.is_missing() {
            Cause::MissingEnd { known: Offset::ZERO }
        } else {
            Cause::HoleInClosedLog
        };
        let damage = self.log.damaged.map(|from| (closed, from));
        let fault = damage.or(self.log.scrubbed.map(|from| (Cause::Hole, from)));

        Condition {
            at: image.at(topic_id(), self.partition),
            me,
            rules: rules(context),
            reaches_etcd: true,
            leads: self.leading().is_some(),
            role_epoch: self.seen.0,
            offline: self.offline.as_ref().map(|offline| (offline.reason, offline.stage)),
            health: if self.has_failed { LogHealth::Offline } else { LogHealth::Works },
            has_failed_operation: false,
            fault: fault.map(|(cause, from)| Fault { cause, from: at(from) }),
            has_holes: self.log.scrubbed.is_some(),
            config: &CONFIG,
            is_tiered: false,
        }
    }

    fn act(&mut self, action: Action, context: &mut Context<'_>) {
        match action {
            Action::GoOffline(reason) => {
                context.facts.extend((!reason.is_temporary()).then_some(Observation::GaveUpRecords));
                self.offline = Some(Offline { reason, stage: Stage::Pending, last_role: self.seen.0 });
                self.step_down(context);
            }
            Action::Rejoin => self.offline = None,
            Action::Run(job) => self.job = Some(job),
            Action::WakeAt(_) => {}
            other => unreachable!("a hosted replica of the model gets {other:?}"),
        }
    }

    fn run(&mut self, job: Job, me: BrokerId, context: &Context<'_>) -> Outcome {
        match job {
            _ if self.has_failed => Outcome::LookAgain,
            Job::CheckStart { from, .. } => Outcome::StartChecked { from },
            // A leader refuses the cut of the only in-sync replica. That guards a broker whose watch has
            // missed events.
            Job::AskLeader(agreement) if !context.is_only_in_sync(self.partition, me) => {
                Outcome::Agreed(agreement)
            }
            Job::Cut(Fault { from, .. }) => self.cut(from),
            Job::StoreLoss { .. } => Outcome::LossStored { skip_to: None },
            Job::GiveUpEnd { .. } => self.cut(self.log.end()),
            Job::CompareHoles => self.compare_holes(me, context),
            Job::AskLeader(_) | Job::Recheck { .. } | Job::HandOver(_) | Job::SkipMissingFiles { .. } => {
                Outcome::LookAgain
            }
        }
    }

    fn cut(&mut self, from: Offset) -> Outcome {
        self.log.truncate(from);
        self.high_watermark = self.high_watermark.min(self.log.end());
        Outcome::Repaired
    }

    fn compare_holes(&self, me: BrokerId, context: &Context<'_>) -> Outcome {
        let report = |holes| ReplicaHoles { with_files: 0..self.log.end().get(), holes, is_checked: false };
        let known = context.holes.get(&self.partition).into_iter().flatten();
        let others = known.filter(|(id, _)| **id != me).map(|(id, holes)| (*id, Some(report(holes.clone()))));
        Outcome::Compared { own: report(self.log.holes()), others: others.collect() }
    }

    /// Returns the change that removes an offline replica from the partition record, or notes its stage.
    fn leave_record(
        &mut self,
        image: &ClusterImage,
        me: ReplicaEntry,
        context: &Context<'_>,
    ) -> Option<PartitionChange> {
        let Offline { reason, stage, last_role } = self.offline.as_mut()?;
        if self.offline_at > context.now {
            return None;
        }
        match offline::decide(image.at(topic_id(), self.partition), me, *reason, *last_role, rules(context)) {
            Decision::Write(change) => {
                *stage = Stage::Pending;
                self.offline_at = u64::MAX;
                Some(*change)
            }
            Decision::Reached(reached) => {
                *stage = reached;
                None
            }
        }
    }

    /// Acts as the operator, who restores the damaged files of a partition's last copy from a backup.
    fn restore_last_copy(&mut self) {
        let is_last_copy = self.offline.as_ref().is_some_and(|offline| offline.stage == Stage::LastCopy);
        if is_last_copy && self.log.damaged.is_some() && !self.log.is_missing() && !self.has_failed {
            self.log.damaged = None;
            self.offline = None;
        }
    }
}

const fn rules(context: &Context<'_>) -> ElectionRules {
    ElectionRules { min_insync_replicas: context.topic.min_isr, unclean: false }
}
