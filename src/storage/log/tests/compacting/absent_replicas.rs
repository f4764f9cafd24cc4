//! Three real logs with a cleaner that never rests, slow copies, absences and elections (rule F9).

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;

use super::transactions::{data, marker};
use super::*;
use crate::log::FollowerFetch;
use crate::types::BrokerId;

const KEYS: [&str; 4] = ["a", "b", "c", "d"];
/// Longer than `delete.retention.ms`, but not so long that a follower counts as absent.
const PAUSE: Duration = Duration::from_secs(11);

#[derive(Debug, Clone, Copy)]
enum Step {
    Put(usize),
    Delete(usize),
    /// Writes a key in a transaction, or aborts the open one.
    Transaction,
    Clean,
    /// A follower fetches one batch.
    Fetch(usize),
    CatchUp(usize),
    Elect(usize),
    NewDisk(usize),
    Restart,
}

struct Replicas {
    fixture: Fixture,
    logs: Vec<Arc<Log>>,
    leader: usize,
    epoch: LeaderEpoch,
    expected: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The producer whose transaction is open.
    open: Option<i64>,
    new_copies: usize,
}

impl Replicas {
    fn new() -> Self {
        let fixture = Fixture::in_memory();
        let logs = open_logs(&fixture);
        Self {
            fixture,
            logs,
            leader: 0,
            epoch: LeaderEpoch(0),
            expected: BTreeMap::new(),
            open: None,
            new_copies: 0,
        }
    }

    fn run(&mut self, step: Step) {
        let leader = Arc::clone(&self.logs[self.leader]);
        let unique = leader.log_end_offset().get();
        match step {
            Step::Put(key) => {
                put(&leader, &[(KEYS[key], Some(&unique.to_string()))]);
                self.expected.insert(KEYS[key].into(), unique.to_string().into());
            }
            Step::Delete(key) => {
                put(&leader, &[(KEYS[key], None)]);
                self.expected.remove(KEYS[key].as_bytes());
            }
            Step::Transaction => match self.open.take() {
                Some(producer) => drop(marker(&leader, producer, false)),
                None => self.open = Some(data(&leader, unique, 0, &[("aborted", Some("v"))])),
            },
            Step::Clean => self.clean(),
            Step::Fetch(follower) => self.fetch(follower),
            Step::CatchUp(follower) => self.catch_up(follower),
            Step::Elect(follower) => {
                self.catch_up(follower);
                self.leader = follower;
                self.epoch = self.epoch.next();
            }
            Step::NewDisk(follower) if follower == self.leader => {}
            Step::NewDisk(follower) => self.begin_again(follower),
            Step::Restart => {
                self.fixture.close();
                self.fixture.open();
                self.logs = open_logs(&self.fixture);
            }
        }
        leader.update_high_watermark(leader.log_end_offset());
    }

    fn clean(&mut self) {
        self.run(Step::Put(0));
        self.logs.iter().for_each(roll);
        self.fixture.clock.advance(PAUSE);
        for _ in &self.logs {
            self.fixture.dirs().clean_dirtiest().unwrap();
        }
    }

    fn is_behind(&self, follower: usize) -> bool {
        self.logs[follower].log_end_offset() < self.logs[self.leader].log_end_offset()
    }

    fn catch_up(&mut self, follower: usize) {
        while self.is_behind(follower) {
            self.fetch(follower);
        }
    }

    fn begin_again(&mut self, follower: usize) {
        self.logs[follower].cut_from(at(0)).wait_blocking().unwrap();
        self.new_copies += 1;
    }

    /// Makes the calls of a leader and of its follower.
    fn fetch(&mut self, follower: usize) {
        if !self.is_behind(follower) {
            return;
        }
        let leader = &self.logs[self.leader];
        let log = &self.logs[follower];
        let id = BrokerId(i32::try_from(follower).unwrap());
        let fetch = FollowerFetch { follower: id, offset: log.log_end_offset(), leader_epoch: self.epoch };

        leader.note_fetch(fetch);
        let options =
            ReadOptions { max_bytes: 1, min_one_batch: true, end: leader.log_end_offset(), cursor: None };
        let read = leader.read(fetch.offset, options).wait_blocking().unwrap();
        if leader.has_missed_removals(fetch) {
            return self.begin_again(follower);
        }

        if fetch.offset < leader.removed_end() {
            log.raise_removed_end(leader.removed_end()).wait_blocking().unwrap();
        }
        log.append_as_follower(read.chunks[0].clone(), LeaderEpoch(0)).wait_blocking().unwrap();
        log.update_high_watermark(log.log_end_offset());
    }

    fn check_all(&mut self) {
        if self.open.is_some() {
            self.run(Step::Transaction);
        }
        (0..3).for_each(|follower| self.catch_up(follower));
        for log in &self.logs {
            assert_eq!(log.last_stable_offset(), log.log_end_offset());
            assert_eq!(table_of(log), self.expected, "{}", log.partition());
        }
    }
}

fn open_logs(fixture: &Fixture) -> Vec<Arc<Log>> {
    (0..3).map(|replica| fixture.log_of("t", replica, compacted())).collect()
}

/// The last value of each key, for a consumer with `read_committed`.
fn table_of(log: &Arc<Log>) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let aborted = log.aborted_transactions(at(0), log.log_end_offset()).wait_blocking().unwrap();
    let mut visible = batches(log);
    visible.retain(|(header, _)| !header.is_control() && !aborted.iter().any(|one| one.has(header)));

    let records = visible.iter().flat_map(|(header, bytes)| records_of(header, bytes));
    let last: BTreeMap<_, _> = records.map(|record| (record.key.unwrap(), record.value)).collect();
    last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

#[test]
fn replica_that_has_missed_a_tombstone_or_a_marker_copies_the_log_again_also_from_a_newer_copy() {
    for (before, missed) in [(Step::Put(1), Step::Delete(1)), (Step::Transaction, Step::Transaction)] {
        let mut replicas = Replicas::new();
        let steps = [before, Step::CatchUp(1), missed].into_iter().chain([Step::Clean; 5]);
        steps.chain([Step::Elect(2), Step::Restart]).for_each(|step| replicas.run(step));
        replicas.check_all();
        assert!(replicas.new_copies > 0);
    }
}

#[test]
fn slow_copies_end_although_tombstones_expire_all_the_time() {
    let mut replicas = Replicas::new();
    [Step::Put(2), Step::Put(3)].into_iter().for_each(|step| replicas.run(step));
    for round in 0..10 {
        let key = format!("deleted {round}");
        put(&replicas.logs[0], &[(&key, None)]);
        replicas.run(Step::Clean);
        if round >= 3 {
            [Step::Fetch(1), Step::Fetch(2)].into_iter().for_each(|step| replicas.run(step));
        }
    }
    replicas.check_all();
    assert_eq!((replicas.new_copies, replicas.logs[0].removed_end() > at(0)), (0, true));
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (1..KEYS.len()).prop_map(Step::Put),
        3 => (1..KEYS.len()).prop_map(Step::Delete),
        2 => Just(Step::Transaction),
        8 => Just(Step::Clean),
        3 => (0..3_usize).prop_map(Step::Fetch),
        1 => (0..3_usize).prop_map(Step::CatchUp),
        1 => (0..3_usize).prop_map(Step::Elect),
        1 => (0..3_usize).prop_map(Step::NewDisk),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 100, ..support::property(16) })]

    #[test]
    fn replicas_end_with_the_same_keys(steps in proptest::collection::vec(step(), 20..60)) {
        let mut replicas = Replicas::new();
        steps.into_iter().for_each(|step| replicas.run(step));
        replicas.check_all();
    }
}
