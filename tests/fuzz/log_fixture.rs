//! A log directory for targets that need a real log.

use std::sync::Arc;

use bytes::Bytes;
use ketcd::config::TopicConfig;
use ketcd::log::{Log, LogDirs, LogDirsOptions, LogOptions, OpenError, ReadOptions, Storage};
use ketcd::protocol::records::batch;
use ketcd::types::{BrokerId, Clock, TopicId, TopicName, TopicPartition};
use tempfile::TempDir;
use uuid::Uuid;

/// The log directory and its only log.
pub struct LogFixture {
    pub root: TempDir,
    pub storage: Storage,
    pub config: TopicConfig,
}

impl LogFixture {
    pub fn new() -> Self {
        Self {
            root: harness::directory_in_memory(),
            storage: Storage::start(1),
            config: TopicConfig::default(),
        }
    }

    pub fn open(&self) -> (LogDirs, Arc<Log>) {
        let options = LogDirsOptions {
            dirs: vec![self.root.path().to_owned()],
            node_id: BrokerId(1),
            cluster_id: None,
            clock: Clock::manual(1_700_000_000_000),
            storage: self.storage.clone(),
            options: LogOptions { reserve_bytes: 0, ..LogOptions::default() },
        };
        let dirs = loop {
            match LogDirs::open(options.clone()) {
                Ok(dirs) => break dirs,
                // A storage thread still holds the last handle of the previous log.
                Err(OpenError::Locked { .. }) => std::thread::yield_now(),
                Err(error) => panic!("{error}"),
            }
        };
        let name = TopicPartition::new(TopicName::new("t").unwrap(), 0);
        let log = dirs.open_log(&name, topic_id(), Arc::new(self.config.clone())).unwrap();
        (dirs, log)
    }
}

pub fn topic_id() -> TopicId {
    TopicId::new(Uuid::from_u128(7)).unwrap()
}

/// Reads the log to its end, from its start or `from`, and checks the guarantees for consumers. Returns the
/// batches.
pub fn read_all(log: &Arc<Log>, from: i64) -> Vec<(batch::BatchHeader, Bytes)> {
    let end = log.log_end_offset();
    let mut next = from.max(log.log_start_offset().get());
    let mut batches = Vec::new();
    while next < end.get() {
        let options = ReadOptions { max_bytes: 1 << 20, min_one_batch: true, end, cursor: None };
        let at = ketcd::types::Offset::new(next).unwrap();
        let read = log.read(at, options).wait_blocking().expect("what the log accepted can be read");
        let before = next;
        for item in read.chunks.iter().flat_map(batch::split) {
            let (header, bytes) = item.expect("reads give whole batches");
            batch::verify_crc(&bytes).expect("the log serves no damage");
            assert!(header.next_offset() > next && header.next_offset() <= end.get());
            next = header.next_offset();
            batches.push((header, bytes));
        }
        if next == before {
            // After compaction there may be no records before the end of the log.
            break;
        }
    }
    batches
}
