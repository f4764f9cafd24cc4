//! Asks brokers which of their replicas have damaged records, so that a preferred election can skip these
//! replicas (rule U4).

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
use crate::peers::{Peers, ReadReport};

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

/// The damaged replicas of a topic on all brokers.
pub(crate) async fn of_topic(peers: &Peers, topic: &TopicImage) -> Vec<DamagedReplica> {
    let brokers = topic.partitions.iter().flat_map(|state| &state.replicas).copied().collect();
    let mut damaged = on_brokers(peers, brokers).await;
    damaged.retain(|replica| replica.topic_id == topic.id);
    damaged
}

/// Selects from `partitions` each partition whose preferred replica has damaged records that the leader can
/// serve.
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

    let mut holes: BTreeMap<PartitionId, KnownHoles> = BTreeMap::new();
    for replica in on_brokers(peers, brokers).await {
        holes.entry((replica.topic_id, replica.partition)).or_default().insert(replica.broker, replica.holes);
    }

    let is_damaged = |id: &PartitionId| {
        let known = image.partition(id.0, id.1).zip(holes.get(id));
        known.is_some_and(|(state, holes)| reassignment::is_preferred_damaged(state, holes))
    };
    partitions.into_iter().filter(is_damaged).collect()
}

/// A broker that does not respond, or whose version lacks the report, counts as intact. If it is elected with
/// damage, it hands over again.
async fn on_brokers(peers: &Peers, brokers: BTreeSet<BrokerId>) -> Vec<DamagedReplica> {
    let reports = brokers.into_iter().map(|broker| async move {
        if broker == peers.cx.id() {
            return own(&peers.cx);
        }

        match peers.ask_broker(broker, &ReadReport { broker, name: DAMAGED.name }).await {
            Ok(json) => json.and_then(|json| DAMAGED.decode(&json).ok()).unwrap_or_default(),
            Err(error) => {
                debug!(%broker, ?error, "a broker does not report its damaged replicas");
                Vec::new()
            }
        }
    });
    join_all(reports).await.into_iter().flatten().collect()
}
