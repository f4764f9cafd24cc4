//! Collects the cluster state that one screen shows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ketcd_client::BrokerConn;
use ketcd_client::messages::metadata_response::MetadataResponseBroker;
use ketcd_client::reports::{DeletedTopic, PROBLEMS, Problem, ProblemKind, Report, Status, WARNINGS};
use ketcd_client::requests::AdminError;
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;
use ketcd_security::authorizer::ResourceType;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::traffic::status_of;
use crate::hidden::names_hidden_topic;
use crate::prelude::*;
use crate::topic::deleted::deleted;
use crate::topic::in_sync::InSyncNeeds;

/// The first version of DescribeCluster that lists fenced brokers (KIP-1073).
const WITH_FENCED: i16 = 2;

/// How often, and at which interval, the metadata is requested again while the cluster has no controller.
const CONTROLLER_POLLS: usize = 10;
const CONTROLLER_PAUSE: Duration = Duration::from_millis(100);

/// A problem or a warning that a broker reports ([`PROBLEMS`], [`WARNINGS`]). A newer broker may report more
/// kinds.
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
        let known = |bytes: i64| if online { u64::try_from(bytes).ok() } else { None };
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
    /// Brokers that have responded, with or without a registration.
    pub running: BTreeSet<i32>,
    /// Registered brokers that do not respond.
    pub silent: BTreeSet<i32>,
    /// Known brokers without a registration, with their last address. The host is empty if that is not known.
    pub fenced: BTreeMap<i32, (String, i32)>,
    pub in_sync: InSyncNeeds,
    /// The topics that count in the figures, but that the user of the web UI may not describe.
    pub hidden_topics: BTreeSet<String>,
}

impl ClusterSnapshot {
    /// Whether a broker reports a problem of this kind.
    pub fn reports(&self, id: i32, kind: ProblemKind) -> bool {
        self.problems.iter().any(|problem| problem.broker == id && problem.kind == kind.name())
    }

    /// Whether the brokers have more topics than the ACLs have let into the metadata.
    pub(super) fn lacks_topics(&self) -> bool {
        let counts = self.statuses.values().filter_map(|status| status.topics);
        counts.min().is_some_and(|topics| topics > self.metadata.topics.len())
    }

    /// Takes the names of the topics that the user may not describe out of all reports.
    fn hide_topics(&mut self, may_describe: impl Fn(&str) -> bool) {
        let deleted = self.deleted.iter().map(|topic| topic.name.to_string());
        let (seen, hidden): (BTreeSet<_>, _) =
            self.metadata.topics.iter().map(name_of).chain(deleted).partition(|name| may_describe(name));
        let is_hidden = |name: &str| {
            if seen.contains(name) { Some(false) } else { hidden.contains(name).then_some(true) }
        };

        for problem in self.problems.iter_mut().chain(&mut self.warnings) {
            if names_hidden_topic(&problem.text, is_hidden) {
                problem.text =
                    format!("it reports {}, which concerns a topic that you may not see.", problem.kind);
            }
        }
        self.hidden_topics = hidden;
    }

    /// A broker that follows etcd, if another one does not. The metadata may be from that other one: a
    /// bootstrap address has no id.
    fn better_source(&self) -> Option<i32> {
        let doubt =
            |id: i32| (self.reports(id, ProblemKind::EtcdUnreachable), self.reports(id, ProblemKind::Fenced));
        let best = self.running.iter().copied().min_by_key(|id| doubt(*id))?;
        self.running.iter().any(|id| doubt(*id) > doubt(best)).then_some(best)
    }

    /// The registered brokers, and the fenced ones at their last address.
    pub(super) fn known_brokers(&self) -> Vec<MetadataResponseBroker> {
        let mut brokers = self.metadata.brokers.clone();
        // A broker that died a moment ago is still in the list that clients get.
        brokers.retain(|broker| !self.fenced.contains_key(&broker.node_id.0));
        for (id, (host, port)) in &self.fenced {
            let broker = MetadataResponseBroker::default().with_node_id(BrokerId(*id));
            brokers.push(broker.with_host(text(host)).with_port(*port));
        }
        brokers.sort_by_key(|broker| broker.node_id.0);
        brokers
    }
}

/// Queries every broker, including the fenced brokers. The metadata comes from a broker that can reach etcd,
/// if any broker can.
pub async fn collect_snapshot(cluster: &mut Cluster) -> Outcome<ClusterSnapshot> {
    cluster.ask_as_broker().await?;
    let mut seen = query_brokers(cluster, &[]).await?;
    if let Some(id) = seen.better_source()
        && let Ok(source) = cluster.open(id).await
    {
        cluster.first = source;
        seen = query_brokers(cluster, &seen.known_brokers()).await?;
    }

    seen.in_sync = InSyncNeeds::of(cluster, &seen.metadata.topics).await?;
    if !seen.fenced.is_empty() && seen.silent.is_empty() {
        // Apache Kafka has no such list.
        seen.deleted = deleted(cluster).await.unwrap_or_default();
    }
    seen.hide_topics(|name| cluster.may_describe(ResourceType::Topic, name));
    Ok(seen)
}

/// The metadata of the bootstrap broker, and the reports of the brokers that it knows. Those that were asked
/// `before` and did not respond are asked again only at another address.
async fn query_brokers(cluster: &mut Cluster, before: &[MetadataResponseBroker]) -> Outcome<ClusterSnapshot> {
    let metadata = metadata_with_controller(cluster).await?;
    let mut seen = ClusterSnapshot { metadata, fenced: fenced(cluster).await?, ..ClusterSnapshot::default() };
    let mut brokers = seen.known_brokers();
    brokers.retain(|broker| !broker.host.is_empty());
    cluster.set_brokers(brokers.clone(), before);
    cluster.find_unreachable().await;

    for id in brokers.iter().map(|broker| broker.node_id.0) {
        let is_registered = !seen.fenced.contains_key(&id);
        let is_there = is_registered || is_at_last_address(cluster, id).await;
        if is_there && query_broker(cluster, id, &mut seen).await.is_ok() {
            seen.running.insert(id);
            continue;
        }

        cluster.disconnect(id);
        if is_registered {
            seen.silent.insert(id);
        }
    }
    Ok(seen)
}

/// A cluster that has just started, or lost its controller, elects one within a moment.
async fn metadata_with_controller(cluster: &mut Cluster) -> Outcome<MetadataResponse> {
    for _ in 0..CONTROLLER_POLLS {
        if cluster.all_topics().await?.controller_id.0 >= 0 {
            return Ok(cluster.metadata.clone());
        }
        tokio::time::sleep(CONTROLLER_PAUSE).await;
    }
    cluster.all_topics().await.cloned()
}

/// Another broker may have got the address of a fenced one, but a broker reports problems only under its own
/// id.
pub(super) async fn is_at_last_address(cluster: &mut Cluster, id: i32) -> bool {
    let Ok(peer) = cluster.broker(id).await else { return false };
    peer.report(&Resource::Broker(id), &PROBLEMS.read_as::<IgnoredAny>(), &()).await.is_ok()
}

/// Adds what one broker reports about itself.
async fn query_broker(cluster: &mut Cluster, id: i32, seen: &mut ClusterSnapshot) -> Outcome {
    let peer = cluster.broker(id).await?;
    if peer.serves::<DescribeLogDirsRequest>() {
        let response = peer.call(&DescribeLogDirsRequest::default().with_topics(None)).await?;
        seen.disks.insert(id, response.results.iter().map(Disk::of).collect());
    }
    if peer.serves::<DescribeConfigsRequest>() {
        let problems = match read_problems(peer, id, &PROBLEMS).await {
            Err(error) if error.is(ErrorCode::ClusterAuthorizationFailed) => {
                let text =
                    "not checked for problems: this needs the DescribeConfigs permission on the cluster";
                let kind = "not_authorized".to_owned();
                seen.warnings.push(BrokerProblem { broker: id, kind, count: 1, text: text.to_owned() });
                return Ok(());
            }
            problems => problems?,
        };
        seen.problems.extend(problems);
        seen.warnings.extend(read_problems(peer, id, &WARNINGS).await?);
        seen.statuses.extend(status_of(cluster, id).await?.map(|status| (id, status)));
    }
    Ok(())
}

/// Asks a broker for its problems or its warnings. Apache Kafka has none. A report in an unknown format
/// becomes a problem itself, so that it is not hidden.
async fn read_problems(
    peer: &mut BrokerConn,
    broker: i32,
    report: &Report<Vec<Problem>>,
) -> Result<Vec<BrokerProblem>, AdminError> {
    match peer.report(&Resource::Broker(broker), &report.read_as::<Vec<BrokerProblem>>(), &()).await {
        Ok(listed) => Ok(listed.into_iter().map(|problem| BrokerProblem { broker, ..problem }).collect()),
        Err(ReportError::Failed(error)) => Err(error),
        Err(ReportError::NotSupported(_)) => Ok(Vec::new()),
        Err(error @ ReportError::Unreadable(..)) => {
            Ok(vec![BrokerProblem { broker, kind: "unknown".to_owned(), count: 1, text: error.to_string() }])
        }
    }
}

/// Empty if the broker's version of the API does not list fenced brokers.
pub(crate) async fn fenced(cluster: &mut Cluster) -> Outcome<BTreeMap<i32, (String, i32)>> {
    let peer = &mut cluster.first;
    if !peer.version_of::<DescribeClusterRequest>().is_ok_and(|version| version >= WITH_FENCED) {
        return Ok(BTreeMap::new());
    }
    let request = DescribeClusterRequest::default().with_endpoint_type(1).with_include_fenced_brokers(true);
    let response = peer.call_at(&request, WITH_FENCED).await?;
    let fenced = response.brokers.iter().filter(|broker| broker.is_fenced);
    Ok(fenced.map(|broker| (broker.broker_id.0, (broker.host.to_string(), broker.port))).collect())
}
