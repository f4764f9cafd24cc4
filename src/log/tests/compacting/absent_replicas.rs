//! Three real logs with a cleaner that never rests, slow copies, absences and elections (rule F9).

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use proptest::prelude::*;

use super::transactions::{data, marker};
use super::*;
use crate::{FollowerFetch, LeaderCompaction};

const KEYS: [&str; 4] = ["a", "b", "c", "d"];
/// Longer than `delete.retention.ms`, but not so long that a follower counts as absent.
const PAUSE: Duration = Duration::from_secs(11);

#[derive(Debug, Clone, Copy)]
enum Step {
    Put(usize),
    Delete(usize),
    /// Writes a key in a transaction, or aborts the open one.
    Transaction,
    /// Another producer writes the last of the keys in a transaction, or commits its open one.
    Commit,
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
    /// The producers whose transactions are open.
    aborting: Option<i64>,
    committing: Option<i64>,
    unclean_epoch: Option<LeaderEpoch>,
    /// The offsets at which followers have cut their logs.
    cuts: Vec<i64>,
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
            aborting: None,
            committing: None,
            unclean_epoch: None,
            cuts: Vec::new(),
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
            Step::Transaction => match self.aborting.take() {
                Some(producer) => drop(marker(&leader, producer, false)),
                None => self.aborting = Some(data(&leader, unique, 0, &[("aborted", Some("v"))])),
            },
            Step::Commit => match self.committing.take() {
                Some(producer) => drop(marker(&leader, producer, true)),
                None => {
                    self.committing = Some(data(&leader, unique, 0, &[(KEYS[3], Some(&unique.to_string()))]));
                    self.expected.insert(KEYS[3].into(), unique.to_string().into());
                }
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
            Step::NewDisk(follower) => self.cut(follower, 0),
            Step::Restart => {
                self.fixture.close();
                self.fixture.open();
                self.logs = open_logs(&self.fixture);
            }
        }
        leader.update_high_watermark(leader.log_end_offset());
    }

    fn run_all(&mut self, steps: &[Step]) {
        for step in steps {
            self.run(*step);
        }
    }

    fn clean(&mut self) {
        self.run(Step::Put(0));
        self.logs.iter().for_each(roll);
        self.logs.iter().for_each(expire_producers);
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

    fn cut(&mut self, follower: usize, from: i64) {
        self.logs[follower].cut_from(at(from)).wait_blocking().unwrap();
        self.cuts.push(from);
    }

    /// Makes the calls of a leader and of its follower.
    fn fetch(&mut self, follower: usize) {
        if !self.is_behind(follower) {
            return;
        }
        let leader = &self.logs[self.leader];
        let log = &self.logs[follower];
        let id = BrokerId(i32::try_from(follower).unwrap());
        let fetch = FollowerFetch {
            follower: id,
            offset: log.log_end_offset(),
            leader_epoch: self.epoch,
            clean_end: log.end_of_clean_copy(self.epoch),
        };

        leader.note_fetch(fetch);
        let options =
            ReadOptions { max_bytes: 1, min_one_batch: true, end: leader.log_end_offset(), cursor: None };
        let read = leader.read(fetch.offset, options).wait_blocking().unwrap();
        let if_ahead = |end| if fetch.offset < end { end } else { at(0) };
        let compaction = LeaderCompaction {
            epoch: self.epoch,
            removed_end: if_ahead(leader.removed_end()),
            cleaned_end: if_ahead(leader.cleaned_end()),
        };

        if log.must_note_compaction(compaction) {
            log.note_compaction(compaction, self.unclean_epoch).wait_blocking().unwrap();
            return self.fetch(follower);
        }
        if leader.has_missed_removals(fetch) {
            let from = log.start_of_new_copy();
            assert!(from < fetch.offset, "the next fetch would get the same response");
            return self.cut(follower, from.get());
        }

        log.append_as_follower(read.chunks[0].clone(), self.epoch).wait_blocking().unwrap();
        log.update_high_watermark(log.log_end_offset());
    }

    fn check_all(&mut self) {
        if self.aborting.is_some() {
            self.run(Step::Transaction);
        }
        if self.committing.is_some() {
            self.run(Step::Commit);
        }
        (0..3).for_each(|follower| self.catch_up(follower));
        for log in &self.logs {
            assert_eq!(log.last_stable_offset(), log.log_end_offset());
            assert_eq!(table_of(log), self.expected, "{}", log.partition());
        }
    }
}

/// The cleaner keeps the last batch of each known producer, and so the marker that has committed it.
fn expire_producers(log: &Arc<Log>) {
    let expired = log.submit(|writing| writing.open().map(|open| open.writer.producers.expire(i64::MAX)));
    expired.wait_blocking().unwrap();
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
        assert_eq!(replicas.cuts, [0]);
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
    assert_eq!((replicas.cuts.len(), replicas.logs[0].removed_end() > at(0)), (0, true));
}

/// Lets the replicas 0 and 2 compact their logs this often. Seven times take so long that a copying follower
/// is absent, and that all tombstones and markers expire.
fn clean_both(replicas: &mut Replicas, times: usize) {
    for _ in 0..times {
        replicas.run_all(&[Step::CatchUp(2), Step::Clean]);
    }
}

/// Replica 1 has copied the first batch of a log from which the tombstone at offset 4 has expired.
fn copy_under_way() -> Replicas {
    let mut replicas = Replicas::new();
    replicas.run_all(&[Step::Put(1), Step::Put(2), Step::Put(3), Step::Put(0), Step::Delete(3)]);
    clean_both(&mut replicas, 4);
    replicas.run(Step::Fetch(1));

    assert_eq!([0, 2].map(|replica| replicas.logs[replica].removed_end()), [at(5); 2]);
    assert_eq!(replicas.logs[1].log_end_offset(), at(1));
    replicas
}

#[test]
fn copy_goes_on_after_changes_of_the_leader_and_restarts() {
    let mut replicas = copy_under_way();
    replicas.run_all(&[Step::Elect(2), Step::Fetch(1), Step::Restart, Step::Elect(0)]);
    assert_eq!(replicas.logs[1].log_end_offset(), at(2));

    replicas.check_all();
    assert_eq!(replicas.cuts, [0; 0]);
}

#[test]
fn copy_begins_again_if_the_new_leader_has_removed_the_tombstone_of_a_copied_record() {
    let mut replicas = copy_under_way();
    replicas.run(Step::Delete(1));
    clean_both(&mut replicas, 7);
    replicas.run(Step::Elect(2));

    replicas.check_all();
    assert_eq!(replicas.cuts, [0]);
}

#[test]
fn copy_begins_again_after_an_unclean_election() {
    let mut replicas = copy_under_way();
    replicas.run(Step::Elect(2));
    replicas.unclean_epoch = Some(replicas.epoch);

    replicas.check_all();
    assert_eq!(replicas.cuts, [0]);
}

#[test]
fn copy_begins_again_if_it_has_taken_a_deleted_record_from_a_leader_that_had_not_compacted() {
    let mut replicas = Replicas::new();
    replicas.run_all(&[Step::Put(1), Step::Put(2), Step::Delete(2), Step::CatchUp(2)]);
    let not_compacted = TopicConfig { cleanup_compact: false, ..compacted() };
    replicas.logs[2].update_config(Arc::new(not_compacted));
    clean_both(&mut replicas, 4);

    replicas.run_all(&[Step::Fetch(1), Step::Elect(2), Step::Fetch(1), Step::Elect(0)]);
    assert_eq!(texts(&replicas.logs[1]), ["0 b=0", "1 c=1"]);
    replicas.check_all();
    assert_eq!(replicas.cuts, [0]);
}

#[test]
fn copy_with_open_transactions_goes_on_from_where_none_was_open() {
    let mut replicas = Replicas::new();
    replicas.run_all(&[Step::Put(1), Step::Commit, Step::Put(2), Step::Commit]);
    clean_both(&mut replicas, 1);
    replicas.run_all(&[Step::Fetch(1), Step::Fetch(1), Step::Fetch(1)]);

    // The transaction loses its only record, and then its marker.
    replicas.run(Step::Put(3));
    clean_both(&mut replicas, 7);
    replicas.run(Step::Elect(2));
    assert_eq!(replicas.logs[2].removed_end(), at(4));

    replicas.check_all();
    assert_eq!(replicas.cuts, [1]);
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (1..KEYS.len()).prop_map(Step::Put),
        3 => (1..KEYS.len()).prop_map(Step::Delete),
        2 => Just(Step::Transaction),
        2 => Just(Step::Commit),
        8 => Just(Step::Clean),
        3 => (0..3_usize).prop_map(Step::Fetch),
        1 => (0..3_usize).prop_map(Step::CatchUp),
        1 => (0..3_usize).prop_map(Step::Elect),
        1 => (0..3_usize).prop_map(Step::NewDisk),
        1 => Just(Step::Restart),
    ]
}

/// Keeps the replicas 0 and 2 in sync and lets them lead in turn, while replica 1 copies slowly.
fn steps_during_copy() -> impl Strategy<Value = Vec<Step>> {
    prop_oneof![
        3 => (1..KEYS.len()).prop_map(|key| vec![Step::Put(key)]),
        2 => (1..KEYS.len()).prop_map(|key| vec![Step::Delete(key)]),
        2 => Just(vec![Step::Transaction]),
        3 => Just(vec![Step::Commit]),
        6 => Just(vec![Step::CatchUp(0), Step::CatchUp(2), Step::Clean]),
        2 => Just(vec![Step::Clean]),
        4 => Just(vec![Step::Fetch(1)]),
        2 => Just(vec![Step::Elect(0)]),
        2 => Just(vec![Step::Elect(2)]),
        1 => Just(vec![Step::NewDisk(1), Step::Fetch(1)]),
        1 => Just(vec![Step::Restart]),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 100, ..support::property(16) })]

    #[test]
    fn replicas_end_with_the_same_keys(steps in proptest::collection::vec(step(), 20..60)) {
        let mut replicas = Replicas::new();
        replicas.run_all(&steps);
        replicas.check_all();
    }

    #[test]
    fn copy_from_changing_leaders_ends_with_their_keys(
        steps in proptest::collection::vec(steps_during_copy(), 20..60),
    ) {
        let mut replicas = Replicas::new();
        replicas.run_all(&steps.concat());
        replicas.check_all();
    }
}
