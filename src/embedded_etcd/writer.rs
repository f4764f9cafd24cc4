//! The writer owns the file, applies every write and commits them in batches. It blocks on the disk, so it
//! has its own thread.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ketcd_base::types::{Clock, Moment};
use ketcd_base::{error, info};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{mpsc, oneshot, watch};

use super::error::RequestError;
use super::file::{File, FileError, Identity};
use super::record::Record;
use super::store::{Retention, Store};
use super::txn::Execution;

/// Maximum number of queued requests. Further ones wait in their services.
pub const QUEUE: usize = 1_024;
/// Maximum number of requests per commit. Bounds the wait of the first one.
const BATCH: usize = 512;

/// Sends the response of a write. Dropped if the write is not durable: the caller then gets
/// [`RequestError::Stopped`].
type Responder = Box<dyn FnOnce() + Send>;
/// A request that changes the store.
pub type Write = Box<dyn FnOnce(&mut Store, Moment) -> (Vec<Record>, Responder) + Send>;

/// A command for the writer.
pub enum Command {
    /// Apply a write, make it durable, send its response.
    Write(Write),
    /// Apply a compaction, make it durable, and send its response. All changes before it must be durable,
    /// because readers may still use the visible revision.
    Compact(Write),
    /// Shrink the file.
    Defragment {
        /// Receives the result.
        reply: oneshot::Sender<Result<(), RequestError>>,
    },
}

/// A write, and the receiver of its response.
pub fn write<T: Send + 'static>(
    run: impl FnOnce(&mut Execution<'_>) -> Result<T, RequestError> + Send + 'static,
) -> (Write, oneshot::Receiver<Result<T, RequestError>>) {
    let (reply, response) = oneshot::channel();
    let write = move |store: &mut Store, now: Moment| {
        let mut execution = Execution::new(store, now);
        let result = run(&mut execution);
        // The receiver is gone if the caller was dropped.
        let send: Responder = Box::new(move || drop(reply.send(result)));
        (execution.records, send)
    };
    (Box::new(write), response)
}

/// The store in memory and its newest durable revision.
///
/// The writer applies a batch under the lock, commits it without the lock, and then advances the visible
/// revision. So readers never see changes that a crash could undo.
pub struct VisibleStore {
    store: RwLock<Store>,
    visible: watch::Sender<i64>,
    file_bytes: AtomicU64,
}

impl VisibleStore {
    /// The state of a store whose content is durable.
    pub fn new(store: Store) -> Self {
        let visible = watch::Sender::new(store.map.revision());
        Self { store: RwLock::new(store), visible, file_bytes: AtomicU64::new(0) }
    }

    /// Locks the store for reading. Also returns the newest visible revision, read under the lock, so that no
    /// compaction is newer.
    pub fn read(&self) -> (RwLockReadGuard<'_, Store>, i64) {
        let store = self.store.read();
        let visible = *self.visible.borrow();
        (store, visible)
    }

    /// Locks the store for writing. Hold the lock only to apply changes, never during a commit.
    pub fn write(&self) -> RwLockWriteGuard<'_, Store> {
        self.store.write()
    }

    /// Makes revisions up to `revision` visible.
    pub fn publish(&self, revision: i64) {
        self.visible.send_if_modified(|visible| std::mem::replace(visible, revision) != revision);
    }

    /// Bytes of the file after the last commit; 0 without a file.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    /// Notifies of changes of the visible revision.
    pub fn moves(&self) -> watch::Receiver<i64> {
        self.visible.subscribe()
    }
}

/// The storage.
enum Disk {
    /// Memory only.
    None,
    Open(File),
    /// A file after a failed write, e.g. on a full disk. It is opened and read again before the next write.
    Failed(PathBuf),
    /// A file after a failed sync. The page cache may contain data that never reached the disk, so reading
    /// the file again proves nothing: this process writes no more.
    Untrusted,
}

/// The state of the writer thread.
pub struct Writer {
    state: Arc<VisibleStore>,
    disk: Disk,
    clock: Clock,
    fsync: bool,
    retention: Retention,
}

impl Writer {
    /// Opens the store: in memory, or from a file. Blocks on the disk.
    pub fn open(
        path: Option<PathBuf>,
        clock: Clock,
        fsync: bool,
        retention: Retention,
    ) -> Result<(Self, Identity, Arc<VisibleStore>), FileError> {
        let (store, disk, identity) = match path {
            None => (Store::default(), Disk::None, Identity::random()),
            Some(path) => {
                let (file, identity) = File::open(&path, fsync)?;
                (load(&file, &clock)?, Disk::Open(file), identity)
            }
        };
        let state = Arc::new(VisibleStore::new(store));
        let writer = Self { state: Arc::clone(&state), disk, clock, fsync, retention };
        writer.publish_size();
        Ok((writer, identity, state))
    }

    /// Runs until all senders are dropped, then closes the file.
    pub fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut next = None;
        while let Some(command) = next.take().or_else(|| commands.blocking_recv()) {
            match command {
                Command::Defragment { reply } => {
                    let _ = reply.send(self.defragment());
                }
                Command::Compact(write) => self.write(vec![write]),
                Command::Write(write) => {
                    let mut batch = vec![write];
                    while batch.len() < BATCH && next.is_none() {
                        match commands.try_recv() {
                            Ok(Command::Write(write)) => batch.push(write),
                            Ok(other) => next = Some(other),
                            Err(_) => break,
                        }
                    }
                    self.write(batch);
                    self.compact_if_due();
                }
            }
        }
    }

    /// Applies and commits some writes.
    fn write(&mut self, batch: Vec<Write>) {
        if !self.is_ready() {
            return;
        }
        let now = self.clock.moment();
        let mut records = Vec::new();
        let mut responses = Vec::with_capacity(batch.len());
        let revision = {
            let mut store = self.state.write();
            for write in batch {
                let (mut changes, respond) = write(&mut store, now);
                records.append(&mut changes);
                responses.push(respond);
            }
            store.map.revision()
        };
        if self.commit(&records) {
            self.state.publish(revision);
            responses.into_iter().for_each(|respond| respond());
        }
    }

    /// Returns whether the records are durable.
    fn commit(&mut self, records: &[Record]) -> bool {
        let file = match &self.disk {
            _ if records.is_empty() => return true,
            Disk::None => return true,
            Disk::Open(file) => file,
            Disk::Failed(_) | Disk::Untrusted => return false,
        };
        match file.commit(records) {
            Ok(()) => {
                self.publish_size();
                true
            }
            Err(error) => {
                error!(error = &error as &dyn std::error::Error, "embedded etcd: a write failed");
                self.disk = after_failure(file);
                false
            }
        }
    }

    fn publish_size(&self) {
        if let Disk::Open(file) = &self.disk {
            self.state.file_bytes.store(file.size_bytes(), Ordering::Relaxed);
        }
    }

    /// After a failed commit the memory is ahead of the file: reloads it from the file before the next write.
    /// Until that succeeds, reads continue at the last durable revision.
    fn is_ready(&mut self) -> bool {
        let path = match &self.disk {
            Disk::None | Disk::Open(_) => return true,
            Disk::Untrusted => return false,
            Disk::Failed(path) => path.clone(),
        };
        let reopened = self.reopen(&path);
        if let Err(error) = &reopened {
            let error = error as &dyn std::error::Error;
            error!(error, "embedded etcd: the store's file cannot be opened again");
        }
        reopened.is_ok()
    }

    fn reopen(&mut self, path: &Path) -> Result<(), FileError> {
        let (file, _) = File::open(path, self.fsync)?;
        let store = load(&file, &self.clock)?;
        let revision = store.map.revision();
        *self.state.write() = store;
        self.disk = Disk::Open(file);
        self.state.publish(revision);
        info!(revision, "embedded etcd: the store's file is open again");
        Ok(())
    }

    fn compact_if_due(&mut self) {
        if matches!(self.disk, Disk::Failed(_) | Disk::Untrusted) {
            return;
        }
        let due = self.state.read().0.due_compaction(&self.retention);
        if let Some(revision) = due {
            self.write(vec![write(move |execution| execution.compact(revision)).0]);
        }
    }

    fn defragment(&mut self) -> Result<(), RequestError> {
        let Disk::Open(file) = &mut self.disk else { return Ok(()) };
        if let Err(error) = file.defragment() {
            error!(error = &error as &dyn std::error::Error, "embedded etcd: defragmentation failed");
            self.disk = after_failure(file);
            return Err(RequestError::Stopped);
        }
        self.publish_size();
        Ok(())
    }
}

fn after_failure(file: &File) -> Disk {
    if file.sync_failed() { Disk::Untrusted } else { Disk::Failed(file.path().to_owned()) }
}

/// Loads a store from the file. Its leases restart with their full TTL.
fn load(file: &File, clock: &Clock) -> Result<Store, FileError> {
    let now = clock.moment();
    let mut store = Store::default();
    file.load(|record| store.replay(&record, now))?;
    Ok(store)
}

#[cfg(test)]
mod tests {
    use etcd_client::proto::PbPutRequest;
    use tempfile::TempDir;

    use super::*;

    /// Whether the key was written.
    fn put(writer: &mut Writer, key: &str) -> bool {
        let request = PbPutRequest { key: key.into(), ..Default::default() };
        let (put, mut response) = write(|execution| execution.put(request));
        writer.write(vec![put]);
        response.try_recv().is_ok_and(|response| response.is_ok())
    }

    fn holds(state: &VisibleStore, key: &str) -> bool {
        let (store, visible) = state.read();
        store.map.live_at(key.as_bytes(), visible).is_some()
    }

    fn open(folder: &TempDir) -> (Writer, Arc<VisibleStore>) {
        let path = Some(folder.path().join("store"));
        let (writer, _, state) = Writer::open(path, Clock::manual(0), true, Retention::default()).unwrap();
        (writer, state)
    }

    fn file(writer: &Writer) -> &File {
        let Disk::Open(file) = &writer.disk else { panic!("the file is not open") };
        file
    }

    #[test]
    fn failed_write_is_never_visible_and_the_store_recovers() {
        let folder = support::directory();
        let (mut writer, state) = open(&folder);
        assert!(put(&mut writer, "before"));
        file(&writer).fault().fail_writes();
        assert!(!put(&mut writer, "lost"));
        assert!(holds(&state, "before") && !holds(&state, "lost"), "reads go on at the durable revision");
        assert!(put(&mut writer, "after"));
        assert!(holds(&state, "before") && !holds(&state, "lost") && holds(&state, "after"));
        drop(writer);
        let (_writer, state) = open(&folder);
        assert!(holds(&state, "before") && !holds(&state, "lost") && holds(&state, "after"));
    }

    #[test]
    fn after_a_failed_sync_nothing_is_written_any_more() {
        let folder = support::directory();
        let (mut writer, state) = open(&folder);
        assert!(put(&mut writer, "before"));
        file(&writer).fault().fail_syncs();
        assert!(!put(&mut writer, "doubtful"));
        assert!(!put(&mut writer, "after"));
        assert!(holds(&state, "before") && !holds(&state, "doubtful") && !holds(&state, "after"));
    }
}
