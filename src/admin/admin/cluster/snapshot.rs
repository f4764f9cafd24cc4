//! Collects the cluster state that one screen shows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;

use super::traffic::status_of;
use crate::admin::prelude::*;
use crate::admin::topic::deleted::deleted;
use crate::admin::topic::list::is_under_replicated;
use crate::admin::topic::reassignments::running;
use crate::client::BrokerConn;
use crate::client::admin::configs::{Resource, describe_one};
use crate::client::reports::{DeletedTopic, PROBLEMS_ENTRY, Status, WARNINGS_ENTRY};

/// Topics in one DescribeConfigs request.
const TOPICS_PER_REQUEST: usize = 1_000;
/// The first version of DescribeCluster that lists fenced brokers (KIP-1073).
const WITH_FENCED: i16 = 2;

/// How often, and at which interval, the metadata is requested again while the cluster has no controller.
const CONTROLLER_POLLS: usize = 10;
const CONTROLLER_PAUSE: Duration = Duration::from_millis(100);

/// A problem or a warning that a broker reports ([`PROBLEMS_ENTRY`], [`WARNINGS_ENTRY`]). A newer broker may report more kinds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrokerProblem {
    /// The broker; not in its own report.
    #[serde(default)]
    pub broker: i32,
    /// The kind, for programs.
    pub kind: String,
    /// How many directories, partitions or records are affected.
    pub count: u64,
    /// One sentence that includes what to do.
    pub text: String,
}

/// A log directory, as `-o json` prints it.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Disk {
    pub path: String,
    pub online: bool,
    /// The size of the partitions in it.
    pub size_bytes: u64,
    /// The size of its file system.
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
}

impl Disk {
    fn of(directory: &describe_log_dirs_response::DescribeLogDirsResult) -> Self {
        let online = directory.error_code == 0;
        let known = |bytes: i64| u64::try_from(bytes).ok().filter(|_| online);
        let partitions = directory.topics.iter().flat_map(|topic| &topic.partitions);
        Self {
            path: directory.log_dir.to_string(),
            online,
            size_bytes: partitions.filter_map(|partition| known(partition.partition_size)).sum(),
            total_bytes: known(directory.total_bytes),
            usable_bytes: known(directory.usable_bytes),
        }
    }
}

/// The collected state.
#[derive(Debug, Default)]
pub struct ClusterSnapshot {
    /// Brokers, topics, partitions.
    pub metadata: MetadataResponse,
    /// The log directories of each broker that reports them.
    pub disks: BTreeMap<i32, Vec<Disk>>,
    pub statuses: BTreeMap<i32, Status>,
    /// Problems that the brokers report.
    pub problems: Vec<BrokerProblem>,
    pub warnings: Vec<BrokerProblem>,
    /// The topics that can be undeleted. Requested only if a broker is offline.
    pub deleted: Vec<DeletedTopic>,
    /// Brokers that do not respond.
    pub silent: BTreeSet<i32>,
    /// Known brokers without a registration, with their last address.
    pub fenced: BTreeMap<i32, (String, i32)>,
    /// `min.insync.replicas` of topics with replicas that are not in sync.
    pub min_isr: BTreeMap<String, usize>,
    /// Replicas that partitions of these topics are getting: they need not be in sync yet.
    pub adding: BTreeMap<(String, i32), Vec<i32>>,
}

impl ClusterSnapshot {
    /// The replicas of a partition without those that it is getting.
    pub fn old_replicas(
        &self,
        topic: &str,
        partition: &metadata_response::MetadataResponsePartition,
    ) -> Vec<BrokerId> {
        let adding = self.adding.get(&(topic.to_owned(), partition.partition_index));
        let is_new = |id: &BrokerId| adding.is_some_and(|adding| adding.contains(&id.0));
        partition.replica_nodes.iter().filter(|id| !is_new(id)).copied().collect()
    }
}

/// Queries every broker.
pub async fn collect_snapshot(cluster: &mut Cluster) -> Outcome<ClusterSnapshot> {
    let mut seen =
        ClusterSnapshot { metadata: cluster.all_topics().await?.clone(), ..ClusterSnapshot::default() };
    // A cluster that has just started, or lost its controller, elects one within a moment.
    for _ in 0..CONTROLLER_POLLS {
        if seen.metadata.controller_id.0 >= 0 {
            break;
        }
        tokio::time::sleep(CONTROLLER_PAUSE).await;
        seen.metadata = cluster.all_topics().await?.clone();
    }
    cluster.find_unreachable().await;
    seen.fenced = fenced(cluster).await?;
    seen.min_isr = min_isr(cluster, &seen.metadata).await?;
    if !seen.min_isr.is_empty() {
        // Without permission to list reassignments, new replicas count like others.
        let running = running(cluster, None).await.unwrap_or_default();
        seen.adding = running.into_iter().map(|one| ((one.topic, one.partition), one.adding)).collect();
    }
    let ids: Vec<i32> = seen.metadata.brokers.iter().map(|broker| broker.node_id.0).collect();
    for id in ids {
        if query_broker(cluster, id, &mut seen).await.is_err() {
            seen.silent.insert(id);
            cluster.disconnect(id);
        }
    }
    if !seen.fenced.is_empty() && seen.silent.is_empty() {
        // The first version of ketcd and Apache Kafka have no such list.
        seen.deleted = deleted(cluster).await.unwrap_or_default();
    }
    Ok(seen)
}

/// Adds what one broker reports about itself.
async fn query_broker(cluster: &mut Cluster, id: i32, seen: &mut ClusterSnapshot) -> Outcome {
    let peer = cluster.broker(id).await?;
    if peer.serves::<DescribeLogDirsRequest>() {
        let response = peer.call(&DescribeLogDirsRequest::default().with_topics(None)).await?;
        seen.disks.insert(id, response.results.iter().map(Disk::of).collect());
    }
    if peer.serves::<DescribeConfigsRequest>() {
        let problems = peer.broker_config_entry(id, PROBLEMS_ENTRY).await?;
        if problems.is_none() && is_denied(peer, id).await {
            let text = "not checked for problems: this needs the DescribeConfigs permission on the cluster";
            let (kind, text) = ("not_authorized".to_owned(), text.to_owned());
            seen.warnings.push(BrokerProblem { broker: id, kind, count: 1, text });
            return Ok(());
        }
        let warnings = peer.broker_config_entry(id, WARNINGS_ENTRY).await?;
        // Older brokers and Apache Kafka have no such entries.
        for (listed, all) in [(problems, &mut seen.problems), (warnings, &mut seen.warnings)] {
            let listed = listed.map(|value| read_problems(&value)).unwrap_or_default();
            all.extend(listed.into_iter().map(|problem| BrokerProblem { broker: id, ..problem }));
        }
        seen.statuses.extend(status_of(cluster, id).await?.map(|status| (id, status)));
    }
    Ok(())
}

/// Whether the client lacks the permission to read the broker's configuration.
async fn is_denied(peer: &mut BrokerConn, id: i32) -> bool {
    let described = describe_one(peer, &Resource::Broker(id), Some(&[PROBLEMS_ENTRY])).await;
    described.is_err_and(|error| error.is(ErrorCode::ClusterAuthorizationFailed))
}

/// Parses a list of problems or warnings. An unknown format becomes one with the raw value as text, so that it is not hidden.
fn read_problems(value: &str) -> Vec<BrokerProblem> {
    serde_json::from_str(value).unwrap_or_else(|_| {
        vec![BrokerProblem { broker: 0, kind: "unknown".to_owned(), count: 1, text: value.to_owned() }]
    })
}

/// Empty if the broker's version of the API does not list fenced brokers.
async fn fenced(cluster: &mut Cluster) -> Outcome<BTreeMap<i32, (String, i32)>> {
    let peer = &mut cluster.first;
    if !peer.version_of::<DescribeClusterRequest>().is_ok_and(|version| version >= WITH_FENCED) {
        return Ok(BTreeMap::new());
    }
    let request = DescribeClusterRequest::default().with_endpoint_type(1).with_include_fenced_brokers(true);
    let response = peer.call_at(&request, WITH_FENCED).await?;
    let fenced = response.brokers.iter().filter(|broker| broker.is_fenced);
    Ok(fenced.map(|broker| (broker.broker_id.0, (broker.host.to_string(), broker.port))).collect())
}

async fn min_isr(cluster: &mut Cluster, metadata: &MetadataResponse) -> Outcome<BTreeMap<String, usize>> {
    let behind = metadata.topics.iter().filter(|topic| {
        topic.partitions.iter().any(|one| is_under_replicated(&one.replica_nodes, &one.isr_nodes))
    });
    let names: Vec<String> = behind.map(name_of).collect();
    let mut found = BTreeMap::new();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let resource = |name: &String| Resource::Topic(name.clone()).query(Some(&["min.insync.replicas"]));
        let request = DescribeConfigsRequest::default().with_resources(names.iter().map(resource).collect());
        for result in cluster.ask(&request).await?.results {
            let value = result.configs.iter().find_map(|config| config.value.as_ref()?.parse().ok());
            found.extend(value.map(|value| (result.resource_name.to_string(), value)));
        }
    }
    Ok(found)
}
