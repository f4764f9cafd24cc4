//! Connects tiered partitions to the bucket. Its threads and tasks start only if the broker has a store, or
//! holds a tiered topic.

mod bucket;
mod health;

use std::sync::{Arc, OnceLock};

use ketcd_base::types::memory::MemoryPool;
use ketcd_base::types::{TopicId, task};
use ketcd_client::reports::{RemoteExtent, TierReport};
use ketcd_metadata::image::{ClusterImage, TopicImage};
use ketcd_replication::Partition;
use ketcd_tier::backup::Origin;
use ketcd_tier::backup::{self, Version};
use ketcd_tier::log_backup::LogRestore;
use ketcd_tier::{Bucket as _, Marker, Owner, RemoteStorage, Tier, TierResult, prefix_of_generation};

use super::context::BrokerContext;
use super::context::partitions::Topic;

pub struct Tiering {
    cx: Arc<BrokerContext>,
    storage: OnceLock<Arc<RemoteStorage>>,
}

impl Tiering {
    pub fn new(cx: Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self { cx, storage: OnceLock::new() })
    }

    /// Starts tiered storage at the first call. Without `remote.storage.url` all calls to the store fail, and
    /// health says why.
    pub fn storage(&self) -> &Arc<RemoteStorage> {
        self.storage.get_or_init(|| {
            let cx = Arc::clone(&self.cx);
            let keys = cx.broker_config();
            let cache_bytes =
                keys.store.cache_bytes.unwrap_or(MemoryPool::RemoteCache.of(keys.memory_limit_bytes));
            let storage = RemoteStorage::start(keys.store.clone(), cache_bytes, cx.clock.clone());

            let shared = Arc::clone(&storage);
            task::spawn_on(&storage.runtime, async move {
                let failure = Default::default();
                let both = async {
                    tokio::join!(
                        bucket::run(&cx, &shared, &failure),
                        health::run(&cx, &shared.store, &failure)
                    )
                };
                cx.stopping.run_until_cancelled(both).await;
            });
            storage
        })
    }

    /// `None` where tiering is off.
    pub fn started(&self) -> Option<&Arc<RemoteStorage>> {
        self.storage.get()
    }

    /// Whether the bucket has a folder of `topic` in its present generation.
    pub(super) async fn has_folder(&self, image: &ClusterImage, topic: TopicId) -> TierResult<bool> {
        let Some(storage) = self.started() else { return Ok(false) };
        let shared = Arc::clone(storage);
        let prefix = prefix_of_generation(topic, image.tier_generation(topic));
        let look = async move {
            shared.store.check().await?;
            Ok(!shared.store.folders(&prefix).await?.is_empty())
        };
        storage.run(look).await
    }

    /// Gives the store what `image` says about it.
    pub(super) fn configure(&self, image: &ClusterImage) {
        if self.cx.broker_config().store.url.is_some() {
            let storage = self.storage();
            let at = image.last_backup();
            let last_backup = Version {
                restore_generation: at.generation,
                origin: Origin::Metadata { restored_revision: at.restored_revision, revision: at.revision },
                attempt: i64::MAX,
            };
            storage.store.set_owner(Owner {
                marker: marker(image),
                is_read_only: image.is_store_read_only(),
                last_backup,
            });
            storage.set_limits(&self.cx.config.remote_limits(&self.cx.dynamic(image)));
        }
    }

    /// Gives the held partitions of `topic` the tier that they have in `image`, or none.
    pub(super) fn attach(&self, image: &ClusterImage, topic: &TopicImage, held: &Topic) {
        let is_tiered = held.config().remote_storage_enable || image.is_tier_unknown(topic);
        let generation = is_tiered.then(|| image.tier_generation(topic.id));
        for partition in held.partitions().filter(|it| it.tier().map(|tier| tier.generation()) != generation)
        {
            let new = |generation| {
                Tier::new(Arc::clone(self.storage()), topic.id, generation, partition.name().partition)
            };
            partition.set_tier(generation.map(new));
        }
        self.attach_backups(image, topic, held);
    }

    /// Gives the partitions that may have a backup of their log the way to it.
    fn attach_backups(&self, image: &ClusterImage, topic: &TopicImage, held: &Topic) {
        let store = &self.cx.broker_config().store;
        let is_named =
            store.url.is_some() && store.backup_topics.iter().any(|name| name == topic.name.as_str());
        if image.store_id().is_none() || !(is_named || image.restored_logs().any(|(id, ..)| id == topic.id)) {
            return;
        }

        for partition in held.partitions() {
            let index = partition.name().partition;
            let end = image.restored_log_end(topic.id, index).unwrap_or_default();
            if partition.log_restore().is_none_or(|restore| restore.end != end) {
                let folder = backup::log_folder(&image.cluster_id, topic.id, index);
                partition.set_log_restore(LogRestore::new(Arc::clone(self.storage()), folder, end));
                partition.note_records_in_bucket(self.storage());
            }
        }
    }
}

fn marker(image: &ClusterImage) -> Option<Marker> {
    Some(Marker { cluster_id: image.cluster_id.to_string(), store_id: image.store_id()?.to_owned() })
}

/// The tiers of the partitions of `topic` that this broker leads.
pub fn reports(topic: &Topic) -> Vec<TierReport> {
    topic.partitions().filter_map(|partition| report(partition)).collect()
}

fn report(partition: &Partition) -> Option<TierReport> {
    let leader = partition.tier()?.leader()?;
    let status = leader.status();
    let start = partition.start_or_zero();
    Some(TierReport {
        partition: partition.name().partition,
        local_start: partition.log().log_start_offset(),
        local_size_bytes: partition.log().size_bytes(),
        remote: leader.manifest().map(|manifest| RemoteExtent {
            start,
            end: manifest.end.max(start),
            size_bytes: manifest.size_bytes(),
            remote_segments: manifest.remote_segments.len(),
        }),
        uncopied_bytes: status.uncopied_bytes,
        oldest_uncopied_ms: status.oldest_uncopied_ms,
        copy_lag_ms: leader.copy_lag().as_millis().try_into().unwrap_or(i64::MAX),
    })
}
