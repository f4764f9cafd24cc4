//! One open log directory: its volume, its health, and the state that its logs share. Also the options of
//! directories and logs.

mod checkpoint_writer;
pub(super) mod gate;
pub(super) mod hang;
pub(super) mod identity;
pub(super) mod offset_checkpoints;
pub(super) mod on_disk;
pub(super) mod removals;
pub(super) mod settings_check;
pub(super) mod strays;
pub(super) mod young_logs;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicIsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ketcd_base::error;
use ketcd_base::sys::volume::is_full;
use ketcd_base::sys::{DirectoryLock, SendableFile, Space, Volume};
use ketcd_base::types::clock::LastRun;
use ketcd_base::types::{BrokerId, Clock, Millis, TopicPartition, checksum};
use ketcd_config::CleanerConfig;
use parking_lot::Mutex;
use rustix::io::Errno;
use uuid::Uuid;

use self::checkpoint_writer::CheckpointWriter;
use self::gate::Gate;
use self::hang::{Hang, Responsiveness};
use self::identity::{Inherited, PossibleLoss};
use self::offset_checkpoints::OffsetCheckpoints;
use self::removals::Removals;
use self::settings_check::SettingsChecks;
use self::strays::RenamedStray;
use self::young_logs::YoungLogs;
use super::background::io_threads::Storage;
use super::callbacks::Callback;
use super::error::{FileError, Unusable};
use super::format::file_names::CANARY;
use super::segment::Segment;

/// A disk with less free space than this counts as full: the default of `max.message.bytes`.
const LARGE_BATCH_BYTES: u64 = 1 << 20;
/// With less free space than this, segments reserve the space of their files. Otherwise the appends of many
/// logs could use the disk's reserve.
pub(crate) const SHORT_OF_SPACE_BYTES: u64 = 1 << 30;

/// How to open the log directories.
#[derive(Debug, Clone)]
pub struct LogDirsOptions {
    /// `log.dirs`, in order.
    pub dirs: Vec<PathBuf>,
    pub node_id: BrokerId,
    /// The cluster id; `None` before the broker has read it from etcd.
    pub cluster_id: Option<String>,
    pub clock: Clock,
    /// Threads for blocking disk operations.
    pub storage: Storage,
    pub options: LogOptions,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct ScrubOptions {
    /// Time between two passes; 0 disables the scrub.
    pub interval_ms: Millis,
    /// Most bytes to read per second.
    pub bytes_per_second: u64,
}

/// Options of all logs. Fields with a broker configuration key have its name.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// All copies of the options share it: it can change at run time.
    pub producer_id_expiration_ms: Arc<AtomicI64>,
    pub producer_id_expiration_check_interval_ms: Millis,
    pub retention_check_interval_ms: Millis,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_interval: Duration,
    /// The files of a log are closed after this time without use.
    pub idle_close_ms: Millis,
    /// A log writes a point after this many bytes: a recovery after a kill reads about as much of it.
    pub point_interval_bytes: u32,
    /// Bytes of a disk that the extension of segments leaves free.
    pub reserve_bytes: u64,
    /// Most sealed segments that are kept open for reading in one directory. Each takes two memory maps.
    pub sealed_segments_open_max: usize,
    /// Most logs of one directory with open files, unless more are in use. The process's limits can lower it.
    pub open_logs_max: usize,
    /// A directory goes offline when a call on it has been pending for this long.
    pub hang_limit: Duration,
    /// Initial configuration of the log cleaner.
    pub cleaner: CleanerConfig,
    /// The compacted topics of which a coordinator reads a whole log when it takes over. The cleaner keeps
    /// these logs short: it rolls them early, and cleans them before other logs.
    pub replayed_topics: &'static [&'static str],
    /// How segments are scrubbed.
    pub scrub: ScrubOptions,
    /// `None` if the settings of the logs are always current, because no broker runs.
    pub settings_checks: Option<Arc<SettingsChecks>>,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            producer_id_expiration_ms: Arc::new(AtomicI64::new(86_400_000)),
            producer_id_expiration_check_interval_ms: 600_000,
            retention_check_interval_ms: 300_000,
            high_watermark_checkpoint_interval: Duration::from_secs(5),
            idle_close_ms: 600_000,
            point_interval_bytes: 8 << 20,
            reserve_bytes: 16 << 20,
            sealed_segments_open_max: 4096,
            open_logs_max: usize::MAX,
            hang_limit: Duration::MAX,
            cleaner: CleanerConfig::default(),
            replayed_topics: &[],
            scrub: ScrubOptions::default(),
            settings_checks: None,
        }
    }
}

/// Gets the reason if the directory failed.
type OnChange = dyn Fn(Option<&str>) + Send + Sync;

/// A log directory that is open and locked.
#[derive(Debug)]
pub(crate) struct LogDir {
    pub volume: Arc<Volume>,
    /// The path as written in `log.dirs`.
    configured: PathBuf,
    pub directory_id: Uuid,
    /// What the logs may lack since the last run.
    pub lost: PossibleLoss,
    /// See [`identity::RunMarker::stamp`].
    pub stamp: Uuid,
    /// Whether all logs that existed at the start are in use.
    pub has_opened_all: AtomicBool,
    /// Whether all of them are recovered.
    pub is_settled: AtomicBool,
    pub clock: Clock,
    pub storage: Storage,
    pub options: LogOptions,
    /// How many logs it has: a new one goes to the directory with the fewest.
    pub logs: AtomicIsize,
    /// Logs whose files could not be opened or written at the last attempt, and some that could since.
    pub failed_logs: Mutex<BTreeSet<TopicPartition>>,

    /// Whether a partition's directory was created or renamed since the last sync of the volume's root.
    pub root_dirty: AtomicBool,
    /// Whether the broker is stopping: closed logs stay closed.
    pub stopped: AtomicBool,
    /// Whether the disk had no space for a large batch at the last check.
    full: AtomicBool,
    /// The space of the disk at that check.
    space: Mutex<Space>,
    /// Why the last attempt to create a file in the directory failed, if the disk was not full.
    unwritable: Mutex<Option<String>>,
    pub responsiveness: Responsiveness,
    /// Whether the directory gets no new logs (KIP-1066).
    cordoned: AtomicBool,
    /// Why the directory is offline.
    failure: OnceLock<Arc<str>>,
    on_change: Callback<OnChange>,
    gate: Gate,
    /// Directories of stray logs that were renamed because another topic uses their name.
    pub renamed_strays: Mutex<Vec<RenamedStray>>,
    /// Logs whose files are to be removed.
    removals: Mutex<Removals>,
    /// Logs with damaged records.
    pub damaged: Mutex<BTreeSet<TopicPartition>>,
    mapped_segments: Mutex<VecDeque<Weak<Segment>>>,
    /// The files that were opened for readers that are behind. Housekeeping closes them, and those that are
    /// still needed are opened again.
    pub sendable_files: Mutex<Vec<Arc<SendableFile>>>,
    /// The offset checkpoints as they are on the disk. Only [`LogDir::write_checkpoints`] changes them.
    pub checkpoints: Mutex<OffsetCheckpoints>,
    checkpoint_writer: CheckpointWriter,
    /// Held while its file is written, so only threads that may wait for the disk lock it.
    pub young_logs: Mutex<YoungLogs>,
    directory_lock: Mutex<Option<DirectoryLock>>,
}

impl LogDir {
    pub fn new(
        volume: Arc<Volume>,
        directory_lock: DirectoryLock,
        directory_id: Uuid,
        Inherited { lost, stamp }: Inherited,
        configured: &Path,
        options: &LogDirsOptions,
        checkpoints: OffsetCheckpoints,
    ) -> Arc<Self> {
        Arc::new(Self {
            volume,
            configured: configured.to_owned(),
            directory_id,
            lost,
            stamp,
            has_opened_all: AtomicBool::new(false),
            is_settled: AtomicBool::new(false),
            clock: options.clock.clone(),
            storage: options.storage.clone(),
            options: options.options.clone(),
            logs: AtomicIsize::new(0),
            failed_logs: Mutex::default(),

            root_dirty: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
            full: AtomicBool::new(false),
            space: Mutex::default(),
            unwritable: Mutex::default(),
            responsiveness: Responsiveness::default(),
            cordoned: AtomicBool::new(false),
            failure: OnceLock::new(),
            on_change: Callback::default(),
            gate: Gate::default(),
            renamed_strays: Mutex::default(),
            removals: Mutex::new(Removals::default()),
            damaged: Mutex::default(),
            mapped_segments: Mutex::new(VecDeque::new()),
            sendable_files: Mutex::default(),
            checkpoints: Mutex::new(checkpoints),
            checkpoint_writer: CheckpointWriter::default(),
            young_logs: Mutex::default(),
            directory_lock: Mutex::new(Some(directory_lock)),
        })
    }

    pub fn path(&self) -> PathBuf {
        self.volume.root().to_owned()
    }

    /// Sets the listener that is called when the directory fails, with the reason, and when the health of its
    /// disk or of one of its logs changes.
    pub fn when_changed(&self, changed: impl Fn(Option<&str>) + Send + Sync + 'static) {
        self.on_change.set(Box::new(changed));
    }

    /// Calls the listener: the directory or one of its logs has stopped taking records, or takes them again.
    pub fn health_changed(&self) {
        if let Some(changed) = self.on_change.get() {
            changed(None);
        }
    }

    /// Takes the directory offline until a restart (rule S4).
    pub fn fail(&self, what: &str, error: &io::Error) -> Unusable {
        let mut first = false;
        let reason = self.failure.get_or_init(|| {
            first = true;
            format!("{what}: {error}").into()
        });
        if first {
            error!(
                directory = %self.volume.root().display(), %reason,
                "log directory failed and is offline until a restart"
            );
            if let Some(changed) = self.on_change.get() {
                changed(Some(reason));
            }
        }
        Unusable::Offline { directory: self.path(), reason: Arc::clone(reason) }
    }

    /// Takes the directory offline with [`LogDir::fail`], unless the error says nothing about the data. The
    /// directory stays online if there are too many open files, memory is exhausted, or a path cannot be
    /// opened.
    pub fn fail_unless_temporary(&self, what: &str, error: io::Error) -> Unusable {
        if is_one_of(&error, &PROCESS_ERRORS) || is_one_of(&error, &PATH_ERRORS) {
            self.write_error(what, error)
        } else {
            self.fail(what, &error)
        }
    }

    /// Returns the failure, if there was one. Costs one atomic load otherwise.
    pub fn check(&self) -> Result<(), Unusable> {
        match self.failure.get() {
            None => Ok(()),
            Some(reason) => Err(Unusable::Offline { directory: self.path(), reason: Arc::clone(reason) }),
        }
    }

    /// Why the directory is offline.
    pub fn failure(&self) -> Option<String> {
        self.failure.get().map(|reason| reason.as_ref().to_owned())
    }

    /// Classifies a write error: a full disk is temporary, a device error takes the directory offline, other
    /// errors concern only the log.
    pub fn write_error(&self, what: &str, error: io::Error) -> Unusable {
        if is_full(&error) {
            Unusable::DiskFull { directory: self.path() }
        } else if is_one_of(&error, &DEVICE_ERRORS) {
            self.fail(what, &error)
        } else {
            let message = format!("{what} in {}: {error}", self.volume.root().display());
            Unusable::Io(Arc::new(io::Error::new(error.kind(), message)))
        }
    }

    /// Applies [`LogDir::write_error`] to an I/O error of the operation `what`.
    pub fn classify(&self, what: &str, error: FileError) -> Unusable {
        match error {
            FileError::Io(error) => self.write_error(what, error),
            FileError::Unusable(error) => error,
        }
    }

    /// Whether `path` is this directory: its configured or its real path.
    pub fn is_at(&self, path: &Path) -> bool {
        path == self.volume.root() || path == self.configured
    }

    /// Whether the directory accepts records.
    pub fn takes_records(&self) -> bool {
        self.check().is_ok()
            && !self.is_full()
            && self.responsiveness.hang().is_none()
            && self.unwritable.lock().is_none()
    }

    /// Fails while a call has been pending for too long. Costs one atomic load otherwise.
    pub fn check_responsive(&self) -> Result<(), Unusable> {
        if self.responsiveness.is_slow() && self.responsiveness.hang().is_some_and(Hang::is_pending) {
            return Err(Unusable::Hangs { directory: self.path() });
        }
        Ok(())
    }

    /// Why the directory cannot be written although its disk works.
    pub fn unwritable(&self) -> Option<String> {
        self.unwritable.lock().clone()
    }

    /// The time in the file of [`LogDir::write_canary`]. Before its first call, that is the end of the last
    /// run.
    pub fn last_run(&self) -> Option<LastRun> {
        let file = self.volume.read(CANARY).ok()??;
        let stored = checksum::strip(CANARY, &file).and_then(LastRun::decode);
        // An earlier version has written no time, or a crash has left the file empty.
        stored.or_else(|| self.volume.modified_ms(CANARY).ok()?.map(LastRun::at))
    }

    /// Writes and syncs a file, to detect a disk that is dead or hangs: writes to maps and to the page cache
    /// do not fail (rule S4).
    pub fn write_canary(&self) {
        if self.check().is_err() {
            return;
        }
        let write = || -> io::Result<()> {
            let file = self.volume.create_file(CANARY)?;
            let _call = self.volume.pending().begin("write");
            file.write_at(&checksum::add(CANARY, self.clock.last_run().encode()), 0)?;
            file.sync()
        };
        let unwritable = match write() {
            Ok(()) => None,
            Err(error) if is_full(&error) || is_one_of(&error, &PROCESS_ERRORS) => None,
            // A directory that is not found has lost its lock and its identity too, and cannot come back.
            Err(error) if is_one_of(&error, &PATH_ERRORS) && error.kind() != io::ErrorKind::NotFound => {
                Some(format!("{CANARY}: {error}"))
            }
            Err(error) => return drop(self.fail("canary", &error)),
        };
        let is_unwritable = unwritable.is_some();
        if std::mem::replace(&mut *self.unwritable.lock(), unwritable).is_some() != is_unwritable {
            self.health_changed();
        }
    }

    /// Whether the directory accepts new logs.
    pub fn takes_logs(&self) -> bool {
        self.takes_records() && !self.is_cordoned()
    }

    pub fn is_cordoned(&self) -> bool {
        self.cordoned.load(Ordering::Relaxed)
    }

    /// Sets whether the directory gets no new logs.
    pub fn set_cordoned(&self, cordoned: bool) {
        if self.cordoned.swap(cordoned, Ordering::Relaxed) != cordoned {
            self.health_changed();
        }
    }

    /// Syncs the names of the partitions' directories (rule S10).
    pub fn sync_root(&self) -> io::Result<()> {
        if self.root_dirty.swap(false, Ordering::AcqRel) {
            self.volume.sync_directory("").inspect_err(|_| self.root_dirty.store(true, Ordering::Release))?;
        }
        Ok(())
    }

    /// Checks the free space of the disk, for [`LogDir::is_full`]. Waits for the disk.
    pub fn update_space(&self) {
        // A disk that was full needs more: otherwise leaderships move with every small file that comes and
        // goes. A small disk must be able to have that much.
        let more =
            if self.is_full() { self.options.reserve_bytes.min(self.space().total_bytes / 8) } else { 0 };
        let full = matches!(self.check_space(LARGE_BATCH_BYTES + more), Err(Unusable::DiskFull { .. }));
        if self.full.swap(full, Ordering::Relaxed) != full {
            self.health_changed();
        }
    }

    /// Whether the disk had no space for a large batch at the last check.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// The space of the disk at the last check.
    pub fn space(&self) -> Space {
        *self.space.lock()
    }

    /// Fails if `bytes` more would use the reserve (rule S12). Returns the free bytes without the reserve.
    pub fn check_space(&self, bytes: u64) -> Result<u64, Unusable> {
        let space = self.volume.space().map_err(|error| self.write_error("statvfs", error))?;
        *self.space.lock() = space;
        let free = space.usable_bytes.checked_sub(self.options.reserve_bytes).filter(|free| *free >= bytes);
        free.ok_or_else(|| Unusable::DiskFull { directory: self.path() })
    }

    /// Counts a segment that has a map of sealed records or of an index; if there are too many, closes the
    /// oldest that are unused (rule S13).
    pub fn count_maps_of(&self, segment: &Arc<Segment>) {
        if segment.is_counted.swap(true, Ordering::Relaxed) {
            return;
        }

        let mut open = self.mapped_segments.lock();
        open.push_back(Arc::downgrade(segment));
        let mut attempts = open.len() * 2;
        while open.len() > self.options.sealed_segments_open_max && attempts > 0 {
            attempts -= 1;
            let Some(oldest) = open.pop_front() else { break };
            let Some(segment) = oldest.upgrade() else { continue };
            if segment.close_if_unused() {
                segment.is_counted.store(false, Ordering::Relaxed);
            } else {
                open.push_back(oldest);
            }
        }
    }

    /// Releases the directory's lock, so that another process can open it.
    pub fn unlock(&self) {
        *self.directory_lock.lock() = None;
    }
}

/// Errors of the device, not of the file or the process.
const DEVICE_ERRORS: [Errno; 4] = [Errno::IO, Errno::ROFS, Errno::NXIO, Errno::NODEV];
/// Errors of the process, not of the file or the device.
const PROCESS_ERRORS: [Errno; 3] = [Errno::MFILE, Errno::NFILE, Errno::NOMEM];
/// Errors of a path, before its file is opened.
const PATH_ERRORS: [Errno; 5] = [Errno::NOENT, Errno::ACCESS, Errno::PERM, Errno::NOTDIR, Errno::ISDIR];

fn is_one_of(error: &io::Error, errnos: &[Errno]) -> bool {
    error.raw_os_error().is_some_and(|code| errnos.iter().any(|errno| errno.raw_os_error() == code))
}
