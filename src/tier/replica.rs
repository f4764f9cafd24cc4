//! The remote tier of one replica. Only while it leads does it know the manifest.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use ketcd_base::types::{Moment, Offset, TopicId};
use ketcd_base::warn;
use parking_lot::Mutex;

use super::error::{TierError, TierResult};
use super::fence::remote_segment_before;
use super::leader::{Leadership, TierLeader};
use super::remote_segment::RemoteSegmentMeta;
use super::storage::RemoteStorage;
use super::store::{Bucket as _, prefix_of};

/// How long a replica waits for a producer snapshot. Replication comes first.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(10);
/// The pause after a failed download of a producer snapshot.
const PAUSE: Duration = Duration::from_millis(500);

pub struct Tier {
    storage: Arc<RemoteStorage>,
    generation: u32,
    prefix: String,
    leader: ArcSwapOption<TierLeader>,
    /// When the download of a producer snapshot has last failed.
    snapshot_failed_at: Mutex<Option<Moment>>,
}

impl Tier {
    pub fn new(storage: Arc<RemoteStorage>, topic: TopicId, generation: u32, partition: i32) -> Arc<Self> {
        let prefix = prefix_of(topic, generation, partition);
        Arc::new(Self {
            storage,
            generation,
            prefix,
            leader: ArcSwapOption::empty(),
            snapshot_failed_at: Mutex::default(),
        })
    }

    pub const fn generation(&self) -> u32 {
        self.generation
    }

    pub fn leader(&self) -> Option<Arc<TierLeader>> {
        self.leader.load_full()
    }

    /// Claims the manifest in the background.
    pub fn lead(&self, leadership: Leadership) -> Arc<TierLeader> {
        let leader = TierLeader::start(Arc::clone(&self.storage), self.prefix.clone(), leadership);
        self.leader.swap(Some(Arc::clone(&leader))).inspect(|earlier| earlier.resign());
        leader
    }

    pub fn resign(&self) {
        self.leader.swap(None).inspect(|leader| leader.resign());
    }

    /// The state of the producers for a log that begins at `at`, if a remote segment ends there. Without it,
    /// the replica would not recognise a repeated batch from before that offset.
    pub async fn producer_snapshot(self: &Arc<Self>, at: Offset) -> Option<Vec<u8>> {
        // The leader's start has moved during the last wait, and would move again.
        let failed_at = *self.snapshot_failed_at.lock();
        if failed_at.is_some_and(|at| self.storage.clock.moment() < at + SNAPSHOT_WITHIN) {
            return None;
        }
        let tier = Arc::clone(self);
        let download = async move { tier.download_snapshot_in_time(at).await };
        self.storage.run(download).await.unwrap_or_else(|cause| {
            warn!(folder = self.prefix, %at, %cause, "a log begins without the state of its producers");
            *self.snapshot_failed_at.lock() = Some(self.storage.clock.moment());
            None
        })
    }

    /// When many replicas begin at once, they take turns to load their manifests. A replica keeps waiting
    /// while the store serves the others.
    async fn download_snapshot_in_time(&self, at: Offset) -> TierResult<Option<Vec<u8>>> {
        let store = &self.storage.store;
        let mut download = pin!(self.download_snapshot_with_retries(at));
        loop {
            let loads_before = store.finished_loads();
            match tokio::time::timeout(SNAPSHOT_WITHIN, &mut download).await {
                Ok(found) => return found,
                Err(_) if store.finished_loads() > loads_before => {}
                Err(_) => return Err(TierError::Store("the object store does not respond".to_owned())),
            }
        }
    }

    /// A call that fails does not show that the bucket lacks the snapshot.
    async fn download_snapshot_with_retries(&self, at: Offset) -> TierResult<Option<Vec<u8>>> {
        let until = self.storage.clock.moment() + SNAPSHOT_WITHIN;
        loop {
            match self.download_snapshot(at).await {
                Err(TierError::Store(_)) if self.storage.clock.moment() + PAUSE < until => {
                    tokio::time::sleep(PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn download_snapshot(&self, at: Offset) -> TierResult<Option<Vec<u8>>> {
        let store = &self.storage.store;
        let Some(remote_segment) = remote_segment_before(store, &self.prefix, at).await? else {
            // A wrong bucket would lack everything.
            return store.check().await.map(|()| None);
        };
        Ok(RemoteSegmentMeta::download(store, &remote_segment.meta_name(&self.prefix))
            .await?
            .producer_snapshot())
    }
}

impl Drop for Tier {
    fn drop(&mut self) {
        self.resign();
    }
}
