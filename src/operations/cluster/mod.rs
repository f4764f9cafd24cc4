//! The state of a cluster: its brokers, and what is wrong with it.

pub mod loggers;
pub mod snapshot;
pub mod traffic;

use std::collections::BTreeMap;

use ketcd_client::messages::metadata_response::MetadataResponsePartition;
use ketcd_client::reports::{Message, ProblemKind, Sample};

use self::snapshot::{BrokerProblem, ClusterSnapshot, Disk};
use crate::prelude::*;
use crate::topic::deleted::logs_to_undelete;
use crate::topic::in_sync::is_under_replicated;

/// The cluster, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Report {
    pub cluster_id: Option<String>,
    pub controller: Option<i32>,
    pub healthy: bool,
    pub problems: Vec<String>,
    /// Problems that the brokers report, with their kinds. Their texts are in `problems` too.
    pub broker_problems: Vec<BrokerProblem>,
    /// Risks that are not yet failures. They do not change `healthy`.
    pub warnings: Vec<String>,
    /// The warnings by broker, with their kinds.
    pub broker_warnings: Vec<BrokerProblem>,
    /// The sections of the manual that say how to repair the problems and the warnings.
    pub repairs: Vec<&'static str>,
    pub brokers: Vec<Broker>,
    pub topics: usize,
    pub partitions: usize,
    pub leaderless_partitions: usize,
    pub under_min_isr_partitions: usize,
    pub under_replicated_partitions: usize,
}

#[derive(Debug, Default, Serialize)]
pub struct Broker {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
    pub leaders: usize,
    pub replicas: usize,
    /// Bytes of all partitions in its log directories; `None` if the broker does not report it.
    pub size_bytes: Option<u64>,
    pub reachable: bool,
    /// The broker is known, but not registered.
    pub fenced: bool,
    /// `ok`, `draining`, `drained` or `unreachable`; without a registration `fenced` if it runs, else `away`.
    pub state: &'static str,
    /// The version of ketcd that it runs.
    pub version: Option<String>,
    pub disks: Vec<Disk>,
    /// Its newest traffic sample.
    pub traffic: Option<Sample>,
}

/// Most partitions that are listed for one problem.
const NAMED_MAX: usize = 5;

/// Asks every broker.
pub async fn state(cluster: &mut Cluster) -> Outcome<Report> {
    snapshot::collect_snapshot(cluster).await.map(report)
}

/// Finds the problems in what the brokers have told.
pub fn report(seen: ClusterSnapshot) -> Report {
    let metadata = &seen.metadata;
    let partitions = || metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let brokers = brokers(&seen);

    let leaderless = places(&seen, |_, partition| partition.leader_id.0 < 0);
    let few = places(&seen, |topic, partition| seen.in_sync.is_under_min_isr(topic, partition));
    let behind = places(&seen, |topic, partition| {
        is_under_replicated(&seen.in_sync.old_replicas(topic, partition), &partition.isr_nodes)
    });

    // An outage of etcd comes first, because it causes most other problems.
    let is_outage = |problem: &&BrokerProblem| problem.kind == ProblemKind::EtcdUnreachable.name();
    let line = |problem: &BrokerProblem| format!("broker {}: {}", problem.broker, problem.text);
    // Its texts differ in their seconds.
    let without_numbers = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "");
    let mut problems = each_once(seen.problems.iter().filter(is_outage), without_numbers);
    if metadata.controller_id.0 < 0 {
        let message = Message {
            fact: "no controller is elected",
            consequence: "replicas are not replaced or rebalanced",
            repair: "check etcd: `etcdctl endpoint status --cluster`",
        };
        problems.push(message.to_string());
    }
    problems.extend(brokers.iter().filter_map(|broker| offline_problem(&seen, broker)));
    problems.extend(seen.problems.iter().filter(|problem| !is_outage(problem)).map(line));
    problems.extend(of_partitions(
        &leaderless,
        "without a leader",
        "clients can neither write nor read there",
    ));
    problems.extend(of_partitions(&few, "under min.insync.replicas", "writes with acks=all fail there"));
    problems.extend(of_partitions(&behind, "under-replicated", "one more failure may stop writes there"));
    for topic in metadata.topics.iter().filter(|topic| topic.error_code != 0) {
        let code = ErrorCode::from_code(topic.error_code).map_or("an unknown error", ErrorCode::name);
        let name = name_of(topic);
        if seen.hidden_topics.contains(&name) {
            problems.push(format!("a topic that you may not see has the error {code}."));
            continue;
        }
        let message = Message {
            fact: &format!("topic {name} has the error {code}"),
            consequence: "clients may be unable to use it",
            repair: &format!("see `ketcd topic describe {name}`"),
        };
        problems.push(message.to_string());
    }

    let mut warnings = each_once(seen.warnings.iter(), str::to_owned);
    if seen.lacks_topics() && !seen.fenced.is_empty() {
        warnings
            .push("the figures and the checks leave out the topics that you may not describe.".to_owned());
    }

    let repairs = repairs(&seen, &brokers, leaderless.count > 0, few.count + behind.count > 0);
    Report {
        cluster_id: metadata.cluster_id.as_ref().map(|id| id.to_string()),
        controller: Some(metadata.controller_id.0).filter(|id| *id >= 0),
        healthy: problems.is_empty(),
        problems,
        brokers,
        topics: metadata.topics.len(),
        partitions: partitions().count(),
        leaderless_partitions: leaderless.count,
        under_min_isr_partitions: few.count,
        under_replicated_partitions: behind.count,
        broker_problems: seen.problems,
        warnings,
        broker_warnings: seen.warnings,
        repairs,
    }
}

/// Names each section once. Causes, such as a disk, come before their consequences for partitions.
fn repairs(
    seen: &ClusterSnapshot,
    brokers: &[Broker],
    lacks_leaders: bool,
    lacks_replicas: bool,
) -> Vec<&'static str> {
    let reported = seen.problems.iter().chain(&seen.warnings);
    let of_brokers =
        reported.filter_map(|problem| ProblemKind::named(&problem.kind)).map(ProblemKind::repair);

    let has_broker = |state| brokers.iter().any(|broker| broker.state == state);
    let of_cluster = [
        (seen.metadata.controller_id.0 < 0, "docs/failures.md#there-is-no-controller"),
        (has_broker("away"), "docs/failures.md#a-broker-is-offline"),
        (has_broker("fenced"), "docs/failures.md#a-broker-is-fenced"),
        (has_broker("unreachable"), "docs/failures.md#a-client-cannot-connect"),
        (lacks_leaders, "docs/failures.md#a-partition-has-no-leader"),
        (lacks_replicas, "docs/failures.md#partitions-are-under-replicated"),
    ];
    let of_cluster = of_cluster.into_iter().filter_map(|(applies, section)| applies.then_some(section));

    let mut sections = Vec::new();
    for section in of_brokers.chain(of_cluster) {
        if !sections.contains(&section) {
            sections.push(section);
        }
    }
    sections
}

fn of_partitions(places: &Places, state: &str, consequence: &str) -> Option<String> {
    let fact = format!("{} {state}", count(places.count, "partition"));
    let Some(first) = places.names.first() else {
        return (places.count > 0).then(|| format!("{fact}, in topics that you may not see."));
    };
    let others = if places.names.len() < places.count { ", and others that you may not see" } else { "" };
    let message = Message {
        fact: &format!("{fact}: {}{others}", some(&places.names)),
        consequence,
        repair: &format!("see `ketcd why {first}`"),
    };
    Some(message.to_string())
}

/// Returns one line for all texts that have the same `key`, with the brokers that report them. All brokers
/// usually have the same etcd and the same settings.
fn each_once<'a>(reported: impl Iterator<Item = &'a BrokerProblem>, key: fn(&str) -> String) -> Vec<String> {
    let mut by_key: BTreeMap<String, (&str, Vec<String>)> = BTreeMap::new();
    for BrokerProblem { broker, text, .. } in reported {
        by_key.entry(key(text)).or_insert((text, Vec::new())).1.push(broker.to_string());
    }
    let line = |(text, brokers): (&str, Vec<String>)| {
        format!("{} {}: {text}", if brokers.len() == 1 { "broker" } else { "brokers" }, some(&brokers))
    };
    by_key.into_values().map(line).collect()
}

/// What is wrong with a broker that does not respond or is not registered, and the remedy.
fn offline_problem(seen: &ClusterSnapshot, broker: &Broker) -> Option<String> {
    let Broker { id, host, port, .. } = broker;
    if !broker.fenced && broker.reachable {
        return None;
    }
    if !broker.fenced {
        let message = Message {
            fact: &format!("broker {id} cannot be reached at {host}:{port}"),
            consequence: "clients on this machine cannot use the partitions that it leads",
            repair: "run `ketcd doctor`",
        };
        return Some(message.to_string());
    }
    if broker.reachable {
        // Its own problems have the consequence and the repair.
        return Some(format!("broker {id} runs at {host}:{port}, but is not registered in etcd."));
    }

    let mut known = match host.as_str() {
        "" => "it has replicas and is not registered".to_owned(),
        _ => format!("it was last seen at {host}:{port}"),
    };
    let logs = logs_to_undelete(&seen.deleted, *id);
    let may_name = seen.deleted.iter().all(|topic| !seen.hidden_topics.contains(topic.name.as_str()));
    let named = logs.as_deref().map(|logs| if may_name { logs } else { "the only logs of a deleted topic" });
    known.extend(named.map(|logs| format!(", and may have {logs}")));
    let is_empty = broker.replicas == 0 && !seen.lacks_topics();
    let removal = match is_empty {
        true if logs.is_some() => format!("run `ketcd cluster unregister {id} --yes`"),
        true => format!("run `ketcd cluster unregister {id}`"),
        false => {
            format!("add a broker if too few remain, and run `ketcd cluster drain {id} --replicas --wait`")
        }
    };

    let message = Message {
        fact: &format!("broker {id} is offline: {known}"),
        consequence: if is_empty {
            "the cluster still expects it to return"
        } else {
            "its replicas are out of sync"
        },
        repair: &format!("start it. If it is permanently gone, {removal}"),
    };
    Some(message.to_string())
}

/// All brokers: registered ones, fenced ones, and those that only have replicas.
fn brokers(seen: &ClusterSnapshot) -> Vec<Broker> {
    let away = |id| Broker { id, fenced: true, state: "away", ..Broker::default() };
    let mut brokers: BTreeMap<i32, Broker> = BTreeMap::new();
    for broker in seen.known_brokers() {
        let id = broker.node_id.0;
        let fenced = seen.fenced.contains_key(&id);
        let disks = seen.disks.get(&id);
        let status = seen.statuses.get(&id);
        brokers.insert(
            id,
            Broker {
                id,
                host: broker.host.to_string(),
                port: broker.port,
                rack: broker.rack.as_ref().map(|rack| rack.to_string()),
                size_bytes: disks.map(|disks| disks.iter().map(|disk| disk.size_bytes).sum()),
                reachable: if fenced { seen.running.contains(&id) } else { !seen.silent.contains(&id) },
                fenced,
                state: state_of(seen, id),
                version: status.map(|status| status.version.clone()),
                disks: disks.cloned().unwrap_or_default(),
                traffic: status.and_then(|status| status.traffic.last().copied()),
                ..Broker::default()
            },
        );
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

/// See [`Broker::state`].
fn state_of(seen: &ClusterSnapshot, id: i32) -> &'static str {
    let is_fenced = seen.fenced.contains_key(&id);
    match id {
        _ if is_fenced && seen.running.contains(&id) => "fenced",
        _ if is_fenced => "away",
        _ if seen.silent.contains(&id) => "unreachable",
        _ if seen.reports(id, ProblemKind::Draining) => "draining",
        _ if seen.reports(id, ProblemKind::Drained) => "drained",
        _ => "ok",
    }
}

/// The partitions that have a problem.
#[derive(Default)]
struct Places {
    count: usize,
    /// The names of those that the user may see.
    names: Vec<String>,
}

/// Finds the partitions for which `matches` is true.
fn places(seen: &ClusterSnapshot, matches: impl Fn(&str, &MetadataResponsePartition) -> bool) -> Places {
    // A message names only the first few, which should be the user's own, and the same ones each time.
    let mut topics: Vec<_> = seen.metadata.topics.iter().collect();
    topics.sort_by_cached_key(|topic| (topic.is_internal, name_of(topic)));

    let mut places = Places::default();
    for topic in topics {
        let name = name_of(topic);
        let is_seen = !seen.hidden_topics.contains(&name);
        for partition in topic.partitions.iter().filter(|partition| matches(&name, partition)) {
            places.count += 1;
            places.names.extend(is_seen.then(|| format!("{name}-{}", partition.partition_index)));
        }
    }
    places
}

/// The first [`NAMED_MAX`] names, and how many more there are.
pub fn some(places: &[String]) -> String {
    let shown = places.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    match places.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use ketcd_client::reports::Status;

    use super::*;

    /// Broker 3 is offline, and the metadata has no topic although the brokers have this many.
    fn with_offline_broker(topics: usize) -> Report {
        let status = Status { version: String::new(), traffic: Vec::new(), topics: Some(topics) };
        let fenced = [(3, ("kafka-3".to_owned(), 9092))].into();
        report(ClusterSnapshot { statuses: [(1, status)].into(), fenced, ..ClusterSnapshot::default() })
    }

    #[test]
    fn broker_is_not_called_empty_if_the_acls_hide_topics() {
        let advises_removal = |report: &Report| report.problems.iter().any(|it| it.contains("unregister"));
        assert!(advises_removal(&with_offline_broker(0)));

        let restricted = with_offline_broker(1);
        assert!(!advises_removal(&restricted) && restricted.warnings[0].contains("may not describe"));
    }

    #[test]
    fn outage_of_etcd_is_one_line_for_all_brokers() {
        let outage = |broker| BrokerProblem {
            broker,
            kind: ProblemKind::EtcdUnreachable.name().to_owned(),
            count: 1,
            text: format!("etcd is unreachable for {broker} s"),
        };
        let found = report(ClusterSnapshot { problems: [1, 2, 3].map(outage).into(), ..Default::default() });
        let outages: Vec<_> = found.problems.iter().filter(|line| line.contains("unreachable")).collect();
        assert_eq!(outages, ["brokers 1, 2, 3: etcd is unreachable for 1 s"]);
    }

    #[test]
    fn long_partition_list_is_shortened() {
        let names: Vec<String> = (0..7).map(|n| format!("t-{n}")).collect();
        assert_eq!(some(&names), "t-0, t-1, t-2, t-3, t-4 and 2 more");
    }
}
