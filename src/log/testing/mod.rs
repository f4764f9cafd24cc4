//! Directories, logs and batches for the tests of [`crate`] and of the modules above it.
//!
//! What needs the crate `support` is only for the tests of this crate: a package cannot depend on one that is
//! not packaged.

pub mod standalone;

use std::path::PathBuf;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use ketcd_base::sys::Faults;
use ketcd_base::types::{
    BrokerEpoch, BrokerId, Clock, LeaderEpoch, MaybeFuture, Offset, TopicId, TopicName, TopicPartition,
};
use ketcd_config::{CleanerConfig, TopicConfig};
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::compression::{self, Codec};
use ketcd_protocol::records::{self, BatchBuilder, NewRecord};
use parking_lot::Mutex;
#[cfg(test)]
pub use support::eventually_blocking;
use tempfile::TempDir;
use uuid::Uuid;

use crate::background::io_threads::{SYNC_THREADS, Work};
use crate::{
    AppendInfo, AppendOptions, AppendResult, Log, LogDirs, LogDirsOptions, LogOptions, ReadOptions,
    RemovalReason, Storage, Unusable,
};

/// Start time of the tests' manual clocks.
pub const NOW: i64 = 1_700_000_000_000;

/// A reason that covers all offsets.
pub const ANY_REASON: RemovalReason = RemovalReason::Damage;

/// Kafka's defaults. Tests change single fields.
pub fn config() -> TopicConfig {
    TopicConfig::default()
}

impl Log {
    /// Truncates the log on its queue.
    pub fn truncate_to(self: &Arc<Self>, end: Offset) -> MaybeFuture<Result<(), Unusable>> {
        self.submit(move |writing| writing.truncate(end, ANY_REASON))
    }

    /// The first offset on the disk.
    pub fn first_segment_offset(&self) -> Option<Offset> {
        self.segments().and_then(|all| Offset::new(all.first()?.base_offset()))
    }
}

/// Log directories in a temporary directory. They can be reopened.
pub struct Fixture {
    pub root: TempDir,
    pub clock: Clock,
    pub storage: Storage,
    /// Log directories in addition to the first one.
    pub others: Vec<PathBuf>,
    pub options: LogOptions,
    pub dirs: Option<LogDirs>,
}

impl Fixture {
    #[cfg(test)]
    pub fn new() -> Self {
        Self::in_directory(support::directory())
    }

    /// In a directory in memory. A test cannot see the effect of a real sync, because [`Fixture::crash`]
    /// keeps the page cache.
    #[cfg(test)]
    pub fn in_memory() -> Self {
        Self::in_directory(support::directory_in_memory())
    }

    pub fn in_directory(root: TempDir) -> Self {
        let mut fixture = Self {
            root,
            clock: Clock::manual(NOW),
            storage: Storage::start(2),
            others: Vec::new(),
            // Tests start the cleaning of a log themselves.
            options: LogOptions {
                reserve_bytes: 0,
                cleaner: CleanerConfig { enable: false, ..CleanerConfig::default() },
                ..LogOptions::default()
            },
            dirs: None,
        };
        fixture.open();
        fixture
    }

    pub fn path(&self) -> PathBuf {
        self.root.path().join("data")
    }

    pub fn options(&self) -> LogDirsOptions {
        LogDirsOptions {
            dirs: std::iter::once(self.path()).chain(self.others.iter().cloned()).collect(),
            node_id: BrokerId(1),
            cluster_id: Some("cluster".to_owned()),
            clock: self.clock.clone(),
            storage: self.storage.clone(),
            options: self.options.clone(),
        }
    }

    pub fn open(&mut self) -> &LogDirs {
        let options = self.options();
        self.dirs.insert(open_dirs(options))
    }

    /// Reopens the directories after a crash, with the current options.
    pub fn reopen_logs(&mut self) {
        self.crash();
        self.open();
    }

    pub fn dirs(&self) -> &LogDirs {
        self.dirs.as_ref().unwrap()
    }

    /// The faults of a log directory, when the storage threads are idle: a fault must not hit the sync that
    /// an earlier step left behind.
    pub fn faults(&self, directory: usize) -> &Faults {
        self.storage.settle();
        self.dirs().faults(directory).unwrap()
    }

    /// Stops cleanly.
    pub fn close(&mut self) {
        let dirs = self.dirs.take().unwrap();
        block_on(dirs.close(Some(BrokerEpoch(5))));
    }

    /// Stops like a killed process: nothing more is written, and the page cache stays.
    pub fn crash(&mut self) {
        let dirs = self.dirs.take().unwrap();
        dirs.shared.stop_threads();
        for log_dir in &dirs.shared.log_dirs {
            // Wait for running jobs: with a real crash they would end too.
            log_dir.storage.settle();
            log_dir.unlock();
        }
    }

    /// Makes the next start find that the machine has restarted.
    #[cfg(test)]
    pub fn reboot(&self) {
        let marker = self.path().join(super::format::file_names::RUN_MARKER);
        let text = std::fs::read_to_string(&marker).unwrap();
        std::fs::write(&marker, text.replace("\"boot_id\":\"", "\"boot_id\":\"0")).unwrap();
    }

    pub fn log(&self, config: TopicConfig) -> Arc<Log> {
        self.log_of("t", 0, config)
    }

    pub fn log_of(&self, topic: &str, partition: i32, config: TopicConfig) -> Arc<Log> {
        self.dirs().open_log(&partition_of(topic, partition), topic_id(1), Arc::new(config)).unwrap()
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path().join("t-0").join(name)
    }
}

/// Opens log directories without the periodic work, whose rounds follow the system's clock and would come at
/// any step of a test. Tests call [`LogDirs::housekeep`] instead.
pub fn open_dirs(options: LogDirsOptions) -> LogDirs {
    let dirs = LogDirs::open(options).unwrap();
    let housekeeper = dirs.shared.housekeeper.lock().take();
    housekeeper.unwrap().stop();
    dirs
}

/// Waits until the log is open and no storage thread has its writer. The result of a job arrives shortly
/// before that.
#[cfg(test)]
pub fn wait_for_writer(log: &Log) {
    eventually_blocking("the writer is free", || log.with_open_writer(|_| ()).is_some());
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

/// Blocks all storage threads for `work` until the returned sender is dropped.
pub(crate) fn block_threads(storage: &Storage, work: Work) -> mpsc::Sender<()> {
    let (release, held) = mpsc::channel();
    let held = Arc::new(Mutex::new(held));
    for _ in 0..SYNC_THREADS {
        let held = Arc::clone(&held);
        storage.run(work, move || {
            // Returns when the sender is dropped.
            let _ = held.lock().recv();
        });
    }
    release
}

/// Lets no log be recovered until the returned sender is dropped.
pub fn hold_recoveries(storage: &Storage) -> mpsc::Sender<()> {
    block_threads(storage, Work::Recover)
}

pub fn partition_of(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(TopicName::new(topic).unwrap(), partition)
}

pub fn topic_id(number: u128) -> TopicId {
    TopicId::new(Uuid::from_u128(number)).unwrap()
}

pub fn at(raw: i64) -> Offset {
    Offset::new(raw).unwrap()
}

/// A batch of records with these values, all at `timestamp`.
pub fn batch(timestamp: i64, values: &[&[u8]]) -> Bytes {
    build(BatchBuilder::new(), timestamp, values)
}

pub fn build(mut builder: BatchBuilder, timestamp: i64, values: &[&[u8]]) -> Bytes {
    for value in values {
        builder.push(NewRecord { timestamp, key: Some(b"k"), value: Some(value), headers: &[] }).unwrap();
    }
    builder.build()
}

/// A batch of `records` records of an idempotent producer.
pub fn idempotent(producer: i64, epoch: i16, sequence: i32, records: usize) -> Bytes {
    let values = vec![b"v".as_slice(); records];
    build(BatchBuilder::new().producer(producer, epoch, sequence), NOW, &values)
}

pub fn append(log: &Arc<Log>, records: Bytes) -> AppendResult {
    log.append(records, LeaderEpoch(0), AppendOptions::default()).wait_blocking()
}

pub fn append_ok(log: &Arc<Log>, records: Bytes) -> AppendInfo {
    append(log, records).unwrap()
}

/// A record as a consumer sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consumed {
    pub offset: i64,
    pub timestamp: i64,
    pub value: Vec<u8>,
    pub leader_epoch: i32,
}

/// Reads the records from `from` to `end` in reads of `max_bytes` with the cursor, and checks every batch as
/// a consumer does.
pub fn consume(log: &Arc<Log>, from: i64, end: i64, max_bytes: usize) -> Vec<Consumed> {
    let mut consumed = Vec::new();
    let mut next = from;
    let mut cursor = None;
    while next < end {
        let options = ReadOptions { max_bytes, min_one_batch: true, end: at(end), cursor };
        let read = log.read(at(next), options).wait_blocking().unwrap();
        assert_eq!(read.size_bytes, read.chunks.iter().map(Bytes::len).sum::<usize>());
        if read.size_bytes == 0 {
            break;
        }
        cursor = read.cursor;
        for chunk in &read.chunks {
            for item in batch::split(chunk) {
                let (header, bytes) = item.expect("reads give whole batches");
                batch::verify_crc(&bytes).unwrap();
                assert!(header.next_offset() <= end, "nothing beyond the bound");
                records_of(&header, &bytes, next, &mut consumed);
                next = next.max(header.next_offset());
            }
        }
    }
    consumed
}

/// Sets the largest timestamp in the header of a batch, right or wrong.
pub fn set_max_timestamp(bytes: &mut [u8], timestamp: i64) {
    let mut header = BatchHeader::parse(bytes).unwrap();
    header.set_max_timestamp(timestamp, false);
    bytes[..BATCH_HEADER_BYTES].copy_from_slice(&header.to_bytes());
}

fn records_of(header: &BatchHeader, bytes: &[u8], from: i64, consumed: &mut Vec<Consumed>) {
    let plain =
        compression::decompress(header.codec().unwrap(), &bytes[BATCH_HEADER_BYTES..], 1 << 30).unwrap();
    for record in records::walk(&plain, header.record_count) {
        let record = record.unwrap();
        let offset = header.base_offset + i64::from(record.offset_delta);
        if offset < from {
            continue;
        }
        let timestamp = if header.has_log_append_time() {
            header.max_timestamp
        } else {
            header.base_timestamp + record.timestamp_delta
        };
        consumed.push(Consumed {
            offset,
            timestamp,
            value: record.value.unwrap_or_default().to_vec(),
            leader_epoch: header.partition_leader_epoch,
        });
    }
}

/// Values of all records from the start to the end of the log.
pub fn values(log: &Arc<Log>) -> Vec<Vec<u8>> {
    let end = log.log_end_offset().get();
    consume(log, log.log_start_offset().get(), end, 1 << 20).into_iter().map(|record| record.value).collect()
}

pub const ALL_CODECS: [Codec; 5] = Codec::ALL;
