//! Kills and power failures at any write: a log that resumes at a point equals one that is rebuilt from its
//! batches alone.

use bytes::Bytes;
use ketcd_base::sys::Volume;
use ketcd_base::types::LeaderEpoch;
use ketcd_protocol::records::batch::{self, ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL};
use ketcd_protocol::records::{BatchBuilder, NewRecord};
use proptest::prelude::*;
use support::Random;

use super::*;
use crate::log_dir::offset_checkpoints::{Checkpoint, OffsetCheckpoints};
use crate::tests::compacting::files;
use crate::{AbortedTransaction, ProducerEntry};

fn rolling() -> TopicConfig {
    TopicConfig { segment_bytes: 30_000, ..dense() }
}

/// All that clients and followers can learn from a log.
#[derive(Debug, PartialEq)]
struct Seen {
    records: Vec<Consumed>,
    producers: Vec<ProducerEntry>,
    aborted: Vec<AbortedTransaction>,
    epochs: Vec<(i32, i64)>,
    by_time: Vec<Option<i64>>,
}

impl Seen {
    fn of(log: &Arc<Log>) -> Self {
        let end = log.log_end_offset();
        let records = consume(log, 0, end.get(), 3000);
        let mut producers = log.producers().wait_blocking().unwrap();
        // A snapshot has the time of the append instead of that in the batch.
        producers.iter_mut().for_each(|producer| producer.last_timestamp = 0);

        Self {
            by_time: records.iter().step_by(5).map(|record| offset_at_time(log, record.timestamp)).collect(),
            records,
            producers,
            aborted: log.aborted_transactions(at(0), end).wait_blocking().unwrap(),
            epochs: log.epoch_entries(),
        }
    }
}

/// A follower that appends, truncates, syncs and closes at random.
struct History {
    fixture: Fixture,
    log: Arc<Log>,
    random: Random,
    epoch: i32,
    appends: i64,
    /// Records before this offset were appended, and no truncation has asked for them.
    acknowledged: i64,
}

impl History {
    fn new(seed: u64) -> Self {
        let fixture = fixture();
        let log = fixture.log(rolling());
        log.settled().wait_blocking().unwrap();
        Self { fixture, log, random: Random::new(seed), epoch: 0, appends: 0, acknowledged: 0 }
    }

    /// Runs random operations, and kills the broker after `steps` changes of files.
    fn run_for(&mut self, steps: u64) {
        self.fixture.faults(0).set_steps_left(Some(steps));
        while self.fixture.faults(0).steps_left() > 0 {
            match self.random.below(40) {
                0 | 1 => self.truncate(),
                2 => drop(self.log.flush()),
                3 => drop(self.log.close_files()),
                4..8 => self.fixture.dirs().housekeep(),
                _ => self.append(),
            }
        }
        self.fixture.crash();
    }

    fn truncate(&mut self) {
        let end = (self.log.log_end_offset().get() - self.random.below(12) as i64).max(0);
        self.acknowledged = self.acknowledged.min(end);
        self.epoch += 1;
        drop(self.log.truncate_to(at(end)));
    }

    fn append(&mut self) {
        let batch = self.next_batch();
        if self.log.append_as_follower(batch, LeaderEpoch(self.epoch)).wait_blocking().is_ok() {
            self.acknowledged = self.log.log_end_offset().get();
        }
    }

    fn next_batch(&mut self) -> Bytes {
        let end = self.log.log_end_offset().get();
        let builder = BatchBuilder::new().base_offset(end).leader_epoch(self.epoch);
        let producer = self.random.below(2) as i64;
        self.appends += 1;
        let timestamp = NOW + self.appends + self.random.below(5) as i64;

        if self.random.chance(75) {
            let builder = builder.producer(producer, 0, end as i32).attributes(ATTRIBUTE_TRANSACTIONAL);
            return build(builder, timestamp, &[&[9; 1000]]);
        }

        let mut marker =
            builder.producer(producer, 0, -1).attributes(ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL);
        let key = [0, 0, 0, self.random.pick(&[0, 1])];
        marker.push(NewRecord { timestamp, key: Some(&key), value: Some(&[0; 6]), headers: &[] }).unwrap();
        marker.build()
    }

    /// Loses parts of the files that are not synced: records from the stored recovery point on, indexes,
    /// snapshots and the list.
    fn lose_power(&mut self) {
        self.fixture.reboot();
        let checkpoints = OffsetCheckpoints::read(&Volume::open(&self.fixture.path()).unwrap()).unwrap();
        let synced = checkpoints.get(Checkpoint::RecoveryPoint, self.log.partition());
        self.acknowledged = self.acknowledged.min(synced);

        let names = files(&self.fixture);
        let bases = names.iter().filter_map(|name| SegmentFile::Log.base_offset(name));
        let first_unsynced = bases.filter(|base| *base < synced).max().unwrap_or_default();
        for name in &names {
            let bytes = Bytes::from(fs::read(self.fixture.file(name)).unwrap());
            let synced_bytes = match name.rsplit('.').next().unwrap() {
                "log" => {
                    let headers = batch::split(&bytes).map_while(Result::ok).map(|(header, _)| header);
                    headers
                        .filter(|header| header.base_offset < synced)
                        .map(|header| header.size_bytes())
                        .sum()
                }
                "timeindex" if SegmentFile::TimeIndex.base_offset(name) >= Some(first_unsynced) => 0,
                "index" | "snapshot" | SEGMENT_LIST => 0,
                _ => bytes.len(),
            };
            if synced_bytes < bytes.len() && self.random.chance(40) {
                fs::write(self.fixture.file(name), self.lose_some(bytes.to_vec(), synced_bytes)).unwrap();
            }
        }
    }

    /// The file loses its end, or bytes in its middle.
    fn lose_some(&mut self, mut bytes: Vec<u8>, from: usize) -> Vec<u8> {
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default().max(from);
        let at = from + self.random.below((used - from) as u64 + 1) as usize;
        if self.random.chance(50) {
            bytes.truncate(at);
        } else {
            bytes.iter_mut().skip(at).take(100).for_each(|byte| *byte = 0);
        }
        bytes
    }

    fn recover_and_compare(&mut self) {
        let expected = self.seen_in_batches_alone();
        self.log = recovered(&mut self.fixture, rolling());
        assert!(self.log.log_end_offset().get() >= self.acknowledged);

        let seen = Seen::of(&self.log);
        assert!(
            seen.records == expected.records,
            "{} records instead of {}",
            seen.records.len(),
            expected.records.len()
        );
        assert_eq!(Seen { records: Vec::new(), ..seen }, Seen { records: Vec::new(), ..expected });

        // The next kill is one of a broker that has lost nothing.
        self.fixture.dirs().registered().unwrap();
        self.fixture.dirs().finish_loading();
    }

    fn seen_in_batches_alone(&self) -> Seen {
        let mut other = Fixture::in_memory();
        other.crash();
        fs::create_dir(other.file("")).unwrap();
        for name in files(&self.fixture).iter().filter(|name| name.ends_with(".log")) {
            fs::copy(self.fixture.file(name), other.file(name)).unwrap();
        }
        Seen::of(&recovered(&mut other, rolling()))
    }
}

#[test]
fn log_equals_its_batches_after_a_kill_or_power_failure_at_each_step() {
    for steps in 1..150 {
        for loses_power in [false, true] {
            println!("{steps} steps, loses power: {loses_power}");
            let mut history = History::new(1);
            history.run_for(steps);
            if loses_power {
                history.lose_power();
            }
            history.recover_and_compare();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 20, ..support::property(24) })]

    #[test]
    fn log_equals_its_batches_after_a_series_of_kills_and_power_failures(
        seed: u64,
        runs in prop::collection::vec((1..150_u64, any::<bool>()), 1..10),
    ) {
        let mut history = History::new(seed);
        for (steps, loses_power) in runs {
            history.run_for(steps);
            if loses_power {
                history.lose_power();
            }
            history.recover_and_compare();
        }
    }
}
