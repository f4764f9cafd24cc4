//! Finds out how far the log of a partition's only replica reached before it lost records (rule S9).
//!
//! No other replica can tell, but the offsets that groups have committed give a lower bound. For example, a
//! volume is restored from a snapshot in which the log ends at offset 10, and a group has committed
//! offset 30. If new records got the offsets from 10 to 30, that group would never read them. So the replica
//! asks all group coordinators before it leads, and continues at offset 30.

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
use ketcd_replication::{Partition, election, lifecycle};

use super::Replicas;
use super::offline::RETRY_AFTER;
use crate::admin::topics::is_internal;
use crate::context::BrokerContext;
use crate::peers::BrokerRequest;

/// How long to wait until all groups have coordinators. After a power failure, the brokers start one after
/// the other.
const COORDINATORS_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that another broker is given to notice that it was elected as a group coordinator.
const ROLES_BEGIN_WITHIN: Duration = Duration::from_secs(1);
/// Committed offsets above this limit are ignored. No log has this many records, but a client may commit any
/// offset, and the log needs an empty batch for each 2^31 offsets that it skips.
const PLAUSIBLE_OFFSET_MAX: i64 = 1 << 48;
/// The least time that each step gets after the wait for the coordinators, even if that wait has timed out.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(10);

/// A running query of all group coordinators for their committed offsets. A disk loses the records of all its
/// logs at once, so those logs share one query.
pub(super) type Collection = WeakShared<BoxFuture<'static, Arc<Committed>>>;

/// What the group coordinators know about how far the partitions were consumed.
#[derive(Default)]
pub(super) struct Committed {
    /// The largest offset that any group has committed, by topic name and partition index.
    largest: BTreeMap<(String, i32), i64>,
    /// The names of all share groups. Their progress has to be requested separately for each partition.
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
    /// Notes the replicas whose logs must be compared with the committed offsets before they lead.
    pub(super) fn note_logs_that_may_be_short(&self, image: &ClusterImage) {
        let me = self.cx.replica_entry();
        let may_have_lost_data = self.cx.log_dirs.data_may_be_lost();
        for (topic, index, state) in image.partitions() {
            let is_internal = is_internal(topic.name.as_str());
            if lifecycle::may_be_short_at_start(image, topic, state, me, may_have_lost_data, is_internal) {
                self.losses.note_may_be_short((topic.id, index));
            }
        }
    }

    /// Makes a partition's only replica, which may have lost data, skip to the largest committed offset
    /// before it leads (rule S9).
    pub(super) fn compare_with_committed(self: &Arc<Self>, partition: &Arc<Partition>) {
        // The partition owns the future, so strong references would form a cycle.
        let replicas = Arc::downgrade(self);
        let replica = Arc::downgrade(partition);
        partition.set_least_end(Box::pin(async move {
            let Some((replicas, replica)) = replicas.upgrade().zip(replica.upgrade()) else {
                return Offset::ZERO;
            };
            replicas.largest_committed(&replica).await
        }));
    }

    /// Returns the largest offset that a consumer group has committed for a partition, or that a share group
    /// has reached. Groups that cannot be queried in time are left out with a warning. Returns 0 for the
    /// offsets topic, which the coordinators would need in order to answer.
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
                    warn!(
                        %partition,
                        "the progress of a share group is unknown: new records may get offsets that were \
                         already consumed"
                    )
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

/// Collects the committed offsets from the group coordinators on this broker and on all other brokers.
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
            "committed offsets of some groups are unknown: new records may get offsets that were already \
             consumed"
        );
    }
    Arc::new(committed)
}

/// Returns the group coordinators, which are the leaders of the partitions of the offsets topic. A partition
/// without a leader gives `None`.
fn coordinators_in(image: &ClusterImage) -> Vec<Option<BrokerId>> {
    let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
    partitions.map(|state| election::leader_now(image, state)).collect()
}

async fn until_groups_are_led(cx: &BrokerContext) {
    // The wait cannot fail, because the sender of the images lives as long as the broker.
    let _ = cx.metadata.images().wait_for(|image| !coordinators_in(image).contains(&None)).await;

    // Until its role has begun, a coordinator on another broker would respond that it has no groups.
    if coordinators_in(&cx.image()).iter().any(|leader| *leader != Some(cx.id())) {
        tokio::time::sleep(ROLES_BEGIN_WITHIN).await;
    }
}

/// Asks `broker` for the committed offsets of its groups. A failed request is repeated for as long as that
/// broker is a coordinator, because a starting broker registers before it listens.
async fn read_committed(replicas: &Replicas, broker: BrokerId) -> Option<Committed> {
    loop {
        let response = replicas.peers.ask_broker(broker, &ReadCommitted).await;
        if response.is_ok() || !coordinators_in(&replicas.cx.image()).contains(&Some(broker)) {
            return response.ok();
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// The request for a coordinator's committed offsets and share groups. It is repeated until the coordinator
/// has loaded its groups.
struct ReadCommitted;

impl BrokerRequest for ReadCommitted {
    type Response = Committed;

    async fn send(&self, coordinator: &mut BrokerConn) -> Result<Committed, ClientError> {
        loop {
            if let Some(largest) = coordinator.largest_committed().await?
                && let Some(share_groups) = coordinator.share_groups().await?
            {
                return Ok(Committed { largest, share_groups });
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}
