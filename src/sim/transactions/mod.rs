//! Simulated transactions: producers, the coordinators of transactions and groups, and partitions with
//! records.
//!
//! The decisions are made by the real code: the shards of both coordinators with the release of their
//! answers, the producers and transactions of a log, and the rule for refused markers. Replication, the
//! network, clients and the sender of markers are models. One thread, virtual time, everything derived from
//! one seed.
//!
//! - [`world`] holds the state, advances time and delivers messages; [`network`] delays, loses and repeats
//!   them;
//! - [`coordinator`] is a partition of an internal topic with its coordinator, [`partition`] one with
//!   records;
//! - [`markers`] writes markers until every partition has its own;
//! - [`client`] is a producer instance, [`checker`] knows what readers may see;
//! - [`seeds`] runs many seeds and finds seeded bugs, [`scripts`] are scenarios written by hand.
//!
//! Requests between brokers arrive in any order, also long after their sender has abandoned them. Two
//! assumptions hold for producers of the older protocol, whose transactions share an epoch. Their requests to
//! one broker arrive in their order, and only the answer to the last attempt counts. Without them Kafka's
//! protocol is not safe, which is the reason for KIP-890.

mod checker;
mod client;
mod coordinator;
mod markers;
mod network;
mod partition;
mod scripts;
pub mod seeds;
mod world;

use std::sync::{Arc, LazyLock};

use ketcd_base::types::{BrokerId, TopicId, TopicName};
use ketcd_config::{GroupConfig, TransactionConfig};
use ketcd_metadata::image::{ClusterImage, PartitionImage, TopicImage};

/// The topic with records.
const TOPIC: &str = "t";
/// Its partitions.
const PARTITIONS: i32 = 3;
/// The group whose offsets the transactions commit. Each transaction commits the offset of its own partition
/// number.
const GROUP: &str = "g";

static TRANSACTIONS: LazyLock<TransactionConfig> = LazyLock::new(TransactionConfig::default);
static GROUPS: LazyLock<GroupConfig> = LazyLock::new(GroupConfig::default);
static IMAGE: LazyLock<ClusterImage> = LazyLock::new(|| {
    let partition = PartitionImage {
        replicas: vec![BrokerId(1)],
        leader: None,
        isr: Vec::new(),
        ..PartitionImage::assigned(Vec::new())
    };
    let partition = Arc::new(partition);
    let id = topic_id();
    let name = TopicName::new(TOPIC).unwrap();
    let mut image = ClusterImage { revision: 1, ..ClusterImage::default() };
    image.topic_names.insert(name.clone(), id);
    let partitions = vec![partition; usize::try_from(PARTITIONS).unwrap()];
    let topic = TopicImage { id, name, mod_revision: 1, deleting: false, partitions };
    image.topics.insert(id, Arc::new(topic));
    image
});

fn topic_id() -> TopicId {
    TopicId::new(uuid::Uuid::from_u128(7)).unwrap()
}
