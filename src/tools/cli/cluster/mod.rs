//! `ketcd cluster`: shows the state of the cluster; elects leaders; drains, rebalances and unregisters brokers.

mod drain;
mod elect;
mod features;
mod rebalance;
mod snapshot;
pub mod traffic;
mod unregister;

use std::collections::BTreeMap;

use self::snapshot::{BrokerProblem, ClusterSnapshot, Disk};
use super::prelude::*;
use super::topic::list::is_under_replicated;
use super::topic::undelete::logs_to_undelete;
use crate::client::messages::metadata_response::MetadataResponsePartition;
use crate::client::reports::{ProblemKind, Sample};

/// Options of `ketcd cluster`.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  ketcd cluster
  ketcd cluster -b kafka-0:9092 -o json
  ketcd cluster health && echo fine"
)]
pub struct ClusterArgs {
    #[command(subcommand)]
    view: Option<View>,
    #[command(flatten)]
    common: CommonArgs,
}

commands! {
    View {
        /// List the brokers
        Brokers(ViewArgs) => list_brokers,
        /// Check the cluster's health and list its problems and warnings; exit code 1 if it is not healthy
        Health(ViewArgs) => check_health,
        /// Show records and bytes per second, in and out, of the last ten minutes
        Traffic(traffic::TrafficArgs) => traffic::run,
        /// Move all leaderships, and with --replicas all replicas, to other brokers
        Drain(drain::DrainArgs) => drain::run,
        /// Distribute replicas and leaders evenly over all brokers
        Rebalance(rebalance::RebalanceArgs) => rebalance::run,
        /// Elect the preferred leaders, or with --unclean any replica of partitions without a leader
        Elect(elect::ElectArgs) => elect::run,
        /// Remove a stopped broker from the metadata
        Unregister(unregister::UnregisterArgs) => unregister::run,
        /// Show feature levels; finalize them when all brokers are upgraded
        Features(features::FeaturesArgs) => features::run,
    }
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster brokers -o wide
  ketcd cluster health -o json")]
pub struct ViewArgs {
    #[command(flatten)]
    common: CommonArgs,
}

/// The cluster, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Report {
    cluster_id: Option<String>,
    controller: Option<i32>,
    healthy: bool,
    problems: Vec<String>,
    /// Problems that the brokers report, with their kinds. Their texts are in `problems` too.
    broker_problems: Vec<BrokerProblem>,
    /// Risks that are not yet failures. They do not change `healthy`.
    warnings: Vec<String>,
    /// The warnings by broker, with their kinds.
    broker_warnings: Vec<BrokerProblem>,
    brokers: Vec<Broker>,
    topics: usize,
    partitions: usize,
    leaderless_partitions: usize,
    under_min_isr_partitions: usize,
    under_replicated_partitions: usize,
}

#[derive(Debug, Default, Serialize)]
struct Broker {
    id: i32,
    host: String,
    port: i32,
    rack: Option<String>,
    leaders: usize,
    replicas: usize,
    /// Bytes of all partitions in its log directories; `None` if the broker does not report it.
    size_bytes: Option<u64>,
    reachable: bool,
    /// The broker is known, but not registered.
    fenced: bool,
    /// `ok`, `draining`, `drained`, `unreachable` or `away`.
    state: &'static str,
    /// The version of ketcd that it runs.
    version: Option<String>,
    disks: Vec<Disk>,
    /// Its newest traffic sample.
    traffic: Option<Sample>,
}

/// Most partitions that are listed for one problem.
const NAMED_MAX: usize = 5;

/// Runs the command.
pub async fn run(args: ClusterArgs) -> Outcome {
    if let Some(view) = args.view {
        return view.run().await;
    }
    let report = state(&mut Cluster::connect(&args.common.connect).await?).await?;
    args.common.output.print(&report, |format| match format {
        Format::Plain => brokers_table(&report, format),
        _ => health(&report) + brokers_table(&report, format),
    })
}

async fn list_brokers(args: ViewArgs) -> Outcome {
    let report = state(&mut Cluster::connect(&args.common.connect).await?).await?;
    args.common.output.print(&report.brokers, |format| brokers_table(&report, format))
}

async fn check_health(args: ViewArgs) -> Outcome {
    let report = state(&mut Cluster::connect(&args.common.connect).await?).await?;
    args.common.output.print(&report, |_| health(&report))?;
    if report.healthy { Ok(()) } else { Err(CliError::silent(Exit::Failure)) }
}

/// Asks every broker.
pub async fn state(cluster: &mut Cluster) -> Outcome<Report> {
    snapshot::collect_snapshot(cluster).await.map(report)
}

fn report(seen: ClusterSnapshot) -> Report {
    let metadata = &seen.metadata;
    let partitions = || metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let brokers = brokers(&seen);
    let leaderless = places(&seen, |_, partition| partition.leader_id.0 < 0);
    let few = places(&seen, |topic, partition| {
        let asked = seen.min_isr.get(topic).copied().unwrap_or(0);
        partition.isr_nodes.len() < asked.min(seen.old_replicas(topic, partition).len())
    });
    let behind = places(&seen, |topic, partition| {
        is_under_replicated(&seen.old_replicas(topic, partition), &partition.isr_nodes)
    });
    let mut problems = Vec::new();
    if metadata.controller_id.0 < 0 {
        problems.push("no controller is elected".to_owned());
    }
    problems.extend(brokers.iter().filter_map(|broker| offline_problem(&seen, broker)));
    problems
        .extend(seen.problems.iter().map(|problem| format!("broker {}: {}", problem.broker, problem.text)));
    for (places, what) in [
        (&leaderless, "without a leader"),
        (&few, "under min.insync.replicas"),
        (&behind, "under-replicated"),
    ] {
        if let Some(first) = places.first() {
            let (count, some) = (count(places.len(), "partition"), some(places));
            problems.push(format!("{count} {what}: {some}; see ketcd why {first}"));
        }
    }
    for topic in metadata.topics.iter().filter(|topic| topic.error_code != 0) {
        let code = ErrorCode::from_code(topic.error_code).map_or("an unknown error", ErrorCode::name);
        problems.push(format!("topic {}: {code}", name_of(topic)));
    }
    Report {
        cluster_id: metadata.cluster_id.as_ref().map(|id| id.to_string()),
        controller: Some(metadata.controller_id.0).filter(|id| *id >= 0),
        healthy: problems.is_empty(),
        problems,
        brokers,
        topics: metadata.topics.len(),
        partitions: partitions().count(),
        leaderless_partitions: leaderless.len(),
        under_min_isr_partitions: few.len(),
        under_replicated_partitions: behind.len(),
        broker_problems: seen.problems,
        warnings: warnings(&seen.warnings),
        broker_warnings: seen.warnings,
    }
}

/// Each text once, with the brokers that report it: all brokers usually have the same etcd and the same settings.
fn warnings(reported: &[BrokerProblem]) -> Vec<String> {
    let mut by_text: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for warning in reported {
        by_text.entry(&warning.text).or_default().push(warning.broker.to_string());
    }
    let line = |(text, brokers): (&str, Vec<String>)| {
        format!("{} {}: {text}", if brokers.len() == 1 { "broker" } else { "brokers" }, some(&brokers))
    };
    by_text.into_iter().map(line).collect()
}

/// What is wrong with a broker that does not respond, and the remedy.
fn offline_problem(seen: &ClusterSnapshot, broker: &Broker) -> Option<String> {
    let Broker { id, host, port, .. } = broker;
    if !broker.fenced {
        return (!broker.reachable).then(|| format!("broker {id} cannot be reached at {host}:{port}"));
    }
    let mut known = match host.as_str() {
        "" => "it has replicas and is not registered".to_owned(),
        _ => format!("it was last seen at {host}:{port}"),
    };
    let logs = logs_to_undelete(&seen.deleted, *id);
    known.extend(logs.as_ref().map(|logs| format!(", and may have {logs}")));
    let repair = match broker.replicas {
        0 if logs.is_some() => format!("unregister {id} --yes"),
        0 => format!("unregister {id}"),
        _ => format!("drain {id} --replicas --wait"),
    };
    Some(format!(
        "broker {id} is offline: {known}; start it, or if it is permanently gone: ketcd cluster {repair}"
    ))
}

/// All brokers: registered ones, fenced ones, and those that only have replicas.
fn brokers(seen: &ClusterSnapshot) -> Vec<Broker> {
    let away = |id| Broker { id, fenced: true, state: "away", ..Broker::default() };
    let mut brokers: BTreeMap<i32, Broker> = BTreeMap::new();
    for broker in &seen.metadata.brokers {
        let id = broker.node_id.0;
        let (disks, status) = (seen.disks.get(&id), seen.statuses.get(&id));
        brokers.insert(
            id,
            Broker {
                id,
                host: broker.host.to_string(),
                port: broker.port,
                rack: broker.rack.as_ref().map(|rack| rack.to_string()),
                size_bytes: disks.map(|disks| disks.iter().map(|disk| disk.size_bytes).sum()),
                reachable: !seen.silent.contains(&id),
                state: state_of(seen, id),
                version: status.map(|status| status.version.clone()),
                disks: disks.cloned().unwrap_or_default(),
                traffic: status.and_then(|status| status.traffic.last().copied()),
                ..Broker::default()
            },
        );
    }
    // A broker that died a moment ago is still in the list that clients get.
    for (id, (host, port)) in &seen.fenced {
        brokers.insert(*id, Broker { host: host.clone(), port: *port, ..away(*id) });
    }
    for partition in seen.metadata.topics.iter().flat_map(|topic| &topic.partitions) {
        for id in &partition.replica_nodes {
            brokers.entry(id.0).or_insert_with(|| away(id.0)).replicas += 1;
        }
        if let Some(leader) = brokers.get_mut(&partition.leader_id.0) {
            leader.leaders += 1;
        }
    }
    brokers.into_values().collect()
}

/// The state of a registered broker.
fn state_of(seen: &ClusterSnapshot, id: i32) -> &'static str {
    let reports =
        |kind: ProblemKind| seen.problems.iter().any(|it| it.broker == id && it.kind == kind.name());
    match id {
        _ if seen.silent.contains(&id) => "unreachable",
        _ if reports(ProblemKind::Draining) => "draining",
        _ if reports(ProblemKind::Drained) => "drained",
        _ => "ok",
    }
}

/// Names of the partitions for which `matches` is true.
fn places(seen: &ClusterSnapshot, matches: impl Fn(&str, &MetadataResponsePartition) -> bool) -> Vec<String> {
    let mut places = Vec::new();
    for topic in &seen.metadata.topics {
        let name = name_of(topic);
        let found = topic.partitions.iter().filter(|partition| matches(&name, partition));
        places.extend(found.map(|partition| format!("{name}-{}", partition.partition_index)));
    }
    places
}

/// The first [`NAMED_MAX`] names, and how many more there are.
fn some(places: &[String]) -> String {
    let shown = places.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    match places.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn sentence(report: &Report) -> String {
    let mut line = format!(
        "cluster {}  {}  {}  {}  {}  {} under-replicated",
        report.cluster_id.as_deref().unwrap_or("-"),
        if report.healthy { "healthy" } else { "NOT HEALTHY" },
        count(report.brokers.iter().filter(|broker| !broker.fenced).count(), "broker"),
        count(report.topics, "topic"),
        count(report.partitions, "partition"),
        report.under_replicated_partitions,
    );
    if report.under_min_isr_partitions > 0 {
        line += &format!("  {} under min ISR", report.under_min_isr_partitions);
    }
    if report.leaderless_partitions > 0 {
        line += &format!("  {} without leader", report.leaderless_partitions);
    }
    line
}

/// The summary, every problem and every warning.
fn health(report: &Report) -> Screen {
    let problems = report.problems.iter().map(|problem| format!("  ! {problem}"));
    let warnings = report.warnings.iter().map(|warning| format!("  warning: {warning}"));
    Screen::line(sentence(report)) + problems.chain(warnings).collect()
}

fn brokers_table(report: &Report, format: Format) -> Screen {
    let table = Table::new(&["ID", "ADDRESS", "RACK", "LEADERS", "DISK", "STATE"]);
    let table = table.wide(&["REPLICAS", "CONTROLLER"]).rows(&report.brokers, |broker| {
        let address = (!broker.host.is_empty()).then(|| format!("{}:{}", broker.host, broker.port));
        let disk = broker.size_bytes.map(output::bytes);
        let controller = (report.controller == Some(broker.id)).then_some("yes");
        let state = output::state_label(broker.state, format);
        json!([broker.id, address, broker.rack, broker.leaders, disk, state, broker.replicas, controller])
    });
    table.render(format)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::client::StrBytes;
    use crate::client::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
    use crate::client::messages::{BrokerId, MetadataResponse, TopicName};

    fn metadata(leader: i32, isr: &[i32]) -> MetadataResponse {
        let partition = MetadataResponsePartition::default()
            .with_leader_id(BrokerId(leader))
            .with_replica_nodes(vec![BrokerId(0)])
            .with_isr_nodes(isr.iter().map(|id| BrokerId(*id)).collect());
        MetadataResponse::default()
            .with_cluster_id(Some(StrBytes::from_static_str("dev-7f3a")))
            .with_controller_id(BrokerId(0))
            .with_brokers(vec![
                MetadataResponseBroker::default()
                    .with_node_id(BrokerId(0))
                    .with_host(StrBytes::from_static_str("localhost"))
                    .with_port(9092),
            ])
            .with_topics(vec![
                MetadataResponseTopic::default()
                    .with_name(Some(TopicName(StrBytes::from_static_str("t"))))
                    .with_partitions(vec![partition]),
            ])
    }

    fn seen(metadata: MetadataResponse) -> ClusterSnapshot {
        ClusterSnapshot { metadata, ..ClusterSnapshot::default() }
    }

    #[test]
    fn healthy_cluster_shows_summary_and_broker_table() {
        let disks = BTreeMap::from([(0, vec![Disk { size_bytes: 1_258_291, ..Disk::default() }])]);
        let report = report(ClusterSnapshot { disks, ..seen(metadata(0, &[0])) });
        assert_eq!(
            health(&report) + brokers_table(&report, Format::Table),
            "\
cluster dev-7f3a  healthy  1 broker  1 topic  1 partition  0 under-replicated
ID  ADDRESS         RACK  LEADERS  DISK     STATE
0   localhost:9092  -     1        1.2 MiB  ok
"
        );
    }

    #[test]
    fn health_lists_every_problem() {
        let mut metadata = metadata(-1, &[]);
        metadata.controller_id = BrokerId(-1);
        metadata.topics[0].partitions[0].replica_nodes.push(BrokerId(7));
        let report = report(ClusterSnapshot {
            silent: BTreeSet::from([0]),
            fenced: BTreeMap::from([(8, ("old".to_owned(), 9092))]),
            problems: vec![BrokerProblem {
                broker: 0,
                kind: "log_directory_full".into(),
                count: 1,
                text: "/a is full".into(),
            }],
            min_isr: BTreeMap::from([("t".to_owned(), 2)]),
            ..seen(metadata)
        });
        assert!(!report.healthy);
        assert_eq!(
            health(&report),
            "\
cluster dev-7f3a  NOT HEALTHY  1 broker  1 topic  1 partition  1 under-replicated  1 under min ISR  1 without leader
  ! no controller is elected
  ! broker 0 cannot be reached at localhost:9092
  ! broker 7 is offline: it has replicas and is not registered; start it, or if it is permanently gone: ketcd cluster drain 7 --replicas --wait
  ! broker 8 is offline: it was last seen at old:9092; start it, or if it is permanently gone: ketcd cluster unregister 8
  ! broker 0: /a is full
  ! 1 partition without a leader: t-0; see ketcd why t-0
  ! 1 partition under min.insync.replicas: t-0; see ketcd why t-0
  ! 1 partition under-replicated: t-0; see ketcd why t-0
"
        );
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!((&json["healthy"], &json["controller"]), (&false.into(), &serde_json::Value::Null));
        assert_eq!(json["brokers"][1]["fenced"], true);
        assert_eq!(json["under_min_isr_partitions"], 1);
        assert_eq!(json["broker_problems"][0]["kind"], "log_directory_full");
    }

    #[test]
    fn warning_of_several_brokers_is_one_line_and_leaves_the_cluster_healthy() {
        let warning = |broker| BrokerProblem { broker, kind: "new".into(), count: 1, text: "a risk".into() };
        let report =
            report(ClusterSnapshot { warnings: vec![warning(0), warning(1)], ..seen(metadata(0, &[0])) });
        assert!(report.healthy && report.problems.is_empty() && report.broker_problems.is_empty());
        assert!(health(&report).ends_with("under-replicated\n  warning: brokers 0, 1: a risk\n"));
    }

    #[test]
    fn partition_that_gets_another_replica_is_healthy() {
        let mut metadata = metadata(0, &[0]);
        metadata.topics[0].partitions[0].replica_nodes.push(BrokerId(1));
        metadata.brokers.push(MetadataResponseBroker::default().with_node_id(BrokerId(1)));
        let min_isr = BTreeMap::from([("t".to_owned(), 2)]);
        let adding = BTreeMap::from([(("t".to_owned(), 0), vec![1])]);
        let before = report(ClusterSnapshot { min_isr: min_isr.clone(), ..seen(metadata.clone()) });
        assert_eq!((before.under_min_isr_partitions, before.under_replicated_partitions), (1, 1));
        assert!(report(ClusterSnapshot { min_isr, adding, ..seen(metadata) }).healthy);
    }

    #[test]
    fn long_partition_list_is_shortened() {
        let names: Vec<String> = (0..7).map(|n| format!("t-{n}")).collect();
        assert_eq!(some(&names), "t-0, t-1, t-2, t-3, t-4 and 2 more");
    }
}
