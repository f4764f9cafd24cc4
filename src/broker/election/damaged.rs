//! Asks brokers which of their replicas have damaged records, so that a preferred election or a drain can
//! skip these replicas (rule U4).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use ketcd_base::debug;
use ketcd_base::types::BrokerId;
use ketcd_client::reports::{DAMAGED, DamagedReplica};
use ketcd_controller::plan::is_imbalanced;
use ketcd_metadata::image::{ClusterImage, TopicImage};
use ketcd_replication::reassignment::{self, KnownHoles};

use crate::context::BrokerContext;
use crate::context::partitions::PartitionId;
use crate::peers::Peers;

/// The replicas of this broker that are known to have holes. This reads no file.
pub fn own(cx: &BrokerContext) -> Vec<DamagedReplica> {
    let logs = cx.log_dirs.damaged();
    let replicas = logs.iter().map(|log| DamagedReplica {
        broker: cx.id(),
        topic_id: log.topic_id(),
        partition: log.partition().partition,
        holes: log.holes().into_iter().map(|hole| hole.offsets).collect(),
    });
    replicas.collect()
}

/// The damaged replicas of a topic on all brokers that give their report.
pub(crate) async fn of_topic(peers: &Peers, topic: &TopicImage) -> Vec<DamagedReplica> {
    let brokers = topic.partitions.iter().flat_map(|state| &state.replicas).copied().collect();
    let damaged = on_brokers(peers, brokers).await.into_values().flatten();
    damaged.filter(|replica| replica.topic_id == topic.id).collect()
}

/// Selects from `partitions` each partition whose preferred replica has damaged records that the leader can
/// serve, or may have such records because its broker gives no report.
pub(crate) async fn with_damaged_preferred(
    peers: &Peers,
    image: &ClusterImage,
    partitions: Vec<PartitionId>,
) -> BTreeSet<PartitionId> {
    let states = partitions.iter().filter_map(|(topic, index)| image.partition(*topic, *index));
    let imbalanced = states.filter(|state| is_imbalanced(image, state));
    let brokers = imbalanced
        .flat_map(|state| [state.replicas.first().copied(), state.leader.map(|leader| leader.id)])
        .flatten()
        .collect();

    let reports = on_brokers(peers, brokers).await;
    let holes = by_partition(&reports);

    let is_damaged = |id: &PartitionId| {
        let Some(state) = image.partition(id.0, id.1) else { return false };
        let is_unknown = is_imbalanced(image, state)
            && state.replicas.first().is_some_and(|preferred| !reports.contains_key(preferred));
        is_unknown || holes.get(id).is_some_and(|holes| reassignment::is_preferred_damaged(state, holes))
    };
    partitions.into_iter().filter(is_damaged).collect()
}

/// The holes that these brokers report. A broker that gives no report counts as having none.
pub(super) async fn holes_on(
    peers: &Peers,
    brokers: BTreeSet<BrokerId>,
) -> BTreeMap<PartitionId, KnownHoles> {
    by_partition(&on_brokers(peers, brokers).await)
}

fn by_partition(reports: &BTreeMap<BrokerId, Vec<DamagedReplica>>) -> BTreeMap<PartitionId, KnownHoles> {
    let mut holes: BTreeMap<PartitionId, KnownHoles> = BTreeMap::new();
    for replica in reports.values().flatten() {
        let partition = (replica.topic_id, replica.partition);
        holes.entry(partition).or_default().insert(replica.broker, replica.holes.clone());
    }
    holes
}

/// The damaged replicas of each broker that gives its report.
async fn on_brokers(peers: &Peers, brokers: BTreeSet<BrokerId>) -> BTreeMap<BrokerId, Vec<DamagedReplica>> {
    let reports = brokers.into_iter().map(|broker| async move {
        if broker == peers.cx.id() {
            return Some((broker, own(&peers.cx)));
        }

        let report = peers.report_of(broker, &DAMAGED, &()).await;
        Some((broker, report.inspect_err(|error| debug!(%error, "damaged replicas are unknown")).ok()?))
    });
    join_all(reports).await.into_iter().flatten().collect()
}
