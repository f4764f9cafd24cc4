//! The calls to the store. Each has a deadline.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt as _, PutPayload};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::backup::{self, Version};
use super::connect::{Connection, connect};
use super::error::{TierError, TierResult};
use crate::config::StoreConfig;
use crate::telemetry::events;
use crate::types::{TopicId, random, task};

const MARKERS: &str = "store";
/// The most concurrent calls. Each needs a socket.
const CALLS_MAX: usize = 96;
/// The most concurrent parts of one upload.
const PARTS_MAX: usize = 2;
/// The most objects in one call, as in S3.
const OBJECTS_MAX: usize = 1_000;
/// After a failure, a client of this age is replaced, because its credentials may have changed.
const CONNECT_AGAIN: Duration = Duration::from_secs(5);

type Parts<'a> = stream::BoxStream<'a, TierResult<PutPayload>>;

/// The folder of one generation of a topic's tier.
pub fn prefix_of_generation(topic: TopicId, generation: u32) -> String {
    format!("topics/{topic}/{generation}")
}

/// The folder of a partition.
pub fn prefix_of(topic: TopicId, generation: u32, partition: i32) -> String {
    format!("{}/{partition}", prefix_of_generation(topic, generation))
}

/// The empty object that ties a bucket to a cluster. Without it, a wrong bucket would look like an empty one (rule R7).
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
        (!cluster_id.is_empty()).then(|| Self { cluster_id: cluster_id.into(), store_id: store_id.into() })
    }
}

/// What the fence needs of a store. The simulation has another implementation.
#[allow(async_fn_in_trait, reason = "callers know the type, and so whether its futures are Send")]
pub trait Bucket {
    async fn put(&self, name: &str, contents: Bytes) -> TierResult;

    async fn get(&self, name: &str) -> TierResult<Bytes>;

    /// The sorted names of all objects below a folder. It shows every write that has succeeded before.
    async fn list(&self, prefix: &str) -> TierResult<Vec<String>>;

    /// An object that does not exist is no error.
    async fn delete(&self, names: Vec<String>) -> TierResult;

    /// Fails unless this is the cluster's bucket, and the cluster's metadata is not older than its backup there.
    async fn check(&self) -> TierResult;
}

/// The configured store. It connects at its first call, so a broker starts without it.
pub struct Store {
    config: StoreConfig,
    connection: tokio::sync::Mutex<Option<(Arc<Connection>, Instant)>>,
    calls: Semaphore,
    owner: Mutex<Owner>,
    /// Set when the marker is missing. Whatever was written before may be missing too.
    pub was_wrong: AtomicBool,
    /// The bucket had no later metadata than this process. [`Bucket::check`] looks again only when this is cleared.
    pub is_current: AtomicBool,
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
        let (connection, owner, was_wrong, is_current) = Default::default();
        Self { config, connection, calls: Semaphore::new(CALLS_MAX), owner, was_wrong, is_current }
    }

    pub const fn config(&self) -> &StoreConfig {
        &self.config
    }

    pub fn set_owner(&self, owner: Owner) {
        *self.owner.lock() = owner;
    }

    pub fn is_read_only(&self) -> bool {
        self.owner.lock().is_read_only
    }

    pub async fn markers(&self) -> TierResult<Vec<Marker>> {
        let names = self.list(MARKERS).await.map_err(|error| match error {
            TierError::Missing(_) => TierError::Store("404 Not Found: the bucket does not exist".to_owned()),
            other => other,
        })?;
        Ok(names.iter().filter_map(|name| Marker::parse(name)).collect())
    }

    /// The whole names of the folders directly below `prefix`.
    pub async fn folders(&self, prefix: &str) -> TierResult<Vec<String>> {
        let listed =
            self.call(prefix, |store, path| async move { store.list_with_delimiter(Some(&path)).await });
        Ok(listed.await?.common_prefixes.into_iter().map(String::from).collect())
    }

    /// Returns fewer bytes if the object ends before the range does.
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> TierResult<Bytes> {
        let read = self.call(name, |store, path| async move {
            match store.get_range(&path, range.clone()).await {
                Err(_) if store.head(&path).await?.size <= range.start => Ok(Bytes::new()),
                read => read,
            }
        });
        read.await
    }

    /// Writes an object. All of its `parts` but the last have the same size, as some stores require.
    pub async fn put_parts(&self, name: &str, parts: Parts<'_>) -> TierResult {
        self.check_writable()?;
        let mut parts = std::pin::pin!(parts.peekable());
        let first = parts.try_next().await?.unwrap_or_default();
        if parts.as_mut().peek().await.is_none() {
            let put = self.call(name, |store, path| async move { store.put(&path, first).await });
            return put.await.map(drop);
        }
        let mut upload =
            self.call(name, |store, path| async move { store.put_multipart(&path).await }).await?;
        let sent = self.send(name, &mut *upload, stream::iter([Ok(first)]).chain(parts).boxed()).await;
        if sent.is_err() {
            // If this fails too, a lifecycle rule of the bucket removes the parts.
            let _ = self.call(name, |_, _| upload.abort()).await;
        }
        sent
    }

    async fn send(&self, name: &str, upload: &mut dyn MultipartUpload, mut parts: Parts<'_>) -> TierResult {
        let mut sending = stream::FuturesUnordered::new();
        let mut has_more = true;
        loop {
            tokio::select! {
                part = parts.next(), if has_more && sending.len() < PARTS_MAX => match part {
                    Some(part) => {
                        let sent = upload.put_part(part?);
                        sending.push(self.call(name, |_, _| sent));
                    }
                    None => has_more = false,
                },
                Some(sent) = sending.next() => sent?,
                else => return self.call(name, |_, _| upload.complete()).await.map(drop),
            }
        }
    }

    /// Outdated metadata would apply its retention to the bucket, and replace the later backups (rule R7).
    async fn check_current(&self, folder: &str) -> TierResult {
        if !self.is_current.load(Ordering::Relaxed) && !self.is_read_only() {
            // ORDER: a backup is noted before it is written, so the listing comes first.
            if backup::list(self, folder).await?.first() > Some(&self.owner.lock().last_backup.name(folder)) {
                return Err(TierError::Outdated);
            }
            self.is_current.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn check_writable(&self) -> TierResult {
        if self.is_read_only() { Err(TierError::ReadOnly) } else { Ok(()) }
    }

    /// Makes one call about the object or folder `name`.
    async fn call<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        name: &str,
        call: impl FnOnce(Arc<dyn ObjectStore>, Path) -> F,
    ) -> TierResult<T> {
        let limit = self.config.request_timeout;
        let called = timeout(limit, async {
            let _permit = self.calls.acquire().await;
            let connection = self.connection().await?;
            match call(Arc::clone(&connection.objects), path_of(name)).await {
                Ok(value) => Ok(value),
                Err(object_store::Error::NotFound { .. }) => Err(TierError::Missing(name.to_owned())),
                Err(error) => {
                    self.connection.lock().await.take_if(|(_, since)| since.elapsed() > CONNECT_AGAIN);
                    Err(TierError::Store(connection.describe(&error)))
                }
            }
        });
        events::REMOTE_REQUESTS.count();
        let timed_out = |_| Err(TierError::Store(format!("the store did not respond within {limit:?}")));
        called.await.unwrap_or_else(timed_out).inspect_err(|_| events::REMOTE_ERRORS.count())
    }

    async fn connection(&self) -> TierResult<Arc<Connection>> {
        let mut known = self.connection.lock().await;
        if let Some((connection, _)) = &*known {
            return Ok(Arc::clone(connection));
        }
        let config = self.config.clone();
        let connected = task::spawn_blocking(move || connect(&config)).await;
        let connection =
            connected.unwrap_or_else(|panic| Err(panic.to_string())).map_err(TierError::Store)?;
        Ok(Arc::clone(&known.insert((Arc::new(connection), Instant::now())).0))
    }
}

/// A name from a listing must not be escaped again.
fn path_of(name: &str) -> Path {
    Path::parse(name).unwrap_or_else(|_| name.into())
}

impl Bucket for Store {
    async fn put(&self, name: &str, contents: Bytes) -> TierResult {
        self.put_parts(name, stream::iter([Ok(contents.into())]).boxed()).await
    }

    async fn get(&self, name: &str) -> TierResult<Bytes> {
        self.call(name, |store, path| async move { store.get(&path).await?.bytes().await }).await
    }

    async fn list(&self, prefix: &str) -> TierResult<Vec<String>> {
        let (mut names, mut listing) = (Vec::new(), None);
        loop {
            // Each page has its own deadline.
            let listing = &mut listing;
            let page = self.call(prefix, |store, path| async move {
                let objects = listing.get_or_insert_with(|| store.list(Some(&path)));
                let mut page = Vec::new();
                while page.len() < OBJECTS_MAX
                    && let Some(object) = objects.next().await
                {
                    page.push(String::from(object?.location));
                }
                Ok(page)
            });
            let page = page.await?;
            let is_last = page.len() < OBJECTS_MAX;
            names.extend(page);
            if is_last {
                names.sort_unstable();
                return Ok(names);
            }
        }
    }

    async fn delete(&self, names: Vec<String>) -> TierResult {
        self.check_writable()?;
        // Some stores delete one object at a time.
        for some in names.chunks(OBJECTS_MAX / 10) {
            let paths: Vec<_> = some.iter().map(|name| Ok(path_of(name))).collect();
            let deleted = self.call("", |store, _| async move {
                let mut results = store.delete_stream(stream::iter(paths).boxed());
                while let Some(result) = results.next().await {
                    if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                        result?;
                    }
                }
                Ok(())
            });
            deleted.await?;
        }
        Ok(())
    }

    async fn check(&self) -> TierResult {
        let no_url = || TierError::Store("this broker has no remote.storage.url".to_owned());
        self.config.url.as_ref().ok_or_else(no_url)?;
        let marker = self.owner.lock().marker.clone().ok_or(TierError::NotMarked)?;
        let found = self.get(&marker.name()).await;
        if let Err(TierError::Missing(name)) = found {
            self.was_wrong.store(true, Ordering::Relaxed);
            return Err(TierError::WrongBucket(name));
        }
        found?;
        self.check_current(&backup::metadata_folder(&marker.cluster_id)).await
    }
}
