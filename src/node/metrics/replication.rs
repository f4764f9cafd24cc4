//! Metrics of partitions in a cluster: those that this broker leads, and all of them from the controller's
//! image.

use ketcd_base::telemetry::metrics::{Scrape, report};
use ketcd_broker::Broker;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry, TopicImage};
use ketcd_replication::{election, members, reassignment};

/// Numbers of partitions by state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct PartitionCounts {
    /// Led by this broker.
    leaders: u64,
    /// Led by this broker with a replica out of sync, not counting replicas that are being added.
    under_replicated: u64,
    /// Led by this broker with fewer in-sync replicas than `min.insync.replicas`.
    under_min_isr: u64,
    /// Led by this broker with exactly `min.insync.replicas` in-sync replicas.
    at_min_isr: u64,
    /// Led by this broker and being reassigned.
    reassigning: u64,
    /// All in the cluster.
    all: u64,
    /// All in the cluster without a live leader.
    offline: u64,
    /// All in the cluster led by another than the preferred replica.
    not_preferred: u64,
}

impl PartitionCounts {
    fn of(image: &ClusterImage, me: ReplicaEntry, min_isr: impl Fn(&TopicImage) -> usize) -> Self {
        let mut numbers = Self::default();
        for topic in image.topics.values().filter(|topic| !topic.deleting) {
            let mut asked = None;
            for state in &topic.partitions {
                numbers.all += 1;
                let leader = election::leader_now(image, state);
                let preferred = leader == state.replicas.first().copied();
                numbers.offline += u64::from(leader.is_none());
                numbers.not_preferred += u64::from(leader.is_some() && !preferred);
                if leader == Some(me.id) {
                    numbers.add_led(image, state, *asked.get_or_insert_with(|| min_isr(topic)));
                }
            }
        }
        numbers
    }

    fn add_led(&mut self, image: &ClusterImage, state: &PartitionImage, min_insync_replicas: usize) {
        let in_sync = members::isr_size(image, &state.isr);
        let required = members::min_isr_of(min_insync_replicas, state);
        self.leaders += 1;
        let wanted = state.replicas.iter().filter(|id| !state.adding.contains(id)).count();
        self.under_replicated += u64::from(in_sync < wanted);
        self.under_min_isr += u64::from(in_sync < required);
        self.at_min_isr += u64::from(in_sync == required);
        self.reassigning += u64::from(reassignment::in_progress(state));
    }
}

/// Reports all metrics of replication.
pub fn write(scrape: &mut Scrape<'_>, broker: &Broker) {
    let image = broker.image();
    let numbers = PartitionCounts::of(&image, broker.cx.replica_entry(), |topic| {
        broker.cx.election_rules(&image, topic).min_insync_replicas
    });
    let of_cluster = u64::from(broker.cx.metadata.session().is_controller());
    let fenced = image.broker_meta.keys().filter(|id| !image.brokers.contains_key(*id)).count();

    report! { scrape =>
        /// Partitions that this broker leads (kafka.server:type=ReplicaManager,name=LeaderCount)
        gauge ketcd_replication_leaders = numbers.leaders;
        /// Partitions that this broker leads with a replica out of sync
        /// (kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions)
        gauge ketcd_replication_under_replicated_partitions = numbers.under_replicated;
        /// Partitions that this broker leads with fewer in-sync replicas than min.insync.replicas: acks=all
        /// waits (kafka.server:type=ReplicaManager,name=UnderMinIsrPartitionCount)
        gauge ketcd_replication_under_min_isr_partitions = numbers.under_min_isr;
        /// Partitions that this broker leads with exactly min.insync.replicas in-sync replicas
        /// (kafka.server:type=ReplicaManager,name=AtMinIsrPartitionCount)
        gauge ketcd_replication_at_min_isr_partitions = numbers.at_min_isr;
        /// Partitions that this broker leads and that are being reassigned
        /// (kafka.server:type=ReplicaManager,name=ReassigningPartitions)
        gauge ketcd_replication_reassigning_partitions = numbers.reassigning;
        /// Partitions of the cluster; 0 unless this broker is the controller
        /// (kafka.controller:type=KafkaController,name=GlobalPartitionCount)
        gauge ketcd_controller_partitions = numbers.all * of_cluster;
        /// Partitions of the cluster without a leader; 0 unless this broker is the controller
        /// (kafka.controller:type=KafkaController,name=OfflinePartitionsCount)
        gauge ketcd_controller_offline_partitions = numbers.offline * of_cluster;
        /// Partitions of the cluster whose leader is not their preferred replica; 0 unless this broker is the
        /// controller (kafka.controller:type=KafkaController,name=PreferredReplicaImbalanceCount)
        gauge ketcd_controller_preferred_replica_imbalance = numbers.not_preferred * of_cluster;
        /// Brokers that are registered (kafka.controller:type=KafkaController,name=ActiveBrokerCount)
        gauge ketcd_controller_live_brokers = image.brokers.len();
        /// Brokers of the cluster that are offline or fenced
        /// (kafka.controller:type=KafkaController,name=FencedBrokerCount)
        gauge ketcd_controller_fenced_brokers = fenced;
        /// Other brokers that this broker's failure detector watches over an open connection
        gauge ketcd_replication_watched_brokers = broker.elections.watched_brokers();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::{BrokerEpoch, BrokerId, PartitionEpoch, TopicId, TopicName};
    use ketcd_metadata::image::BrokerImage;
    use uuid::Uuid;

    use super::*;

    const fn entry(id: i32) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(10) }
    }

    fn partition(leader: i32, isr: &[i32], adding: &[i32]) -> Arc<PartitionImage> {
        Arc::new(PartitionImage {
            replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
            leader: Some(entry(leader)),
            isr: isr.iter().copied().map(entry).collect(),
            adding: adding.iter().copied().map(BrokerId).collect(),
            partition_epoch: PartitionEpoch(5),
            ..PartitionImage::assigned(Vec::new())
        })
    }

    #[test]
    fn leader_counts_its_partitions_and_controller_counts_all() {
        let mut image = ClusterImage::default();
        for id in [1, 2] {
            let broker = BrokerImage::of(BrokerId(id), BrokerEpoch(10));
            image.brokers.insert(BrokerId(id), Arc::new(broker));
        }
        let id = TopicId::new(Uuid::from_u128(1)).unwrap();
        let partitions = vec![
            partition(1, &[1, 2, 3], &[]),
            partition(1, &[1, 2], &[]),
            partition(1, &[1], &[]),
            partition(1, &[1, 2], &[3]),
            partition(2, &[2], &[]),
            partition(3, &[3], &[]),
        ];
        let name = TopicName::new("t").unwrap();
        let topic = TopicImage { id, name, mod_revision: 5, deleting: false, partitions };
        image.topics.insert(id, Arc::new(topic));
        let expected = PartitionCounts {
            leaders: 4,
            under_replicated: 2,
            under_min_isr: 1,
            at_min_isr: 2,
            reassigning: 1,
            all: 6,
            offline: 1,
            not_preferred: 1,
        };
        assert_eq!(PartitionCounts::of(&image, entry(1), |_| 2), expected);
    }
}
