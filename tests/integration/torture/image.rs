//! A data directory to damage, and the reader that checks the remaining records.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use harness::{Wait, block_on};
use ketcd::config::{CleanerConfig, TopicConfig};
use ketcd::log::{
    AppendError, AppendOptions, Log, LogDirs, LogDirsOptions, LogOptions, OpenError, ReadOptions, Storage,
};
use ketcd::protocol::records::{BatchBuilder, NewRecord, batch, walk};
use ketcd::types::{BrokerId, Clock, LeaderEpoch, Offset, TopicId, TopicName, TopicPartition};
use tempfile::TempDir;

/// Records of the log `t-0`, of which those before [`START`] were deleted.
pub const END: i64 = 40;
pub const START: i64 = 5;
/// Offsets from here on were not synced when the process was killed.
const UNSYNCED: i64 = END - 3;

/// How the broker that wrote the directory ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    Clean,
    Killed,
}

pub const STOPS: [Stop; 2] = [Stop::Clean, Stop::Killed];

/// Paths and contents.
type Files = Vec<(String, Vec<u8>)>;

static CLEAN: LazyLock<Files> = LazyLock::new(|| write(Stop::Clean));
static KILLED: LazyLock<Files> = LazyLock::new(|| write(Stop::Killed));
static STORAGE: LazyLock<Storage> = LazyLock::new(|| Storage::start(4));

pub fn config() -> Arc<TopicConfig> {
    Arc::new(TopicConfig {
        index_interval_bytes: 200,
        retention_ms: None,
        segment_bytes: 1800,
        ..TopicConfig::default()
    })
}

pub fn open(path: &Path) -> Result<LogDirs, OpenError> {
    let wait = Wait::until("the directory is free");
    loop {
        let opened = LogDirs::open(LogDirsOptions {
            dirs: vec![path.to_owned()],
            node_id: BrokerId(1),
            cluster_id: Some("torture".to_owned()),
            clock: Clock::system(),
            storage: STORAGE.clone(),
            options: LogOptions {
                reserve_bytes: 0,
                cleaner: CleanerConfig { enable: false, ..CleanerConfig::default() },
                ..LogOptions::default()
            },
        });
        match opened {
            // Background jobs of the previous run still hold the directory.
            Err(OpenError::Locked { .. }) => wait.again_blocking(""),
            opened => return opened,
        }
    }
}

pub fn open_log(dirs: &LogDirs) -> Result<Arc<Log>, OpenError> {
    let id: TopicId = "ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap();
    dirs.open_log(&TopicPartition::new(TopicName::new("t").unwrap(), 0), id, config())
}

pub fn at(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

/// The value of the record at `offset`.
fn value(offset: i64) -> Vec<u8> {
    format!("{offset:03}").repeat(50).into_bytes()
}

/// Appends the record that belongs to `offset`.
pub fn append(log: &Arc<Log>, offset: i64, epoch: i32) -> Result<i64, AppendError> {
    let mut builder = BatchBuilder::new();
    let timestamp = 1_700_000_000_000 + offset;
    let value = value(offset);
    builder.push(NewRecord { timestamp, key: None, value: Some(&value), headers: &[] }).unwrap();
    let options = AppendOptions::default();
    log.append(builder.build(), LeaderEpoch(epoch), options)
        .wait_blocking()
        .map(|done| done.first_offset.get())
}

fn write(stop: Stop) -> Files {
    let directory = harness::directory_in_memory();
    let dirs = open(directory.path()).unwrap();
    dirs.registered().unwrap();
    let log = open_log(&dirs).unwrap();
    // Only then does a broker write the checksum of the log start offsets.
    dirs.finish_loading();

    for offset in 0..END {
        if offset == UNSYNCED {
            log.update_high_watermark(at(offset));
            log.delete_records_before(at(START), "a test").wait_blocking().unwrap();
            log.flush().wait_blocking().unwrap();
            dirs.housekeep();
        }
        assert_eq!(append(&log, offset, i32::from(offset >= END / 2)).unwrap(), offset);
    }
    if stop == Stop::Clean {
        drop(log);
        block_on(dirs.close(None));
    }
    let read = |name: String| {
        let bytes = fs::read(directory.path().join(&name)).unwrap();
        (name, bytes)
    };
    files(directory.path()).into_iter().map(read).collect()
}

/// The files of a data directory, as sorted relative paths, without the lock and unfinished files.
fn files(path: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for directory in ["", "t-0/"] {
        for entry in fs::read_dir(path.join(directory)).unwrap().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            if entry.file_type().unwrap().is_file() && name != ".lock" && !name.ends_with(".tmp") {
                files.push(format!("{directory}{name}"));
            }
        }
    }
    files.sort_unstable();
    files
}

/// A copy of a data directory that can be damaged.
pub struct Image {
    _root: TempDir,
    pub path: PathBuf,
}

impl Image {
    pub fn new(stop: Stop) -> Self {
        let files = if stop == Stop::Clean { &CLEAN } else { &KILLED };
        let root = harness::directory_in_memory();
        let path = root.path().join("data");
        fs::create_dir_all(path.join("t-0")).unwrap();
        files.iter().for_each(|(name, bytes)| fs::write(path.join(name), bytes).unwrap());
        Self { _root: root, path }
    }

    /// The files, as sorted relative paths.
    pub fn files(&self) -> Vec<String> {
        files(&self.path)
    }

    /// The active segment.
    pub fn active(&self) -> String {
        self.files().into_iter().rfind(|name| name.ends_with(".log")).unwrap()
    }

    /// Opens the directory like a broker and reads the log like a consumer. Returns the end of the log, or
    /// `Err` with the error message.
    ///
    /// # Panics
    /// If a value is wrong or a record is missing.
    pub fn judge(&self, what: &str) -> Result<i64, String> {
        let dirs = open(&self.path).map_err(|error| error.to_string())?;
        let log = open_log(&dirs).map_err(|error| error.to_string())?;
        log.ready().wait_blocking().map_err(|error| error.to_string())?;
        let start = log.log_start_offset().get();
        let end = log.log_end_offset().get();
        assert!(start <= START && end <= END, "{what}: the log has offsets {start} to {end}");
        read(&log, start, what)
    }
}

/// Reads from `from` to the end of the log.
pub fn read(log: &Arc<Log>, from: i64, what: &str) -> Result<i64, String> {
    let mut next = from;
    while next < log.log_end_offset().get() {
        let options =
            ReadOptions { max_bytes: 700, min_one_batch: true, end: log.log_end_offset(), cursor: None };
        let read = log.read(at(next), options).wait_blocking().map_err(|error| error.to_string())?;
        assert!(read.size_bytes > 0, "{what}: nothing at offset {next}");
        next = read.chunks.iter().fold(next, |next, chunk| consume(chunk, next, what));
    }
    Ok(next)
}

/// Checks the records of `chunk` from `next` on.
fn consume(chunk: &Bytes, mut next: i64, what: &str) -> i64 {
    for item in batch::split(chunk) {
        let (header, bytes) = item.unwrap_or_else(|error| panic!("{what}: no batch at {next}: {error}"));
        assert!(batch::verify_crc(&bytes).is_ok(), "{what}: a wrong checksum at {next}");
        for record in walk(&bytes[batch::BATCH_HEADER_BYTES..], header.record_count) {
            let record = record.unwrap();
            assert_eq!(header.base_offset, next, "{what}: a record is left out");
            assert_eq!(record.value, Some(&value(next)[..]), "{what}: a wrong value at {next}");
            next += 1;
        }
    }
    next
}
