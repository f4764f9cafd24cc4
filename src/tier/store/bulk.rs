//! The calls whose size grows with the remote segments of a partition: listings of their objects, and
//! downloads and uploads of long manifests. After a start or a failover, all partitions make these calls at
//! once, so they take turns. The limits below keep their memory within 12 MiB together.
//!
//! Each kind of call has its own turns, and reads of records need none. The wait for a turn does not count
//! towards the deadline of a call.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use object_store::{GetResult, ObjectStore as _, ObjectStoreExt as _};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::{Bucket as _, Pool, Store, no_bucket};
use crate::error::TierResult;

/// The most concurrent long listings. Each holds one page, which takes about 1 MiB while it is parsed.
pub(crate) const SCANS_MAX: usize = 3;
/// The most concurrent downloads of manifests. The connection of each has a buffer of up to 400 KiB.
const LOADS_MAX: usize = 8;
/// The most bytes of downloaded manifests that are not parsed yet. A larger manifest is downloaded alone.
const LOADED_BYTES_MAX: u32 = 2 << 20;
/// The most concurrent uploads of long manifests. Most of them can be left to a later commit.
const SAVES_MAX: usize = 1;
/// A download that has no response after this time passes its turn on, so that partitions whose calls hang
/// do not keep the others from loading their manifests.
const RESPONSE_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Turns {
    scans: Semaphore,
    loads: Semaphore,
    loaded_bytes: Semaphore,
    saves: Semaphore,
    finished_loads: AtomicU64,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            scans: Semaphore::new(SCANS_MAX),
            loads: Semaphore::new(LOADS_MAX),
            loaded_bytes: Semaphore::new(LOADED_BYTES_MAX as usize),
            saves: Semaphore::new(SAVES_MAX),
            finished_loads: AtomicU64::new(0),
        }
    }
}

impl Store {
    /// Counts the downloads of long manifests. While it grows, a caller that waits for its turn gets closer.
    pub(crate) fn finished_loads(&self) -> u64 {
        self.turns.finished_loads.load(Ordering::Relaxed)
    }

    pub(super) async fn scan_in_turn(
        &self,
        prefix: &str,
        visit: impl FnMut(String, u64) -> ControlFlow<()>,
    ) -> TierResult {
        let _turn = self.turns.scans.acquire().await;
        self.visit_objects(Pool::Bulk, prefix, visit).await
    }

    /// A claim waits for this call, so it takes its turn among the downloads and not behind long listings.
    pub(super) async fn is_empty_in_turn(&self, prefix: &str) -> TierResult<bool> {
        let mut turn = self.turns.loads.acquire().await.ok();
        let first = self.call_on(Pool::Bulk, self.config.request_timeout, prefix, |store, path| async move {
            store.objects.list(Some(&path)).next().await.transpose()
        });
        Ok(pass_turn_if_late(&mut turn, first).await.map_err(no_bucket)?.is_none())
    }

    pub(super) async fn load_in_turn<T>(&self, name: &str, parse: impl FnOnce(&[u8]) -> T) -> TierResult<T> {
        let mut turn = self.turns.loads.acquire().await.ok();
        let turn = &mut turn;
        let load = self.call_on(Pool::Bulk, self.config.request_timeout, name, |store, path| async move {
            let response = pass_turn_if_late(turn, store.objects.get(&path)).await?;
            let bytes = u32::try_from(response.meta.size).unwrap_or(u32::MAX).min(LOADED_BYTES_MAX);
            let _memory = self.turns.loaded_bytes.acquire_many(bytes).await;
            Ok(parse(&read_body(response, bytes as usize).await?))
        });

        let parsed = load.await?;
        self.turns.finished_loads.fetch_add(1, Ordering::Relaxed);
        Ok(parsed)
    }

    pub(super) fn has_turn_to_save(&self) -> bool {
        self.turns.saves.available_permits() > 0
    }

    pub(super) async fn save_in_turn(&self, name: &str, encode: impl FnOnce() -> Vec<u8>) -> TierResult {
        let _turn = self.turns.saves.acquire().await;
        self.put(name, encode().into()).await
    }
}

/// Waits for a `response`, and gives up the `turn` after [`RESPONSE_WITHIN`].
async fn pass_turn_if_late<T>(
    turn: &mut Option<SemaphorePermit<'_>>,
    response: impl Future<Output = T>,
) -> T {
    let mut response = pin!(response);
    if let Ok(response) = timeout(RESPONSE_WITHIN, &mut response).await {
        return response;
    }

    *turn = None;
    response.await
}

/// Unlike [`GetResult::bytes`], this reads a file of a folder in pieces too, and keeps none of the
/// connection's buffers.
async fn read_body(response: GetResult, expected_bytes: usize) -> object_store::Result<Vec<u8>> {
    let mut body = Vec::with_capacity(expected_bytes);
    let mut pieces = response.into_stream();
    while let Some(piece) = pieces.next().await {
        body.extend_from_slice(&piece?);
    }
    Ok(body)
}
