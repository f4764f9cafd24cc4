//! A record batch of a producer: consumers can read every batch that the log accepts.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use ketcd::config::{CompressionType, TopicConfig};
use ketcd::log::{AppendOptions, Log, LogDirs};
use ketcd::protocol::records::batch::{BATCH_HEADER_BYTES, patch_crc};
use ketcd::protocol::records::{self, compression};
use ketcd::types::LeaderEpoch;

use super::log_fixture::{LogFixture, read_all};

/// A log of this many bytes is replaced by a new one.
const LOG_BYTES_MAX: u64 = 32 << 20;
/// More than the log may accept in one batch.
const PLAIN_BYTES_MAX: usize = 1 << 30;

struct OpenLog {
    log: Arc<Log>,
    _dirs: LogDirs,
    fixture: LogFixture,
}

impl OpenLog {
    fn new() -> Self {
        let fixture = LogFixture::new();
        let (dirs, log) = fixture.open();
        Self { log, _dirs: dirs, fixture }
    }
}

thread_local! {
    static OPENED: RefCell<OpenLog> = RefCell::new(OpenLog::new());
}

/// The first byte selects the topic configuration, and whether length and checksum are corrected: mutations
/// alone never get those right.
pub fn run(data: &[u8]) {
    let Some((mode, data)) = data.split_first() else { return };
    let mut batch = data.to_vec();
    if mode & 0x80 == 0 && batch.len() >= BATCH_HEADER_BYTES {
        let length = i32::try_from(batch.len() - 12).unwrap();
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        patch_crc(&mut batch).unwrap();
    }
    OPENED.with_borrow_mut(|opened| {
        if opened.log.size_bytes() > LOG_BYTES_MAX {
            *opened = OpenLog::new();
        }
        append(opened, *mode, batch.into());
    });
}

fn append(opened: &OpenLog, mode: u8, batch: Bytes) {
    let codecs = [
        CompressionType::Producer,
        CompressionType::Uncompressed,
        CompressionType::Zstd,
        CompressionType::Lz4,
    ];
    let log = &opened.log;
    log.update_config(Arc::new(TopicConfig {
        compression: codecs[usize::from(mode & 3)],
        log_append_time: mode & 4 != 0,
        cleanup_compact: mode & 8 != 0,
        max_message_bytes: 1 << 20,
        ..opened.fixture.config.clone()
    }));
    let appended = log.append(batch, LeaderEpoch(0), AppendOptions::default()).wait_blocking();
    let Some(info) = appended.ok().filter(|info| !info.duplicate) else { return };
    let batches = read_all(log, info.first_offset.get());
    assert!(!batches.is_empty());
    for (header, bytes) in batches {
        let codec = header.codec().expect("the log accepts known codecs only");
        let plain = compression::decompress(codec, &bytes[BATCH_HEADER_BYTES..], PLAIN_BYTES_MAX)
            .expect("consumers can unpack what the log accepts");
        let deltas: Vec<i32> =
            records::walk(&plain, header.record_count).map(|record| record.unwrap().offset_delta).collect();
        assert!(deltas.iter().copied().eq(0..header.record_count), "{deltas:?}");
    }
}
