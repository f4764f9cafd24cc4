//! The only segment of a log after a crash. Recovery keeps whole batches from its start, and a second
//! recovery has the same result.

use std::cell::RefCell;
use std::fs;

use ketcd::log::format::checkpoint::encode_partition_metadata;
use ketcd::protocol::records::batch::{BATCH_HEADER_BYTES, patch_crc};

use super::log_fixture::{LogFixture, read_all, topic_id};

thread_local! {
    static FIXTURE: RefCell<LogFixture> = RefCell::new(LogFixture::new());
}

/// The first byte selects whether the checksums are corrected: mutations alone never get them right.
pub fn run(data: &[u8]) {
    let Some((mode, data)) = data.split_first() else { return };
    let mut segment = data.to_vec();
    if mode % 4 != 0 {
        mend_checksums(&mut segment);
    }
    FIXTURE.with_borrow_mut(|fixture| recover(fixture, &segment));
}

fn recover(fixture: &mut LogFixture, segment: &[u8]) {
    let folder = fixture.root.path().join("t-0");
    for entry in fs::read_dir(fixture.root.path()).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
    }
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("partition.metadata"), encode_partition_metadata(topic_id())).unwrap();
    fs::write(folder.join("00000000000000000000.log"), segment).unwrap();
    let mut found = Vec::new();
    for _ in 0..2 {
        let (dirs, log) = fixture.open();
        if log.ready().wait_blocking().is_err() {
            // Refused as damaged: no record is served.
            return;
        }
        let read = read_all(&log, 0);
        found.push((log.log_end_offset(), read.len()));
        drop((log, dirs));
    }
    assert_eq!(found.first(), found.last(), "a second recovery has another result");
}

/// Corrects the checksum of each batch, as far as the lengths lead from one batch to the next.
fn mend_checksums(segment: &mut [u8]) {
    let mut at = 0;
    while let Some(length) = segment.get(at + 8..at + 12) {
        let length = i32::from_be_bytes(length.try_into().unwrap());
        let size = usize::try_from(length).unwrap_or(0).saturating_add(12);
        let Some(batch) = at.checked_add(size).and_then(|end| segment.get_mut(at..end)) else { return };
        if size < BATCH_HEADER_BYTES || patch_crc(batch).is_err() {
            return;
        }
        at += size;
    }
}
