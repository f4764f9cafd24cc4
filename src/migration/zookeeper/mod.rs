//! Converts the metadata of Apache Kafka 2.8 to 3.9 in ZooKeeper (`ZkData.scala`) into the model that is also
//! built from Kafka's metadata log. This module does no I/O.

mod settings;
#[cfg(test)]
mod tests;
mod znodes;

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::words::list;
use ketcd_base::types::{BrokerId, TopicId, ids};
use ketcd_security::authorizer::{Operation, PatternType, Permission, ResourceType};
use serde::Deserialize;
use uuid::Uuid;

pub use self::znodes::{ZnodeError, Znodes};
use super::kraft::{KafkaMetadata, KafkaTopic};
use super::kraft_records::{AccessControlEntry, Partition};
use super::replicas::Difference;

const CLUSTER_ID: &str = "/cluster/id";
const CONTROLLER_EPOCH: &str = "/controller_epoch";
const TOPICS: &str = "/brokers/topics";
const LITERAL_ACLS: &str = "/kafka-acl";
const PREFIXED_ACLS: &str = "/kafka-acl-extended/prefixed";
const PRODUCER_IDS: &str = "/latest_producer_id_block";
const TOKENS: &str = "/delegation_token/tokens";
const CONSUMERS: &str = "/consumers";
const DELETIONS: &str = "/admin/delete_topics";
const REASSIGNMENTS: &str = "/admin/reassign_partitions";
const CONTROLLER: &str = "/controller";
const BROKERS: &str = "/brokers/ids";

/// The znodes to read, each with the number of levels below it. Brokers come last, so that one that starts
/// meanwhile is noticed.
pub const SUBTREES: [(&str, usize); 13] = [
    (CLUSTER_ID, 0),
    (CONTROLLER_EPOCH, 0),
    (TOPICS, 4),
    ("/config", 4),
    (LITERAL_ACLS, usize::MAX),
    (PREFIXED_ACLS, usize::MAX),
    (PRODUCER_IDS, 0),
    (TOKENS, 1),
    (CONSUMERS, 1),
    (DELETIONS, 1),
    (REASSIGNMENTS, 0),
    (CONTROLLER, 0),
    (BROKERS, 1),
];

/// A cluster as ZooKeeper describes it.
#[derive(Debug, Clone, PartialEq)]
pub struct ZooKeeperCluster {
    pub cluster_id: String,
    /// It increases when a broker starts again.
    pub controller_epoch: i32,
    pub metadata: KafkaMetadata,
    /// The brokers that are registered, because they run.
    pub running: BTreeSet<BrokerId>,
    /// What the model has no place for.
    pub differences: Vec<Difference>,
}

/// Why a cluster cannot be taken over.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("ZooKeeper has no cluster of Kafka here: {CLUSTER_ID} is missing")]
    NoCluster,
    #[error("brokers are still registered in ZooKeeper: {0}")]
    Registered(String),
    #[error("the reassignment of these partitions is unfinished: {0}")]
    Reassigning(String),
    /// Nothing returns this. Such topics are left out.
    #[error("the deletion of these topics is unfinished: {0}")]
    Deleting(String),
    #[error("a migration to KRaft has begun: a KRaft controller holds {CONTROLLER} in ZooKeeper")]
    Migrating,
    #[error(transparent)]
    Invalid(#[from] ZnodeError),
}

impl Refusal {
    pub const fn repair(&self) -> &'static str {
        match self {
            Self::NoCluster => "give the whole value of zookeeper.connect, with its path: HOSTS/CHROOT",
            Self::Registered(_) => {
                "stop all brokers; one that was killed stays until zookeeper.session.timeout.ms has passed"
            }
            Self::Reassigning(_) => {
                "let Kafka finish it, or cancel it: kafka-reassign-partitions --cancel; if it waits for a \
                 broker that is dead for good, add --without-broker ID"
            }
            Self::Deleting(_) => "start all brokers of Kafka, and stop them when the topics are gone",
            Self::Migrating => {
                "restart the brokers with KRaft and adopt them with those settings, or revert it as Kafka's \
                 manual says"
            }
            Self::Invalid(_) => "look at it with zookeeper-shell",
        }
    }
}

#[derive(Deserialize)]
struct ClusterZnode {
    id: String,
}

#[derive(Deserialize)]
struct ControllerZnode {
    /// It is missing or -1 if the controller is a broker with ZooKeeper.
    #[serde(rename = "kraftControllerEpoch")]
    kraft_epoch: Option<i32>,
}

type ReplicasByPartition = BTreeMap<i32, Vec<i32>>;

#[derive(Deserialize)]
struct TopicZnode {
    topic_id: Option<String>,
    partitions: ReplicasByPartition,
    #[serde(default)]
    adding_replicas: ReplicasByPartition,
    #[serde(default)]
    removing_replicas: ReplicasByPartition,
}

#[derive(Deserialize)]
struct StateZnode {
    leader: i32,
    leader_epoch: i32,
    isr: Vec<i32>,
}

#[derive(Deserialize)]
struct ReassignmentsZnode {
    partitions: Vec<Reassignment>,
}

#[derive(Deserialize)]
struct Reassignment {
    topic: String,
    partition: i32,
    #[serde(default)]
    replicas: Vec<i32>,
}

#[derive(Deserialize)]
struct ProducerIdsZnode {
    block_end: String,
}

#[derive(Deserialize)]
struct AclsZnode {
    acls: Vec<Acl>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Acl {
    principal: String,
    permission_type: String,
    operation: String,
    host: String,
}

impl ZooKeeperCluster {
    /// Fails if a broker still runs.
    pub fn stopped(self) -> Result<Self, Refusal> {
        refuse_any(&self.running, Refusal::Registered)?;
        Ok(self)
    }
}

/// Interprets the znodes of [`SUBTREES`] of a stopped cluster.
pub fn read(znodes: &Znodes) -> Result<ZooKeeperCluster, Refusal> {
    interpret(znodes, &BTreeSet::new())?.stopped()
}

/// Interprets the znodes of [`SUBTREES`], also while brokers run. A reassignment to or from one of the `dead`
/// brokers is accepted, because it may never finish.
pub fn interpret(znodes: &Znodes, dead: &BTreeSet<BrokerId>) -> Result<ZooKeeperCluster, Refusal> {
    let ClusterZnode { id: cluster_id } = znodes.json(CLUSTER_ID)?.ok_or(Refusal::NoCluster)?;
    // The znode `/migration` would prove nothing, because it stays when a migration is reverted.
    let controller = znodes.json::<ControllerZnode>(CONTROLLER)?;
    if controller.and_then(|it| it.kraft_epoch).is_some_and(|epoch| epoch >= 0) {
        return Err(Refusal::Migrating);
    }

    let mut differences = Vec::new();
    let mut metadata = KafkaMetadata {
        topics: topics(znodes, &cluster_id, &mut differences)?,
        acls: (1..).map(Uuid::from_u128).zip(acls(znodes)?).collect(),
        tokens: znodes.children(TOKENS).map(str::to_owned).collect(),
        producer_ids_next: next_producer_id(znodes)?,
        ..KafkaMetadata::default()
    };
    refuse_any(reassignments(znodes, &metadata, dead), Refusal::Reassigning)?;

    differences.extend(settings::add_to(&mut metadata, znodes)?);
    let old_groups = list(znodes.children(CONSUMERS));
    if !old_groups.is_empty() {
        differences.push(Difference {
            what: format!("groups {old_groups}"),
            why: "left out: their consumers keep offsets in ZooKeeper".to_owned(),
        });
    }

    let controller_epoch = znodes.json(CONTROLLER_EPOCH)?.unwrap_or_default();
    let running = znodes.children(BROKERS).filter_map(|id| id.parse().ok()).map(BrokerId).collect();
    Ok(ZooKeeperCluster { cluster_id, controller_epoch, metadata, running, differences })
}

/// The id of a topic that has none, because `inter.broker.protocol.version` is below 2.8. All parts of an
/// adoption get the same.
pub fn derived_topic_id(cluster_id: &str, name: &str) -> TopicId {
    TopicId::new(ids::derive_uuid(format!("{cluster_id}/{name}").as_bytes())).unwrap_or(TopicId::ZERO)
}

fn refuse_any(
    names: impl IntoIterator<Item = impl std::fmt::Display>,
    refusal: fn(String) -> Refusal,
) -> Result<(), Refusal> {
    let names = list(names);
    if names.is_empty() { Ok(()) } else { Err(refusal(names)) }
}

/// Returns the topics that come over, and adds the others to `left_out`.
fn topics(
    znodes: &Znodes,
    cluster_id: &str,
    left_out: &mut Vec<Difference>,
) -> Result<BTreeMap<TopicId, KafkaTopic>, ZnodeError> {
    let mut leave_out = |name: &str, why: &str| {
        left_out.push(Difference { what: format!("topic {name}"), why: format!("left out: {why}") });
    };

    let mut topics = BTreeMap::new();
    for name in znodes.children(TOPICS) {
        if znodes.contains(&format!("{DELETIONS}/{name}")) {
            leave_out(name, "its deletion is unfinished");
            continue;
        }

        let path = format!("{TOPICS}/{name}");
        let znode: TopicZnode = znodes.json(&path)?.ok_or_else(|| ZnodeError::new(&path, "it is empty"))?;
        if znode.partitions.is_empty() {
            leave_out(name, "it has no partitions");
            continue;
        }

        let stored = znode.topic_id.as_deref().map(ids::decode_uuid).transpose();
        let stored = stored.map_err(|error| ZnodeError::new(&path, error))?.and_then(TopicId::new);
        let id = stored.unwrap_or_else(|| derived_topic_id(cluster_id, name));

        let topic = KafkaTopic { name: name.to_owned(), partitions: partitions(znodes, &path, id, znode)? };
        if let Some(other) = topics.insert(id, topic) {
            return Err(ZnodeError::new(&path, format!("the topic {} has the same id", other.name)));
        }
    }
    Ok(topics)
}

fn partitions(
    znodes: &Znodes,
    path: &str,
    topic_id: TopicId,
    mut topic: TopicZnode,
) -> Result<BTreeMap<i32, Partition>, ZnodeError> {
    let mut partitions = BTreeMap::new();
    for (index, replicas) in topic.partitions {
        // A partition has no state until its first election.
        let state = znodes.json(&format!("{path}/partitions/{index}/state"))?;
        let StateZnode { leader, leader_epoch, isr } =
            state.unwrap_or_else(|| StateZnode { leader: -1, leader_epoch: 0, isr: replicas.clone() });
        let partition = Partition {
            partition_id: index,
            topic_id,
            replicas,
            isr,
            leader,
            leader_epoch,
            adding_replicas: topic.adding_replicas.remove(&index).unwrap_or_default(),
            removing_replicas: topic.removing_replicas.remove(&index).unwrap_or_default(),
            ..Partition::default()
        };
        partitions.insert(index, partition);
    }
    Ok(partitions)
}

/// The partitions that are being reassigned, and those for which a tool has asked for that in ZooKeeper.
/// Leaves out the reassignments that involve a `dead` broker.
fn reassignments(znodes: &Znodes, metadata: &KafkaMetadata, dead: &BTreeSet<BrokerId>) -> BTreeSet<String> {
    // Kafka's controller also ignores a request that it cannot read, or whose partition does not exist.
    let requests = znodes.json::<ReassignmentsZnode>(REASSIGNMENTS).ok().flatten();
    let requests = requests.map(|znode| znode.partitions).unwrap_or_default();
    let targets: BTreeMap<_, _> =
        requests.iter().map(|it| ((it.topic.as_str(), it.partition), &it.replicas)).collect();

    let mut names = BTreeSet::new();
    for topic in metadata.topics.values() {
        for partition in topic.partitions.values() {
            let Partition { partition_id, replicas, adding_replicas, removing_replicas, .. } = partition;
            let target = targets.get(&(topic.name.as_str(), *partition_id)).copied().unwrap_or(replicas);
            let is_moving =
                target != replicas || !adding_replicas.is_empty() || !removing_replicas.is_empty();
            let has_dead_broker = replicas.iter().chain(target).any(|id| dead.contains(&BrokerId(*id)));
            if is_moving && !has_dead_broker {
                names.insert(format!("{}-{partition_id}", topic.name));
            }
        }
    }
    names
}

fn next_producer_id(znodes: &Znodes) -> Result<i64, ZnodeError> {
    let Some(ProducerIdsZnode { block_end }) = znodes.json(PRODUCER_IDS)? else { return Ok(0) };
    let last: i64 = block_end.parse().map_err(|error| ZnodeError::new(PRODUCER_IDS, error))?;
    Ok(last.saturating_add(1))
}

fn acls(znodes: &Znodes) -> Result<Vec<AccessControlEntry>, ZnodeError> {
    let mut entries = Vec::new();
    for (root, pattern) in [(LITERAL_ACLS, PatternType::Literal), (PREFIXED_ACLS, PatternType::Prefixed)] {
        for (kind, name) in znodes.below(root).filter_map(|rest| rest.split_once('/')) {
            let path = format!("{root}/{kind}/{name}");
            for acl in znodes.json::<AclsZnode>(&path)?.into_iter().flat_map(|znode| znode.acls) {
                entries.push(AccessControlEntry {
                    resource_type: named(&ResourceType::ALL, kind, &path)?.code(),
                    resource_name: name.to_owned(),
                    pattern_type: pattern.code(),
                    operation: named(&Operation::ALL, &acl.operation, &path)?.code(),
                    permission_type: named(&Permission::ALL, &acl.permission_type, &path)?.code(),
                    principal: acl.principal,
                    host: acl.host,
                    ..AccessControlEntry::default()
                });
            }
        }
    }
    Ok(entries)
}

/// Kafka reads these names in any case.
fn named<T: Copy + ToString>(all: &[T], name: &str, path: &str) -> Result<T, ZnodeError> {
    let found = all.iter().find(|one| one.to_string().eq_ignore_ascii_case(name));
    found.copied().ok_or_else(|| ZnodeError::new(path, format!("{name:?} is unknown")))
}
