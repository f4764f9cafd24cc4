//! `ketcd cluster`: shows the state of the cluster; elects leaders; drains, rebalances and unregisters
//! brokers.

mod accept_loss;
mod drain;
mod elect;
mod features;
mod preview;
mod rebalance;
pub mod traffic;
mod unregister;

use ketcd_operations::cluster::{Report, state};

use crate::prelude::*;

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
        /// Elect the preferred leaders, or with --unclean the most complete replica of partitions without a
        /// leader
        Elect(elect::ElectArgs) => elect::run,
        /// Accept the loss of damaged and missing records, so that consumers skip them
        AcceptLoss(accept_loss::AcceptLossArgs) => accept_loss::run,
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

/// Runs the command.
pub async fn run(args: ClusterArgs) -> Outcome {
    if let Some(view) = args.view {
        return view.run().await;
    }
    let report = state(&mut connect(&args.common.connect).await?).await?;
    args.common.output.print(&report, |format| match format {
        Format::Plain => brokers_table(&report, format),
        _ => health(&report) + brokers_table(&report, format),
    })
}

async fn list_brokers(args: ViewArgs) -> Outcome {
    let report = state(&mut connect(&args.common.connect).await?).await?;
    args.common.output.print(&report.brokers, |format| brokers_table(&report, format))
}

async fn check_health(args: ViewArgs) -> Outcome {
    let report = state(&mut connect(&args.common.connect).await?).await?;
    args.common.output.print(&report, |_| health(&report))?;
    if report.healthy { Ok(()) } else { Err(Error::reported(ErrorKind::Failed)) }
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

/// The summary, every problem and every warning, and where the manual has their repairs.
fn health(report: &Report) -> Screen {
    let problems = report.problems.iter().map(|problem| format!("  ! {problem}"));
    let warnings = report.warnings.iter().map(|warning| format!("  warning: {warning}"));
    let repairs = report.repairs.iter().map(|section| format!("  see {section}"));
    Screen::line(sentence(report)) + problems.chain(warnings).chain(repairs).collect()
}

fn brokers_table(report: &Report, format: Format) -> Screen {
    let table = Table::new(&["ID", "ADDRESS", "RACK", "LEADERS", "DISK", "STATE"]);
    let table = table.wide(&["REPLICAS", "CONTROLLER"]).rows(&report.brokers, |broker| {
        let address = (!broker.host.is_empty()).then(|| format!("{}:{}", broker.host, broker.port));
        let disk = broker.size_bytes.map(words::bytes);
        let controller = (report.controller == Some(broker.id)).then_some("yes");
        let state = output::state_label(broker.state, format);
        json!([broker.id, address, broker.rack, broker.leaders, disk, state, broker.replicas, controller])
    });
    table.render(format)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use ketcd_client::StrBytes;
    use ketcd_client::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };
    use ketcd_client::messages::{BrokerId, MetadataResponse, TopicName};
    use ketcd_operations::cluster::report;
    use ketcd_operations::cluster::snapshot::{BrokerProblem, ClusterSnapshot, Disk};
    use ketcd_operations::topic::in_sync::InSyncNeeds;

    use super::*;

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
            in_sync: InSyncNeeds { min_isr: BTreeMap::from([("t".to_owned(), 2)]), ..InSyncNeeds::default() },
            ..seen(metadata)
        });
        assert!(!report.healthy);
        assert_eq!(
            health(&report),
            "\
cluster dev-7f3a  NOT HEALTHY  1 broker  1 topic  1 partition  1 under-replicated  1 under min ISR  1 \
without leader
  ! no controller is elected. Replicas are not replaced or rebalanced. Check etcd: `etcdctl endpoint status \
--cluster`.
  ! broker 0 cannot be reached at localhost:9092. Clients on this machine cannot use the partitions that it \
leads. Run `ketcd doctor`.
  ! broker 7 is offline: it has replicas and is not registered. Its replicas are out of sync. Start it. If \
it is permanently gone, add a broker if too few remain, and run `ketcd cluster drain 7 --replicas --wait`.
  ! broker 8 is offline: it was last seen at old:9092. The cluster still expects it to return. Start it. If \
it is permanently gone, run `ketcd cluster unregister 8`.
  ! broker 0: /a is full
  ! 1 partition without a leader: t-0. Clients can neither write nor read there. See `ketcd why t-0`.
  ! 1 partition under min.insync.replicas: t-0. Writes with acks=all fail there. See `ketcd why t-0`.
  ! 1 partition under-replicated: t-0. One more failure may stop writes there. See `ketcd why t-0`.
  see docs/failures.md#a-disk-is-full
  see docs/failures.md#there-is-no-controller
  see docs/failures.md#a-broker-is-offline
  see docs/failures.md#a-client-cannot-connect
  see docs/failures.md#a-partition-has-no-leader
  see docs/failures.md#partitions-are-under-replicated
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
        let in_sync = InSyncNeeds { min_isr: min_isr.clone(), ..InSyncNeeds::default() };
        let before = report(ClusterSnapshot { in_sync, ..seen(metadata.clone()) });
        assert_eq!((before.under_min_isr_partitions, before.under_replicated_partitions), (1, 1));
        assert!(
            report(ClusterSnapshot { in_sync: InSyncNeeds { min_isr, adding }, ..seen(metadata) }).healthy
        );
    }
}
