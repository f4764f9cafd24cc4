//! Points, and the list of segments (rule S17).

mod costs;
mod crashes;
mod failing;
mod outdated;

use std::fs;
use std::sync::Arc;

use ketcd_config::TopicConfig;

use crate::Log;
use crate::format::file_names::{SEGMENT_LIST, SegmentFile};
use crate::testing::*;

const POINT_BYTES: u32 = 2000;

/// The directory of a registered broker that has lost nothing, whose logs take many points.
fn fixture() -> Fixture {
    let mut fixture = Fixture::in_memory();
    fixture.options.point_interval_bytes = POINT_BYTES;
    fixture.dirs().registered().unwrap();
    fixture.reopen_logs();
    fixture
}

/// Each batch gets index entries.
fn dense() -> TopicConfig {
    TopicConfig { index_interval_bytes: 50, ..config() }
}

fn recovered(fixture: &mut Fixture, config: TopicConfig) -> Arc<Log> {
    fixture.open();
    let log = fixture.log(config);
    log.settled().wait_blocking().unwrap();
    log
}

/// Appends batches of equal size with one record, whose timestamp is its offset after [`NOW`]. No point is
/// left out.
fn fill(log: &Arc<Log>, count: i64) {
    for _ in 0..count {
        append_ok(log, batch(NOW + log.log_end_offset().get(), &[&[7; 100]]));
        log.log_dir().storage.settle();
    }
}

fn offset_at_time(log: &Arc<Log>, timestamp: i64) -> Option<i64> {
    let found = log.offset_for_timestamp(timestamp, log.log_end_offset()).wait_blocking().unwrap();
    found.map(|found| found.offset.get())
}

/// Runs `operation` while the beginning of the first segment, after its first header, is garbage. A scan
/// would stop there.
fn without_first_batches<T>(fixture: &mut Fixture, operation: impl FnOnce(&mut Fixture) -> T) -> T {
    use std::os::unix::fs::FileExt as _;

    let file =
        fs::File::options().read(true).write(true).open(fixture.file(&SegmentFile::Log.name(0))).unwrap();
    let mut original = [0; 1000];
    file.read_exact_at(&mut original, 100).unwrap();
    file.write_all_at(&[0xff; 1000], 100).unwrap();

    let result = operation(fixture);
    file.write_all_at(&original, 100).unwrap();
    result
}
