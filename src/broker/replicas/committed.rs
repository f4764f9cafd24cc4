//! The offsets that groups have committed show how far the log of an only replica reached before it lost records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, WeakShared, join_all};
use ketcd_base::types::{BrokerId, Offset};
use ketcd_base::warn;
use ketcd_client::{BrokerConn, ClientError};
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::group::command::{GroupKind, Name};
use ketcd_coordinator::runtime::AnyCoordinator as _;
use ketcd_metadata::image::ClusterImage;
use ketcd_replication::{Partition, election};

use super::Replicas;
use super::offline::RETRY_AFTER;
use crate::admin::topics::is_internal;
use crate::context::BrokerContext;
use crate::peers::BrokerRequest;

/// How long to wait until all groups have coordinators. After a power failure, the brokers start one after the other.
const COORDINATORS_TIMEOUT: Duration = Duration::from_secs(60);
/// A new leader has seen its election within this time.
const ROLES_BEGIN_WITHIN: Duration = Duration::from_secs(1);
/// No log has this many records, but a client may commit any offset. Each 2^31 skipped ones take a batch.
const PLAUSIBLE_OFFSET_MAX: i64 = 1 << 48;
/// How long to wait at least for each later step.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(10);

/// A collection that is under way. A disk loses the records of all its logs at once, and they share it.
pub(super) type Collection = WeakShared<BoxFuture<'static, Arc<Committed>>>;

/// What the group coordinators know.
#[derive(Default)]
pub(super) struct Committed {
    largest: BTreeMap<(String, i32), i64>,
    share_groups: Vec<Name>,
}

impl Committed {
    fn add(&mut self, partition: (String, i32), offset: i64) {
        if offset > PLAUSIBLE_OFFSET_MAX {
            return;
        }
        let largest = self.largest.entry(partition).or_default();
        *largest = offset.max(*largest);
    }
}

impl Replicas {
    /// Notes the only replicas of this broker if its disks may have lost data, as volumes that were restored from a snapshot have. After a
    /// mere kill, logs are not compared with committed offsets: it loses nothing, and clients may commit any offset.
    pub(super) fn note_logs_that_may_be_short(&self, image: &ClusterImage) {
        let me = self.cx.replica_entry();
        let has_reported_loss = image.intact.get(&me.id).is_some_and(|since| *since >= me.epoch);
        if !has_reported_loss && !self.cx.log_dirs.data_may_be_lost() {
            return;
        }

        for (topic, index, state) in image.partitions() {
            let was_only_replica =
                state.replicas.as_slice() == [me.id] && topic.mod_revision < me.epoch.get();
            if was_only_replica && !is_internal(topic.name.as_str()) && !image.is_from_backup(topic, state) {
                self.losses.note_may_be_short((topic.id, index));
            }
        }
    }

    /// Makes an only replica that may have lost data skip to the largest committed offset before it leads (rule S9).
    pub(crate) fn compare_with_committed(self: &Arc<Self>, partition: &Arc<Partition>) {
        // The partition owns the future.
        let replicas = Arc::downgrade(self);
        let replica = Arc::downgrade(partition);
        partition.set_least_end(Box::pin(async move {
            let Some((replicas, replica)) = replicas.upgrade().zip(replica.upgrade()) else {
                return Offset::ZERO;
            };
            replicas.largest_committed(&replica).await
        }));
    }

    /// The largest offset that a group has committed for a partition, or that a share group has reached.
    pub(super) async fn largest_committed(self: &Arc<Self>, replica: &Partition) -> Offset {
        let partition = replica.name();
        if partition.topic.as_str() == OFFSETS_TOPIC {
            return Offset::ZERO;
        }

        let committed = self.join_collection().await;
        let key = (partition.topic.to_string(), partition.partition);
        let mut largest = committed.largest.get(&key).copied().unwrap_or_default();
        let reached = committed.share_groups.iter().map(|group| {
            tokio::time::timeout(GROUPS_TIMEOUT, self.share_groups.share_progress_end(group, replica))
        });
        for end in join_all(reached.collect::<Vec<_>>()).await {
            match end {
                Ok(Some(end)) => largest = largest.max(end),
                _ => {
                    warn!(%partition, "the progress of a share group is unknown: new records may get offsets that were already consumed")
                }
            }
        }
        Offset::new(largest).unwrap_or_default()
    }

    fn join_collection(self: &Arc<Self>) -> impl Future<Output = Arc<Committed>> + use<> {
        let mut under_way = self.collection.lock();
        let joined = under_way.as_ref().and_then(WeakShared::upgrade);
        let collection = joined.unwrap_or_else(|| collect(Arc::clone(self)).boxed().shared());
        *under_way = collection.downgrade();
        collection
    }
}

async fn collect(replicas: Arc<Replicas>) -> Arc<Committed> {
    let replicas = &*replicas;
    let Replicas { cx, peers, coordinators, .. } = replicas;
    let deadline = tokio::time::Instant::now() + COORDINATORS_TIMEOUT;
    let mut is_complete = tokio::time::timeout_at(deadline, until_groups_are_led(cx)).await.is_ok();
    let deadline = deadline.max(tokio::time::Instant::now() + GROUPS_TIMEOUT);

    // Wait for the roles of the current image, so that the partitions of the offsets topic are known.
    let _ = cx.wait_until_applied(cx.image().revision, GROUPS_TIMEOUT).await;
    let coordinator = &coordinators.group;
    let loaded = async {
        while coordinator.shard_counts().0 != coordinator.shard_counts().1 {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    };
    is_complete &= tokio::time::timeout_at(deadline, loaded).await.is_ok();
    let deadline = deadline.max(tokio::time::Instant::now() + GROUPS_TIMEOUT);

    let mut committed = Committed::default();
    let image = cx.image();
    coordinator.inspect(|shard| {
        for (_, topic, index, offset) in shard.offsets().iter(&image) {
            committed.add((topic.to_string(), index), offset);
        }
        committed
            .share_groups
            .extend(shard.listed().filter(|it| it.kind == GroupKind::Share).map(|it| it.group));
    });

    let responses = join_all(peers.others().into_iter().map(|id| async move {
        tokio::time::timeout_at(deadline, read_committed(replicas, id)).await.ok().flatten()
    }));
    for response in responses.await {
        is_complete &= response.is_some();
        let Committed { largest, share_groups } = response.unwrap_or_default();
        largest.into_iter().for_each(|(partition, offset)| committed.add(partition, offset));
        committed.share_groups.extend(share_groups);
    }

    if !is_complete {
        warn!(
            "committed offsets of some groups are unknown: new records may get offsets that were already consumed"
        );
    }
    Arc::new(committed)
}

/// The leader of each partition of the offsets topic.
fn coordinators_in(image: &ClusterImage) -> Vec<Option<BrokerId>> {
    let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
    partitions.map(|state| election::leader_now(image, state)).collect()
}

async fn until_groups_are_led(cx: &BrokerContext) {
    // The sender lives as long as the broker.
    let _ = cx.metadata.images().wait_for(|image| !coordinators_in(image).contains(&None)).await;

    // Until then, another broker responds that it has no groups.
    if coordinators_in(&cx.image()).iter().any(|leader| *leader != Some(cx.id())) {
        tokio::time::sleep(ROLES_BEGIN_WITHIN).await;
    }
}

/// Asks again for as long as the broker is a coordinator: it registers before it listens.
async fn read_committed(replicas: &Replicas, broker: BrokerId) -> Option<Committed> {
    loop {
        let response = replicas.peers.ask_broker(broker, &ReadCommitted).await;
        if response.is_ok() || !coordinators_in(&replicas.cx.image()).contains(&Some(broker)) {
            return response.ok();
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Asks a coordinator until it has loaded its groups.
struct ReadCommitted;

impl BrokerRequest for ReadCommitted {
    type Response = Committed;

    async fn send(&self, coordinator: &mut BrokerConn) -> Result<Committed, ClientError> {
        loop {
            if let Some(largest) = coordinator.largest_committed().await? {
                return Ok(Committed { largest, share_groups: coordinator.share_groups().await? });
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}
