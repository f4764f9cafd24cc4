//! Manages all log directories of a broker and their logs, like Kafka's `LogManager`: opens them, keeps them
//! in order, and closes them. [`crate::log_dir`] has the state of a single directory.

mod housekeeping;
mod owner;
mod removal;
mod reserved_names;
pub(super) mod scrub;
mod start;
mod stop;
pub(super) mod strays;
mod tasks;

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ketcd_base::sys::host;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, Clock, MaybeFuture, TopicId, TopicPartition, random};
use ketcd_base::{info, warn};
use ketcd_config::TopicConfig;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use self::housekeeping::{Housekeeper, HousekeepingState};
pub use self::owner::UnopenedAdoption;
use self::reserved_names::ReservedNames;
use self::start::{Locked, Opened};
use self::strays::Stray;
use super::background::io_threads::{Storage, Work};
use super::callbacks::Callback;
use super::cleaner::threads::Cleaner;
use super::error::OpenError;
use super::log_dir::hang::Hang;
use super::log_dir::identity::NO_IO_ERRORS;
use super::log_dir::on_disk::Found;
use super::log_dir::removals::Disposal;
use super::log_dir::strays::NAME_IS_TAKEN;
use super::log_dir::{LogDir, LogDirsOptions, LogOptions};
use super::moves::Moves;
use super::partition_log::failing::FailingLog;
use super::partition_log::open_limit::{OpenLimit, Reopenings};
use super::partition_log::registry::LogRegistry;
use super::partition_log::writer_queue::Closed;
use super::partition_log::{ClosedLogState, Log, LogTable};

/// The log directories. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LogDirs {
    pub(super) shared: Arc<LogDirsInner>,
}

#[derive(Debug)]
pub(super) struct LogDirsInner {
    pub node_id: BrokerId,
    pub clock: Clock,
    pub storage: Storage,
    pub options: LogOptions,
    pub log_dirs: Vec<Arc<LogDir>>,
    /// Directories that could not be opened, and why.
    broken: Vec<(PathBuf, String)>,
    pub logs: Arc<LogTable>,
    registry: Arc<LogRegistry>,
    /// Logs on the disk that were not opened yet.
    pub found: Mutex<HashMap<TopicPartition, Found>>,
    /// Logs that had records at the end of the last run and whose directories are missing.
    missing: Mutex<HashMap<TopicPartition, Found>>,
    /// Stray logs whose metadata was read already, by directory.
    pub seen_strays: Mutex<HashMap<PathBuf, Stray>>,
    /// Directory names of logs that are being deleted. Lock order: `logs`, `found`, this.
    names: Arc<ReservedNames>,
    was_clean: bool,
    data_may_be_lost: bool,
    /// Ids of the directories in use, and of those that could not be opened.
    pub directories: Vec<Uuid>,
    /// A directory of the last run was removed from `log.dirs`.
    pub lacks_directory: bool,
    /// Whether the directories have markers of this run.
    pub is_proven: AtomicBool,
    /// Identifies this process in the registration and in the run markers.
    incarnation_id: Uuid,
    /// Incarnations of this broker since which these directories have lost no data. Locked while the run
    /// markers are written.
    pub intact_incarnations: Mutex<Vec<Uuid>>,
    /// Notified when the health of a directory or a log changes.
    pub health_changed: Notify,
    pub hang_began: Notify,
    /// Called after the first I/O error.
    pub failure_listener: Callback<dyn Fn() + Send + Sync>,
    pub housekeeper: Mutex<Option<Housekeeper>>,
    /// One entry for each log directory; locked during each round of its housekeeping.
    pub rounds: Vec<Mutex<HousekeepingState>>,
    pub cleaner: Cleaner,
    pub moves: Arc<Moves>,
}

/// The description of a log directory (DescribeLogDirs).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryInfo {
    /// Its id; `None` if it could not be opened.
    pub id: Option<Uuid>,
    pub path: PathBuf,
    /// Size of its file system.
    pub total_bytes: u64,
    /// Free bytes of its file system.
    pub usable_bytes: u64,
    /// Why it is offline.
    pub failed: Option<String>,
    /// Its disk is too full for more records. Updated once a second.
    pub full: bool,
    /// Why no file can be written in it, although its disk works.
    pub unwritable: Option<String>,
    /// Its disk does not respond, or did not a short time ago.
    pub hang: Option<Hang>,
}

impl LogDirs {
    /// Locks and reads the directories, and starts the housekeeping threads. A directory with an I/O error is
    /// skipped if another one works. A directory that is in use or belongs to another broker is an error.
    ///
    /// After a clean stop this reads one file per directory, not one per log. Blocks on the disk.
    pub fn open(options: LogDirsOptions) -> Result<Self, OpenError> {
        let limits = host::raise_limits();
        let open_limit = OpenLimit::new(limits, options.dirs.len(), options.options.sealed_segments_open_max);
        let mut opened = Opened::default();
        // ORDER: all directories are locked and checked before one is changed: if one of them belongs to
        // another process or broker, the last clean stop still counts.
        let mut locked = Vec::new();
        for path in &options.dirs {
            locked.extend(opened.usable(Locked::new(path, &options))?);
        }
        for directory in locked {
            let added = opened.add(directory, &options);
            opened.usable(added)?;
        }
        opened.moves.finish(&opened.log_dirs, &mut opened.found);
        if opened.log_dirs.is_empty() {
            let reason =
                opened.broken.last().map_or_else(|| "none is configured".to_owned(), |(_, why)| why.clone());
            return Err(OpenError::NoDirectory { reason });
        }
        if let Some(last_run) = opened.log_dirs.iter().filter_map(|log_dir| log_dir.last_run()).max() {
            options.clock.resume(last_run);
        }

        let mut directories: Vec<Uuid> = opened.log_dirs.iter().map(|log_dir| log_dir.directory_id).collect();
        opened.last_directories.retain(|id| !directories.contains(id));
        // A directory that cannot be opened may be one of them.
        let lacks_directory = !opened.last_directories.is_empty() && opened.broken.is_empty();
        if lacks_directory {
            warn!(
                missing = opened.last_directories.len(),
                "log directories of the last run are missing: their replicas are copied from other brokers; \
                 those without another replica begin empty"
            );
        } else {
            directories.extend(opened.last_directories);
        }
        let data_may_be_lost = opened.lost || !opened.broken.is_empty() || lacks_directory;
        info!(
            directories = opened.log_dirs.len(),
            logs = opened.found.len(),
            clean = !opened.unclean,
            // Without logs there is no sign of a loss: do not alarm the operator.
            data_may_be_lost = data_may_be_lost && !opened.found.is_empty(),
            open_files = limits.open_files,
            "log directories opened"
        );
        let logs = Arc::default();
        let shared = Arc::new(LogDirsInner {
            node_id: options.node_id,
            clock: options.clock.clone(),
            storage: options.storage,
            rounds: opened.log_dirs.iter().map(|_| Mutex::default()).collect(),
            log_dirs: opened.log_dirs,
            broken: opened.broken,
            registry: Arc::new(LogRegistry::new(open_limit)),
            found: Mutex::new(opened.found),
            missing: Mutex::new(opened.missing),
            seen_strays: Mutex::default(),
            names: Arc::default(),
            was_clean: !opened.unclean,
            data_may_be_lost,
            directories,
            lacks_directory,
            is_proven: AtomicBool::new(false),
            incarnation_id: random::uuid(),
            intact_incarnations: Mutex::new(opened.intact_incarnations.unwrap_or_default()),
            health_changed: Notify::new(),
            hang_began: Notify::new(),
            failure_listener: Callback::default(),
            housekeeper: Mutex::new(None),
            cleaner: Cleaner::new(options.options.cleaner.clone(), Arc::clone(&logs), options.clock),
            logs,
            options: options.options,
            moves: opened.moves.into_moves(),
        });
        shared.record_failures();
        *shared.housekeeper.lock() = Some(Housekeeper::start(&shared));
        shared.cleaner.start();
        let dirs = Self { shared };
        // After a loss, the run marker must wait for the registration that reports it (rule B2).
        if !data_may_be_lost || mutated(Mutation::B2ProofEarly) {
            // Keeps the earlier incarnations: this process may end before it registers.
            let earlier = dirs.intact_incarnations();
            dirs.write_run_markers(earlier.into_iter().chain([dirs.incarnation_id()]).collect())?;
        }
        Ok(dirs)
    }

    /// Identifies this process. The broker registers with it.
    pub fn incarnation_id(&self) -> Uuid {
        self.shared.incarnation_id
    }

    /// Earlier incarnations of this broker since which these directories have lost no data. If the last
    /// registered incarnation is missing, the directories are older than that registration: a restored
    /// snapshot, or a copy of disks that stayed in use.
    pub fn intact_incarnations(&self) -> Vec<Uuid> {
        let intact_incarnations = self.shared.intact_incarnations.lock();
        intact_incarnations.iter().filter(|id| **id != self.shared.incarnation_id).copied().collect()
    }

    /// To be called after the broker has registered with [`LogDirs::data_may_be_lost`]: writes the run
    /// markers that the next start needs.
    pub fn registered(&self) -> Result<(), OpenError> {
        self.write_run_markers(vec![self.incarnation_id()])
    }

    /// Writes to every directory that no data was lost since any of `incarnations`. Does nothing after an I/O
    /// error.
    fn write_run_markers(&self, incarnations: Vec<Uuid>) -> Result<(), OpenError> {
        let mut intact_incarnations = self.shared.intact_incarnations.lock();
        if self.shared.log_dirs.iter().any(|log_dir| log_dir.failure().is_some()) {
            return Ok(());
        }
        *intact_incarnations = incarnations;
        self.shared.is_proven.store(true, Ordering::Release);
        for log_dir in &self.shared.log_dirs {
            self.shared
                .write_run_marker(log_dir, NO_IO_ERRORS, &intact_incarnations)
                .map_err(|source| OpenError::Io { path: log_dir.path(), source })?;
        }
        Ok(())
    }

    /// Sets the callback that runs after an I/O error is in the run marker: the next registration must report
    /// that data may be lost. Only the first call has an effect.
    pub fn when_failed(&self, notify: impl Fn() + Send + Sync + 'static) {
        self.shared.failure_listener.set(Box::new(notify));
    }

    /// Waits until the health of a directory or a log changes. Only one task may wait.
    pub async fn health_changed(&self) {
        self.shared.health_changed.notified().await;
    }

    /// Whether a directory has failed, so that its logs cannot be read.
    pub fn has_failed_directory(&self) -> bool {
        self.shared.log_dirs.iter().any(|log_dir| log_dir.check().is_err())
    }

    /// Whether a configured directory could not be opened at the start, so that nothing is known about the
    /// logs in it.
    pub fn has_unopened_directory(&self) -> bool {
        !self.shared.broken.is_empty()
    }

    /// Ids of the directories that take no records: they failed, hang or are about to, are full, or cannot be
    /// written.
    pub fn offline(&self) -> Vec<Uuid> {
        let is_offline =
            |log_dir: &&Arc<LogDir>| !log_dir.takes_records() || log_dir.responsiveness.is_near_limit();
        self.shared.log_dirs.iter().filter(is_offline).map(|log_dir| log_dir.directory_id).collect()
    }

    /// Whether a disk has begun to hang, so that requests for the other directories may have waited too.
    pub fn may_have_blocked_threads(&self) -> bool {
        self.shared.log_dirs.iter().any(|log_dir| log_dir.responsiveness.may_have_blocked_threads())
    }

    /// Sets the paths of the directories that get no new logs; `*` alone means all (`cordoned.log.dirs`,
    /// KIP-1066).
    pub fn cordon(&self, directories: &[String]) {
        let all = directories == ["*"];
        for log_dir in &self.shared.log_dirs {
            log_dir.set_cordoned(all || directories.iter().any(|path| log_dir.is_at(Path::new(path))));
        }
    }

    /// Ids of the directories that get no new logs.
    pub fn cordoned(&self) -> Vec<Uuid> {
        let cordoned = self.shared.log_dirs.iter().filter(|log_dir| log_dir.is_cordoned());
        cordoned.map(|log_dir| log_dir.directory_id).collect()
    }

    /// Whether this path is a configured directory, opened or not.
    pub fn has_directory(&self, path: &Path) -> bool {
        self.shared.log_dirs.iter().any(|log_dir| log_dir.is_at(path))
            || self.shared.broken.iter().any(|(broken, _)| broken == path)
    }

    /// Whether the last run ended with a clean stop in every directory.
    pub fn was_clean(&self) -> bool {
        self.shared.was_clean
    }

    /// Whether acknowledged records may be lost: a directory is new or missing, the machine restarted without
    /// a clean stop of the broker, or there was an I/O error.
    pub fn data_may_be_lost(&self) -> bool {
        self.shared.data_may_be_lost
    }

    /// The directories and their space. Blocks on the disks, except those that are known to be slow.
    pub fn directories(&self) -> Vec<DirectoryInfo> {
        let open = self.shared.log_dirs.iter().map(|log_dir| {
            let is_slow = log_dir.responsiveness.is_slow();
            let space = if is_slow { log_dir.space() } else { log_dir.volume.space().unwrap_or_default() };
            DirectoryInfo {
                id: Some(log_dir.directory_id),
                path: log_dir.path(),
                total_bytes: space.total_bytes,
                usable_bytes: space.usable_bytes,
                failed: log_dir.failure(),
                full: log_dir.is_full(),
                unwritable: log_dir.unwritable(),
                hang: log_dir.responsiveness.hang(),
            }
        });
        let broken = self.shared.broken.iter().map(|(path, why)| DirectoryInfo {
            path: path.clone(),
            failed: Some(why.clone()),
            ..DirectoryInfo::default()
        });
        open.chain(broken).collect()
    }

    /// The log of a partition: the one on the disk, or a new one in the directory with the fewest logs.
    /// Cheap: after a clean stop, and for a new log, no file is opened before the first use. A log of another
    /// topic id is renamed to a stray first; the new log waits for the rename.
    ///
    /// Errors: [`OpenError::AlreadyOpen`]; [`OpenError::Io`] if a stray cannot be renamed back.
    pub fn open_log(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        config: Arc<TopicConfig>,
    ) -> Result<Arc<Log>, OpenError> {
        let mut logs = self.shared.logs.lock();
        match logs.get(partition).cloned() {
            Some(open) if open.topic_id() == topic_id => {
                return Err(OpenError::AlreadyOpen { partition: partition.to_string() });
            }
            Some(other) => {
                let disposal = |other: &Log| {
                    Disposal::Stray(other.log_start_offset()..other.high_watermark(), NAME_IS_TAKEN)
                };
                drop(self.close_and_remove(&mut logs, &other, disposal));
            }
            None => {}
        }
        let found = self.shared.found.lock().remove(partition);
        let mut mine = found.and_then(|found| self.claim(partition, topic_id, found));
        if mine.is_none()
            && let Some(found) = self.take_back(partition, topic_id)?
        {
            mine = self.claim(partition, topic_id, found);
        }
        if mine.is_none() {
            let missing = self.shared.missing.lock().remove(partition);
            let missing = missing.filter(|it| it.topic_id.is_none_or(|id| id == topic_id));
            mine = missing.and_then(|missing| self.claim(partition, topic_id, missing));
            if let Some((_, known)) = &mut mine {
                known.closed = Closed::Unclean;
            }
        }
        let preferred = self.shared.moves.take_preferred(partition);
        let preferred = self.shared.log_dirs.iter().find(|log_dir| Some(log_dir.directory_id) == preferred);
        let exists = mine.is_some();
        let (log_dir, known) = match (mine, preferred.filter(|log_dir| log_dir.takes_logs())) {
            (Some(mine), _) => mine,
            (None, Some(preferred)) => (Arc::clone(preferred), ClosedLogState::new_log()),
            (None, None) => (self.least_loaded()?, ClosedLogState::new_log()),
        };
        log_dir.logs.fetch_add(1, Ordering::Relaxed);
        let log = Log::new(log_dir, &self.shared.registry, partition.clone(), topic_id, config, known);
        self.shared.names.wait_for_name(&log);
        if exists && let Some(preferred) = preferred {
            drop(self.shared.moves.ask(&log, preferred));
        }
        logs.insert(partition.clone(), Arc::clone(&log));
        Ok(log)
    }

    /// Creates the directory of a new log immediately, as Kafka does, if there are several log directories:
    /// if one is missing at a later start, the others show which logs were in it. With one directory, the
    /// first use of the log creates it.
    pub fn create_directory_of(&self, log: &Arc<Log>) {
        let has_several = self.shared.log_dirs.len() + self.shared.broken.len() > 1;
        if has_several && log.is_new() {
            // Runs on a storage thread. After a failure, the first use of the log tries again.
            drop(log.settled());
        }
    }

    /// Marks the log of a partition that existed before the start as
    /// [`EndMissing`](super::Unusable::EndMissing), if its files were in a directory that was replaced or
    /// removed. Returns whether they were.
    pub fn misses_files(&self, log: &Log) -> bool {
        (log.log_dir().lost.logs || self.shared.lacks_directory) && log.misses_files()
    }

    /// The directory that may have the log of a partition that existed before the start: it could not be
    /// opened, and no other directory has the log.
    pub fn in_offline_dir(&self, partition: &TopicPartition) -> Option<&Path> {
        let (broken, _) = self.shared.broken.first()?;
        let is_here = self.shared.logs.lock().contains_key(partition)
            || self.shared.found.lock().contains_key(partition)
            || self.shared.missing.lock().contains_key(partition);
        (!is_here).then_some(broken)
    }

    /// To be called when the logs of all topics that existed at the start are open. Logs that are opened
    /// later are new.
    pub fn finish_loading(&self) {
        let is_new = |log_dir: &&Arc<LogDir>| !log_dir.has_opened_all.swap(true, Ordering::AcqRel);
        if self.shared.log_dirs.iter().filter(is_new).count() == 0 {
            return;
        }
        self.shared.missing.lock().clear();
        self.shared.moves.remove_old_copies();
        // A broker that ends soon after its first start has lost nothing.
        let shared = Arc::clone(&self.shared);
        self.shared.storage.run(Work::Maintenance, move || {
            for (log_dir, rounds) in shared.log_dirs.iter().zip(&shared.rounds) {
                let _between_rounds = rounds.lock();
                shared.settle(log_dir);
            }
        });
    }

    fn least_loaded(&self) -> Result<Arc<LogDir>, OpenError> {
        // If no directory takes records, the log fails at its first use. Another broker can then lead the
        // partition.
        let any = self.shared.log_dirs.iter().any(|log_dir| log_dir.takes_records());
        let usable = self.shared.log_dirs.iter().filter(|log_dir| log_dir.takes_records() || !any);
        let reason = || self.shared.log_dirs.iter().find_map(|log_dir| log_dir.failure()).unwrap_or_default();
        usable
            // A replica that is assigned to this broker needs a directory even if all are cordoned.
            .min_by_key(|log_dir| (log_dir.is_cordoned(), log_dir.logs.load(Ordering::Relaxed)))
            .cloned()
            .ok_or_else(|| OpenError::NoDirectory { reason: reason() })
    }

    /// The logs that cannot be opened or written although their directory works. Reads memory only.
    pub fn failing(&self) -> Vec<FailingLog> {
        let names = self.shared.log_dirs.iter().flat_map(|log_dir| log_dir.failed_logs.lock().clone());
        names.collect::<BTreeSet<_>>().iter().filter_map(|name| self.log(name)?.failing()).collect()
    }

    /// How often logs were closed because of a limit of the process although they were still in use.
    pub fn reopenings(&self) -> Reopenings {
        self.shared.registry.reopenings.lock().clone()
    }

    /// Whether a call on one of the directories has been pending for some time: another one would probably
    /// wait too.
    pub fn is_any_slow(&self) -> bool {
        self.shared.log_dirs.iter().any(|log_dir| log_dir.responsiveness.is_slow())
    }

    /// Waits until a disk begins to hang. Threads that wrote to it before that was noticed are blocked. Only
    /// one task may wait.
    pub async fn hang_began(&self) {
        self.shared.hang_began.notified().await;
    }

    /// The open log of a partition.
    pub fn log(&self, partition: &TopicPartition) -> Option<Arc<Log>> {
        self.shared.logs.lock().get(partition).cloned()
    }

    /// Runs one round of housekeeping with all work that may be due, for tests and tools. The housekeeping
    /// threads run one each second.
    pub fn housekeep(&self) {
        let all = || self.shared.log_dirs.iter().zip(&self.shared.rounds);
        all().for_each(|(log_dir, rounds)| rounds.lock().pass_moved_logs_on(&self.shared.registry, log_dir));
        for (log_dir, rounds) in all() {
            let mut rounds = rounds.lock();
            rounds.make_all_due();
            rounds.next(&self.shared, log_dir);
        }
    }

    /// Runs [`LogDirs::directories`] on a storage thread.
    pub fn inspect(&self) -> MaybeFuture<Vec<DirectoryInfo>> {
        let here = self.clone();
        self.describe(move || here.directories())
    }

    /// Runs `read` on a storage thread, and returns the default value if it panics. Normally removals wait
    /// meanwhile, so that `read` finds a log that is being renamed. While a disk is slow, removals may hang,
    /// so `read` does not wait for them. `read` must not use the slow disk.
    pub fn describe<T: Default + Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> MaybeFuture<T> {
        let work = if self.is_any_slow() { Work::Describe } else { Work::Remove };
        self.shared.storage.call(work, read).map(Option::unwrap_or_default)
    }

    /// Runs `read` on a storage thread. Returns the default value if it panics. Removals wait meanwhile, so
    /// that `read` finds a log that is being renamed under its old name or its new one.
    pub fn on_storage_thread<T: Default + Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> MaybeFuture<T> {
        self.shared.storage.call(Work::Remove, read).map(Option::unwrap_or_default)
    }

    /// Fault injection for tests: the faults of the opened directory number `at`.
    #[cfg(any(test, feature = "testing"))]
    pub fn faults(&self, at: usize) -> Option<&ketcd_base::sys::Faults> {
        self.shared.log_dirs.get(at).map(|log_dir| log_dir.volume.faults())
    }
}

impl Drop for LogDirsInner {
    fn drop(&mut self) {
        self.end_threads();
    }
}
