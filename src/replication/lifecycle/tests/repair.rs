use std::ops::Range;

use ketcd_client::reports::ReplicaHoles;
use ketcd_log::Missing;

use super::*;
use crate::lifecycle::repair_steps::Cause;
use crate::testing::at;

const LATER: Action = Action::WakeAt(Moment::from_secs(101));

fn fault(cause: Cause, from: i64) -> Fault {
    Fault { cause, from: at(from) }
}

fn hole() -> Fault {
    fault(Cause::Hole, 40)
}

fn missing_end() -> Fault {
    fault(Cause::MissingEnd { known: at(70) }, 40)
}

fn agreement(fault: Fault) -> Agreement {
    Agreement { fault, leader: id(1) }
}

/// A replica with a fault, and what its broker sees.
struct Case {
    life: Life,
    world: World,
    config: TopicConfig,
    fault: Option<Fault>,
    stage: Option<Stage>,
    reaches_etcd: bool,
    min_insync_replicas: usize,
    now: Moment,
}

impl Case {
    fn new(replicas: &[i32], fault: Fault, stage: Option<Stage>) -> Self {
        let (life, world, config) = (Life::hosted(), World::new(replicas), TopicConfig::default());
        Self {
            life,
            world,
            config,
            fault: Some(fault),
            stage,
            reaches_etcd: true,
            min_insync_replicas: 1,
            now: NOW,
        }
    }

    /// A follower with a hole that has just asked its leader.
    fn asking() -> Self {
        let mut case = Self::new(&[1, 2, 3], hole(), None);
        assert_eq!(case.observe(), [Action::Run(Job::CheckStart { from: at(40), reads_previous: true })]);
        assert_eq!(
            case.finish(Outcome::StartChecked { from: at(40) }),
            [Action::Run(Job::AskLeader(agreement(hole())))]
        );
        case
    }

    /// A follower that has its leader's agreement, and on which the partition record no longer counts.
    fn replaceable() -> Self {
        let mut case = Self::asking();
        assert_eq!(
            case.finish(Outcome::Agreed(agreement(hole()))),
            [Action::GoOffline(OfflineReason::Damaged), LATER]
        );
        case.stage = Some(Stage::Pending);
        assert_eq!(case.observe(), []);
        case.stage = Some(Stage::Replaceable);
        case
    }

    fn step(&mut self, outcome: Option<Outcome>) -> Vec<Action> {
        let condition = Condition {
            rules: ElectionRules { min_insync_replicas: self.min_insync_replicas, unclean: false },
            reaches_etcd: self.reaches_etcd,
            leads: self.stage.is_none() && self.world.state().leader == Some(self.world.me(ME)),
            offline: self.stage.map(|stage| (OfflineReason::Damaged, stage)),
            fault: self.fault,
            has_holes: self.fault.is_some_and(|fault| fault.cause == Cause::Hole),
            ..condition(&self.world, &self.config)
        };
        let event = outcome.map_or(Event::Observed(condition), |outcome| Event::Finished(outcome, condition));
        self.life.step(event, self.now)
    }

    fn observe(&mut self) -> Vec<Action> {
        self.step(None)
    }

    fn finish(&mut self, outcome: Outcome) -> Vec<Action> {
        self.step(Some(outcome))
    }
}

#[test]
fn follower_cuts_its_log_when_the_leader_agrees_and_the_record_no_longer_counts_on_it() {
    let mut case = Case::replaceable();
    assert_eq!(case.observe(), [Action::Run(Job::Cut(hole()))]);
    assert_eq!(case.observe(), [], "one job at a time");
    assert_eq!(case.finish(Outcome::Repaired), [Action::Rejoin, Action::WakeAt(NOW)]);

    (case.fault, case.stage) = (None, None);
    assert_eq!(case.observe(), []);
    assert!(case.life.can_be_forgotten());
}

#[test]
fn follower_comes_back_uncut_if_its_agreement_is_void() {
    let table: [(_, fn(&mut Case)); 6] = [
        ("another broker leads", |case| {
            let leader = case.world.me(3);
            case.world.write(|state| state.leader = Some(leader));
        }),
        ("the leader is gone", |case| case.world.leaves(1)),
        ("etcd is unreachable", |case| case.reaches_etcd = false),
        ("the damage begins earlier", |case| case.fault = Some(fault(Cause::Hole, 39))),
        ("it is the last copy", |case| case.stage = Some(Stage::LastCopy)),
        ("it was assigned to others meanwhile", |case| {
            case.life.step(Event::Unassigned { used: PartitionEpoch(0) }, NOW);
            case.life.step(Event::Assigned(assignment(&case.world, &Arc::default())), NOW);
        }),
    ];
    for (why, change) in table {
        let mut case = Case::replaceable();
        change(&mut case);
        let hole = case.fault.map(|fault| fault.from);
        assert_eq!(case.observe(), [Action::Rejoin, Action::Run(Job::Recheck { hole })], "{why}");
    }
}

#[test]
fn follower_stays_online_while_writes_need_it() {
    let mut case = Case::asking();
    case.min_insync_replicas = 3;
    assert_eq!(case.finish(Outcome::Agreed(agreement(hole()))), [LATER]);
}

#[test]
fn follower_without_an_agreement_asks_once_a_second_and_reads_no_segment_twice() {
    let mut case = Case::asking();
    assert_eq!(case.finish(Outcome::LookAgain), [LATER]);
    assert_eq!(case.observe(), []);
    case.now += PACE;
    assert_eq!(case.observe(), [Action::Run(Job::CheckStart { from: at(40), reads_previous: false })]);
}

#[test]
fn failed_cut_is_repeated_although_the_log_has_forgotten_its_hole() {
    let mut case = Case::replaceable();
    case.observe();
    case.fault = None;
    case.finish(Outcome::LookAgain);
    case.now += PACE;
    assert_eq!(case.observe(), [Action::Run(Job::Cut(hole()))]);
}

#[test]
fn replica_that_returns_after_a_failed_cut_comes_back_online() {
    let mut case = Case::replaceable();
    case.observe();
    case.fault = None;
    case.finish(Outcome::LookAgain);
    case.life.step(Event::Unassigned { used: PartitionEpoch(0) }, NOW);
    case.life.step(Event::Assigned(assignment(&case.world, &Arc::default())), NOW);

    case.now += PACE;
    assert_eq!(case.observe(), [Action::Rejoin, Action::Run(Job::Recheck { hole: Some(at(40)) })]);
}

#[test]
fn replica_that_is_unassigned_during_a_job_begins_no_other_but_ends_a_finished_repair() {
    for (outcome, actions) in
        [(Outcome::Agreed(agreement(hole())), vec![]), (Outcome::Repaired, vec![Action::Rejoin])]
    {
        let mut case = Case::asking();
        case.life.step(Event::Unassigned { used: PartitionEpoch(0) }, NOW);
        assert_eq!(case.finish(outcome), actions);
    }
}

#[test]
fn closed_log_waits_or_asks_or_is_cut_or_gives_up_its_end() {
    let closed = fault(Cause::HoleInClosedLog, 40);
    let store_loss =
        |asks_groups| Job::StoreLoss { missing: Missing { from: at(40), to: at(70) }, asks_groups };
    let table: [(&[i32], _, _, _); 7] = [
        (&[1, 2], closed, Stage::Pending, LATER),
        (&[1, 2], closed, Stage::Replaceable, Action::Run(Job::AskLeader(agreement(closed)))),
        (&[1, 2], closed, Stage::LastCopy, LATER),
        (&[1, 2], missing_end(), Stage::Pending, LATER),
        (&[1, 2], missing_end(), Stage::Replaceable, Action::Run(Job::Cut(missing_end()))),
        (&[1, 2], missing_end(), Stage::LastCopy, Action::Run(store_loss(false))),
        (&[2], missing_end(), Stage::LastCopy, Action::Run(store_loss(true))),
    ];
    for (replicas, fault, stage, action) in table {
        assert_eq!(Case::new(replicas, fault, Some(stage)).observe(), [action], "{fault:?}, {stage:?}");
    }

    let mut mirror = Case::new(&[2], missing_end(), Some(Stage::LastCopy));
    mirror.config.is_mirror = true;
    assert_eq!(mirror.observe(), [Action::Run(store_loss(false))]);
}

#[test]
fn end_is_given_up_only_if_the_replica_is_still_the_last_copy_when_the_loss_is_stored() {
    let skip_to = Some(at(90));
    for (stage, job) in
        [(Stage::LastCopy, Job::GiveUpEnd { skip_to }), (Stage::Replaceable, Job::Cut(missing_end()))]
    {
        let mut case = Case::new(&[1, 2], missing_end(), Some(Stage::LastCopy));
        case.observe();
        case.stage = Some(stage);
        assert_eq!(case.finish(Outcome::LossStored { skip_to }), [Action::Run(job)]);
    }
}

/// The holes of a log that has files from `first` to offset 100.
fn holes(first: i64, hole: Option<Range<i64>>) -> ReplicaHoles {
    ReplicaHoles { with_files: first..100, holes: hole.into_iter().collect(), is_checked: true }
}

fn compare(case: &mut Case, own: ReplicaHoles, other: Option<ReplicaHoles>) -> Vec<Action> {
    assert_eq!(case.observe(), [Action::Run(Job::CompareHoles)]);
    case.finish(Outcome::Compared { own, others: vec![(id(1), other)] })
}

#[test]
fn leader_with_a_hole_hands_over_only_to_a_better_replica() {
    let leader = || Case::new(&[2, 1], hole(), None);
    let own = || holes(0, Some(40..50));
    assert_eq!(compare(&mut leader(), own(), Some(own())), [LATER]);
    assert_eq!(compare(&mut leader(), own(), None), [LATER]);

    let actions = compare(&mut leader(), own(), Some(holes(0, None)));
    let [Action::Run(Job::HandOver(change))] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(change.value.value.leader.map(|leader| leader.id), Some(id(1)));
}

#[test]
fn leader_skips_the_oldest_files_if_no_replica_has_them_and_the_topic_deletes_records() {
    let skip = Action::Run(Job::SkipMissingFiles { first: at(50) });
    for (deletes_records, action) in [(true, skip), (false, LATER)] {
        let mut case = Case::new(&[2, 1], hole(), None);
        case.config.cleanup_delete = deletes_records;
        assert_eq!(compare(&mut case, holes(50, Some(0..50)), Some(holes(50, Some(0..50)))), [action]);
    }
}
