//! The calls to the store. Each has a deadline.

mod bulk;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use ketcd_base::telemetry::events;
use ketcd_base::types::{TopicId, random, task};
use ketcd_config::StoreConfig;
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

pub(super) use self::bulk::SCANS_MAX;
use self::bulk::Turns;
use super::backup::{self, Version};
use super::connect::lifecycle::Lifecycle;
use super::connect::{Checksums, Connection, SetupWarning, connect, refuses_checksums};
use super::error::{TierError, TierResult};
use super::upload::Upload;

const MARKERS: &str = "store";
/// The most concurrent calls. Each needs a socket.
const CALLS_MAX: usize = 96;
/// The most concurrent deletions of one caller. Not every relative of S3 can delete several objects in a
/// call.
const DELETIONS_MAX: usize = 16;
/// The most objects in one call, as in S3.
const OBJECTS_MAX: usize = 1_000;
/// After a failure, a client of this age is replaced, because its credentials may have changed.
const CONNECT_AGAIN: Duration = Duration::from_secs(5);

/// The sizes of objects, by their names.
pub type Sizes = BTreeMap<String, u64>;

/// The folder of one generation of a topic's tier.
pub fn prefix_of_generation(topic: TopicId, generation: u32) -> String {
    format!("topics/{topic}/{generation}")
}

/// The folder of a partition.
pub fn prefix_of(topic: TopicId, generation: u32, partition: i32) -> String {
    format!("{}/{partition}", prefix_of_generation(topic, generation))
}

/// The empty object that ties a bucket to a cluster. Without it, a wrong bucket would look like an empty one
/// (rule R7).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marker {
    pub cluster_id: String,
    pub store_id: String,
}

impl Marker {
    /// A marker with a new store id.
    pub fn new(cluster_id: impl Into<String>) -> Self {
        Self { cluster_id: cluster_id.into(), store_id: random::uuid().simple().to_string() }
    }

    pub fn name(&self) -> String {
        format!("{MARKERS}/{}.{}", self.cluster_id, self.store_id)
    }

    fn parse(name: &str) -> Option<Self> {
        let (cluster_id, store_id) = name.rsplit_once('/')?.1.rsplit_once('.')?;
        if cluster_id.is_empty() {
            return None;
        }
        Some(Self { cluster_id: cluster_id.into(), store_id: store_id.into() })
    }
}

/// What the fence needs of a store. The simulation has another implementation.
#[allow(async_fn_in_trait, reason = "callers know the type, and so whether its futures are Send")]
pub trait Bucket {
    async fn put(&self, name: &str, contents: Bytes) -> TierResult;

    async fn get(&self, name: &str) -> TierResult<Bytes>;

    /// `None` if there is no such object.
    async fn size_of(&self, name: &str) -> TierResult<Option<u64>>;

    /// All objects below a folder. It shows every write that has succeeded before.
    async fn list(&self, prefix: &str) -> TierResult<Sizes>;

    /// Takes the objects that it has deleted out of `names`, also if it fails. An object that does not exist
    /// is no error.
    async fn delete(&self, names: &mut Vec<String>) -> TierResult;

    /// Fails unless this is the cluster's bucket, and the cluster's metadata is not older than its backup
    /// there.
    async fn check(&self) -> TierResult;

    /// [`Bucket::list`] for a folder of any size. It shows `visit` the name and the size of each object, in
    /// no particular order, until `visit` breaks. After a failure, `visit` has seen only some objects.
    async fn scan(&self, prefix: &str, mut visit: impl FnMut(String, u64) -> ControlFlow<()>) -> TierResult {
        let _ = self.list(prefix).await?.into_iter().try_for_each(|(name, size)| visit(name, size));
        Ok(())
    }

    /// Whether a folder of any size has no objects.
    async fn is_empty(&self, prefix: &str) -> TierResult<bool> {
        Ok(self.list(prefix).await?.is_empty())
    }

    /// [`Bucket::get`] for a long manifest, which is in memory only while `parse` runs.
    async fn load<T>(&self, name: &str, parse: impl FnOnce(&[u8]) -> T) -> TierResult<T> {
        Ok(parse(&self.get(name).await?))
    }

    /// [`Bucket::put`] for a long manifest. It calls `encode` only when there is memory for the result.
    async fn save(&self, name: &str, encode: impl FnOnce() -> Vec<u8>) -> TierResult {
        self.put(name, encode().into()).await
    }

    /// Whether [`Bucket::save`] would begin without waiting for other partitions.
    fn can_save_at_once(&self) -> bool {
        true
    }
}

/// The configured store. It connects at its first call, so a broker starts without it.
pub struct Store {
    config: StoreConfig,
    connection: tokio::sync::Mutex<Option<Connected>>,
    bulk_connection: tokio::sync::Mutex<Option<Connected>>,
    calls: Semaphore,
    turns: Turns,
    owner: Mutex<Owner>,
    checksums: Mutex<Checksums>,
    /// The warnings from the last connection to the store.
    warnings: Mutex<Vec<SetupWarning>>,
    /// Set when the marker is missing. Whatever was written before may be missing too.
    pub was_wrong: AtomicBool,
    /// The bucket had no later metadata than this process. [`Bucket::check`] looks again only when this is
    /// cleared.
    is_current: AtomicBool,
    /// The last look has found later metadata in the bucket than [`Owner::last_backup`]. It changes only
    /// under the lock of `owner`.
    is_outdated: AtomicBool,
}

/// Which sockets a call uses. A socket keeps the buffer of its largest response, so the calls of [`bulk`]
/// have their own few sockets. Otherwise they would enlarge the buffers of all [`CALLS_MAX`] sockets in turn.
#[derive(Clone, Copy)]
enum Pool {
    Common,
    Bulk,
}

struct Connected {
    connection: Arc<Connection>,
    since: Instant,
}

/// What the cluster's metadata says about its bucket.
#[derive(Default)]
pub struct Owner {
    pub marker: Option<Marker>,
    /// All changes are refused.
    pub is_read_only: bool,
    /// No backup of the metadata may be later than this.
    pub last_backup: Version,
}

impl Store {
    pub fn new(config: StoreConfig) -> Self {
        Self {
            config,
            connection: None.into(),
            bulk_connection: None.into(),
            calls: Semaphore::new(CALLS_MAX),
            turns: Turns::default(),
            owner: Mutex::default(),
            checksums: Mutex::default(),
            warnings: Mutex::default(),
            was_wrong: false.into(),
            is_current: false.into(),
            is_outdated: false.into(),
        }
    }

    pub const fn config(&self) -> &StoreConfig {
        &self.config
    }

    pub fn set_owner(&self, owner: Owner) {
        let mut known = self.owner.lock();
        if known.last_backup != owner.last_backup {
            // The metadata may only have lagged behind etcd.
            self.is_outdated.store(false, Ordering::Relaxed);
        }
        *known = owner;
    }

    /// Fails if the bucket is known to have later metadata than this cluster, and so perhaps later records
    /// than its logs. It makes no call, and an outage of the store does not change its result.
    pub fn check_not_outdated(&self) -> TierResult {
        if self.is_outdated.load(Ordering::Relaxed) { Err(TierError::Outdated) } else { Ok(()) }
    }

    pub fn is_read_only(&self) -> bool {
        self.owner.lock().is_read_only
    }

    /// Makes the next [`Bucket::check`] look for a later backup of the metadata again.
    pub fn doubt_metadata(&self) {
        self.is_current.store(false, Ordering::Relaxed);
    }

    /// What does not work as the settings may suggest, as far as the calls so far have shown.
    pub fn warnings(&self) -> Vec<SetupWarning> {
        self.warnings.lock().clone()
    }

    pub async fn markers(&self) -> TierResult<Vec<Marker>> {
        Ok(self.list(MARKERS).await?.keys().filter_map(|name| Marker::parse(name)).collect())
    }

    /// The id of a cluster that has its marker or a backup in the bucket.
    pub async fn find_cluster(&self) -> TierResult<Option<String>> {
        if let Some(marker) = self.markers().await?.pop() {
            return Ok(Some(marker.cluster_id));
        }

        let backups = self.list(backup::FOLDER).await?;
        Ok(backups.keys().find_map(|name| backup::cluster_of(name)).map(str::to_owned))
    }

    /// The whole names of the folders directly below `prefix`.
    pub async fn folders(&self, prefix: &str) -> TierResult<Vec<String>> {
        let listed = self
            .call(prefix, |store, path| async move { store.objects.list_with_delimiter(Some(&path)).await });
        Ok(listed.await.map_err(no_bucket)?.common_prefixes.into_iter().map(String::from).collect())
    }

    /// The topics that have a folder in the bucket.
    pub async fn topics(&self) -> TierResult<Vec<TopicId>> {
        self.parsed_folders("topics").await
    }

    /// The generations of a topic's tier that have a folder in the bucket.
    pub async fn generations(&self, topic: TopicId) -> TierResult<Vec<u32>> {
        self.parsed_folders(&format!("topics/{topic}")).await
    }

    async fn parsed_folders<T: std::str::FromStr>(&self, prefix: &str) -> TierResult<Vec<T>> {
        let folders = self.folders(prefix).await?;
        Ok(folders.iter().filter_map(|folder| folder.rsplit('/').next()?.parse().ok()).collect())
    }

    /// Returns fewer bytes if the object ends before the range does.
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> TierResult<Bytes> {
        let read = self.call(name, |store, path| async move {
            match store.objects.get_range(&path, range.clone()).await {
                Err(_) if store.objects.head(&path).await?.size <= range.start => Ok(Bytes::new()),
                read => read,
            }
        });
        read.await
    }

    /// What the bucket does with objects by itself, such as with the new one `probe`. `None` unless the store
    /// is a relative of S3.
    pub async fn lifecycle(&self, probe: &str) -> TierResult<Option<Lifecycle>> {
        let read = self.call(probe, |store, path| async move {
            match &store.lifecycle {
                Some(reader) => reader.read(&path).await.map(Some),
                None => Ok(None),
            }
        });
        read.await
    }

    /// Outdated metadata would apply its retention to the bucket, and replace the later backups (rule R7).
    async fn check_current(&self, folder: &str) -> TierResult {
        if self.is_current.load(Ordering::Relaxed) || self.is_read_only() {
            return Ok(());
        }

        // ORDER: a backup is noted before it is written, so the listing comes first.
        let backups = backup::list(self, folder).await?;
        let owner = self.owner.lock();
        let is_outdated = backups.first().is_some_and(|newest| *newest > owner.last_backup.name(folder));
        self.is_outdated.store(is_outdated, Ordering::Relaxed);
        if is_outdated {
            return Err(TierError::Outdated);
        }

        self.is_current.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn check_writable(&self) -> TierResult {
        if self.is_read_only() { Err(TierError::ReadOnly) } else { Ok(()) }
    }

    pub(super) fn sends_checksums(&self) -> bool {
        matches!(*self.checksums.lock(), Checksums::Sent)
    }

    /// Stops sending checksums if they are the cause of `error`.
    pub(super) async fn note_failed_upload(&self, error: &TierError) {
        if let TierError::Store(cause) = error
            && refuses_checksums(cause)
        {
            let mut connection = self.connection.lock().await;
            *self.checksums.lock() = Checksums::Refused(cause.clone());
            *connection = None;
        }
    }

    /// See [`Connection::restrict_backups`].
    async fn restrict_if_backup(&self, name: &str) -> TierResult {
        let is_folder = self.config.url.as_ref().is_some_and(|url| url.starts_with("file:"));
        if !is_folder || !name.starts_with(backup::FOLDER) {
            return Ok(());
        }
        self.call(name, |store, _| async move {
            store.restrict_backups(name).await;
            Ok(())
        })
        .await
    }

    /// Makes one call about the object or folder `name`.
    pub(super) async fn call<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        name: &str,
        call: impl FnOnce(Arc<Connection>, Path) -> F,
    ) -> TierResult<T> {
        self.call_within(self.config.request_timeout, name, call).await
    }

    pub(super) async fn call_within<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        limit: Duration,
        name: &str,
        call: impl FnOnce(Arc<Connection>, Path) -> F,
    ) -> TierResult<T> {
        self.call_on(Pool::Common, limit, name, call).await
    }

    async fn call_on<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        pool: Pool,
        limit: Duration,
        name: &str,
        call: impl FnOnce(Arc<Connection>, Path) -> F,
    ) -> TierResult<T> {
        let called = timeout(limit, async {
            let _permit = self.calls.acquire().await;
            let connection = self.connection(pool).await?;
            match call(Arc::clone(&connection), path_of(name)).await {
                Ok(value) => Ok(value),
                Err(object_store::Error::NotFound { .. }) => Err(TierError::Missing(name.to_owned())),
                Err(error) => {
                    self.connected(pool)
                        .lock()
                        .await
                        .take_if(|connected| connected.since.elapsed() > CONNECT_AGAIN);
                    Err(TierError::Store(connection.describe(&error)))
                }
            }
        });

        events::REMOTE_REQUESTS.count();
        let outcome = match called.await {
            Ok(outcome) => outcome,
            Err(_) => Err(TierError::Store(format!("the object store did not respond within {limit:?}"))),
        };
        if outcome.is_err() {
            events::REMOTE_ERRORS.count();
        }
        outcome
    }

    async fn visit_objects(
        &self,
        pool: Pool,
        prefix: &str,
        mut visit: impl FnMut(String, u64) -> ControlFlow<()>,
    ) -> TierResult {
        let mut listing = None;
        loop {
            // Each page has its own deadline.
            let listing = &mut listing;
            let visit = &mut visit;
            let page = self.call_on(pool, self.config.request_timeout, prefix, |store, path| async move {
                let objects = listing.get_or_insert_with(|| store.objects.list(Some(&path)));
                for _ in 0..OBJECTS_MAX {
                    let Some(object) = objects.next().await.transpose()? else { return Ok(true) };
                    if visit(object.location.into(), object.size).is_break() {
                        return Ok(true);
                    }
                }
                Ok(false)
            });

            let is_last = page.await.map_err(no_bucket)?;
            if is_last {
                return Ok(());
            }
        }
    }

    const fn connected(&self, pool: Pool) -> &tokio::sync::Mutex<Option<Connected>> {
        match pool {
            Pool::Common => &self.connection,
            Pool::Bulk => &self.bulk_connection,
        }
    }

    async fn connection(&self, pool: Pool) -> TierResult<Arc<Connection>> {
        let mut known = self.connected(pool).lock().await;
        if let Some(connected) = &*known {
            return Ok(Arc::clone(&connected.connection));
        }

        let config = self.config.clone();
        let checksums = self.checksums.lock().clone();
        let connected = task::spawn_blocking(move || connect(&config, &checksums)).await;
        let connected = connected.map_err(|panic| TierError::Store(panic.to_string()))?;
        let connection = Arc::new(connected.map_err(|error| TierError::Store(error.to_string()))?);

        // Only uploads show whether the store takes checksums, and they use the common pool.
        if matches!(pool, Pool::Common) {
            self.warnings.lock().clone_from(&connection.warnings);
        }
        *known = Some(Connected { connection: Arc::clone(&connection), since: Instant::now() });
        Ok(connection)
    }
}

/// A name from a listing must not be escaped again.
fn path_of(name: &str) -> Path {
    Path::parse(name).unwrap_or_else(|_| name.into())
}

/// Only a read shows that an object is missing.
fn no_bucket(error: TierError) -> TierError {
    match error {
        TierError::Missing(_) => TierError::Store("404 Not Found: the bucket does not exist".to_owned()),
        other => other,
    }
}

impl Bucket for Store {
    async fn put(&self, name: &str, contents: Bytes) -> TierResult {
        // ORDER: `object_store` creates files that everybody may read, so their directory is closed first.
        self.restrict_if_backup(name).await?;
        loop {
            let had_checksums = self.sends_checksums();
            let mut upload = Upload::new(name.to_owned());
            upload.push(contents.clone());
            let Err(error) = upload.finish(self).await else { return self.restrict_if_backup(name).await };

            upload.abort(self).await;
            if self.sends_checksums() == had_checksums {
                return Err(error);
            }
        }
    }

    async fn get(&self, name: &str) -> TierResult<Bytes> {
        self.call(name, |store, path| async move { store.objects.get(&path).await?.bytes().await }).await
    }

    async fn size_of(&self, name: &str) -> TierResult<Option<u64>> {
        match self.call(name, |store, path| async move { store.objects.head(&path).await }).await {
            Ok(object) => Ok(Some(object.size)),
            Err(TierError::Missing(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn list(&self, prefix: &str) -> TierResult<Sizes> {
        let mut sizes = Sizes::new();
        let keep = |name, size| {
            sizes.insert(name, size);
            ControlFlow::Continue(())
        };
        self.visit_objects(Pool::Common, prefix, keep).await?;
        Ok(sizes)
    }

    async fn scan(&self, prefix: &str, visit: impl FnMut(String, u64) -> ControlFlow<()>) -> TierResult {
        self.scan_in_turn(prefix, visit).await
    }

    async fn is_empty(&self, prefix: &str) -> TierResult<bool> {
        self.is_empty_in_turn(prefix).await
    }

    async fn load<T>(&self, name: &str, parse: impl FnOnce(&[u8]) -> T) -> TierResult<T> {
        self.load_in_turn(name, parse).await
    }

    async fn save(&self, name: &str, encode: impl FnOnce() -> Vec<u8>) -> TierResult {
        self.save_in_turn(name, encode).await
    }

    fn can_save_at_once(&self) -> bool {
        self.has_turn_to_save()
    }

    async fn delete(&self, names: &mut Vec<String>) -> TierResult {
        self.check_writable()?;

        let mut outcome = Ok(());
        while outcome.is_ok() && !names.is_empty() {
            let some = names.split_off(names.len().saturating_sub(DELETIONS_MAX));
            let calls = some
                .iter()
                .map(|name| self.call(name, |store, path| async move { store.objects.delete(&path).await }));
            let results = join_all(calls).await;

            for (name, result) in some.into_iter().zip(results) {
                if let Err(TierError::Store(cause)) = result {
                    // It is tried last, so that a locked object does not keep the others.
                    names.insert(0, name);
                    outcome = Err(TierError::NotDeleted(cause));
                }
            }
        }
        outcome
    }

    async fn check(&self) -> TierResult {
        if self.config.url.is_none() {
            return Err(TierError::Store("this broker has no remote.storage.url".to_owned()));
        }

        let marker = self.owner.lock().marker.clone().ok_or(TierError::NotMarked)?;
        match self.get(&marker.name()).await {
            Ok(_) => {}
            Err(TierError::Missing(name)) => {
                self.was_wrong.store(true, Ordering::Relaxed);
                return Err(TierError::WrongBucket(name));
            }
            Err(error) => return Err(error),
        }

        self.check_current(&backup::metadata_folder(&marker.cluster_id)).await
    }
}
