//! Cost of an append on one thread.

#![allow(clippy::expect_used, clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use criterion::measurement::WallTime;
use criterion::{BenchmarkGroup, Criterion, Throughput, criterion_group, criterion_main};
use harness::logs;
use ketcd::config::TopicConfig;
use ketcd::log::{LogDirs, Storage};
use ketcd::protocol::records::compression::Codec;
use ketcd::types::Clock;
use tempfile::TempDir;

/// Appends per log. After that the log is deleted and a new one created, so that the bench needs little disk
/// space.
const APPENDS: u64 = 1000;

fn appends(criterion: &mut Criterion) {
    let mut bench = Bench::new();
    let mut group = criterion.benchmark_group("append");
    for (name, records, value_bytes) in
        [("1 x 100 B", 1, 100), ("1 x 4 KiB", 1, 4096), ("64 x 1 KB", 64, 1000), ("256 x 1 KB", 256, 1000)]
    {
        let batch = logs::batch(records, value_bytes);
        group.throughput(Throughput::Bytes(batch.len() as u64));
        bench.run(&mut group, name, &batch, logs::config());
    }
    group.finish();
}

/// Cost of `log.validation=full`: batches of log lines, compressed as producers do. The throughput is that of
/// uncompressed bytes.
fn compressed(criterion: &mut Criterion) {
    let mut bench = Bench::new();
    for records in [60, 4000] {
        let mut group = criterion.benchmark_group(format!("compressed, {records} x 250 B"));
        group.throughput(Throughput::Bytes(records * 250));
        for codec in Codec::ALL {
            let batch = logs::batch_of_lines(codec, records);
            for (validation, validation_full) in [("full", true), ("header", false)] {
                let config = TopicConfig { validation_full, ..logs::config() };
                bench.run(&mut group, &format!("{} {validation}", codec.name()), &batch, config);
            }
        }
        group.finish();
    }
}

/// A log directory, and the number of partitions created in it so far.
struct Bench {
    _directory: TempDir,
    dirs: LogDirs,
    clock: Clock,
    partition: i32,
}

impl Bench {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let dirs = logs::open(directory.path(), &Storage::start(2));
        Self { _directory: directory, dirs, clock: Clock::system(), partition: 0 }
    }

    fn run(
        &mut self,
        group: &mut BenchmarkGroup<'_, WallTime>,
        name: &str,
        batch: &Bytes,
        config: TopicConfig,
    ) {
        let config = Arc::new(config);
        group.bench_function(name, |bencher| {
            bencher.iter_custom(|iterations| {
                let mut spent = Duration::ZERO;
                let mut left = iterations;
                while left > 0 {
                    self.partition += 1;
                    let log = logs::log(&self.dirs, self.partition, &config);
                    logs::append(&log, batch);
                    let count = left.min(APPENDS);
                    let start = self.clock.moment();
                    for _ in 0..count {
                        logs::append(&log, batch);
                    }
                    spent += self.clock.moment() - start;
                    left -= count;
                    self.dirs
                        .delete_log(&log, ketcd::log::RemovalReason::Unused, None)
                        .wait_blocking()
                        .unwrap();
                    drop(log);
                    if self.partition % 16 == 0 {
                        self.dirs.housekeep();
                    }
                }
                spent
            });
        });
    }
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .measurement_time(Duration::from_secs(3))
        .warm_up_time(Duration::from_secs(1));
    targets = appends, compressed
}
criterion_main!(benches);
