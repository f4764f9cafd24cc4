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
/// A download that waits this long for its response, or for the end of the body, passes its turn and its
/// memory on. Otherwise partitions whose calls hang would keep the others from loading their manifests.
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

impl Turns {
    /// Waits for the memory that the body of a `response` needs, and then downloads and parses the body.
    async fn parse_body<T>(
        &self,
        turn: Option<SemaphorePermit<'_>>,
        response: GetResult,
        parse: impl FnOnce(&[u8]) -> T,
    ) -> object_store::Result<T> {
        let bytes = u32::try_from(response.meta.size).unwrap_or(u32::MAX).min(LOADED_BYTES_MAX);
        let memory = self.loaded_bytes.acquire_many(bytes).await;

        let mut turn_with_memory = Some((turn, memory));
        let body = pass_turn_if_late(&mut turn_with_memory, read_body(response, bytes as usize)).await?;
        Ok(parse(&body))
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
            self.turns.parse_body(turn.take(), response, parse).await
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
async fn pass_turn_if_late<T>(turn: &mut Option<impl Sized>, response: impl Future<Output = T>) -> T {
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

#[cfg(test)]
mod tests {
    use object_store::GetResultPayload;
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn download_that_stalls_in_its_body_passes_its_memory_on() {
        let objects = InMemory::new();
        let path = "base".into();
        objects.put(&path, vec![0; LOADED_BYTES_MAX as usize].into()).await.unwrap();
        let mut stalled = objects.get(&path).await.unwrap();
        stalled.payload = GetResultPayload::Stream(futures_util::stream::pending().boxed());
        let healthy = objects.get(&path).await.unwrap();

        let turns = Turns::default();
        tokio::select! {
            biased;
            _ = turns.parse_body(None, stalled, <[u8]>::len) => panic!("the stalled download has ended"),
            bytes = timeout(30 * RESPONSE_WITHIN, turns.parse_body(None, healthy, <[u8]>::len)) => {
                assert_eq!(bytes.unwrap().unwrap(), LOADED_BYTES_MAX as usize);
            }
        }
    }
}
