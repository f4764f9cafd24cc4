//! Which part of a broker gives each of the [reports](ketcd_client::reports) that DescribeConfigs returns
//! about it.

use std::sync::LazyLock;

use ketcd_base::types::TopicPartition;
use ketcd_broker::admin::assignment::Hosts;
use ketcd_broker::election::{by_logs, damaged};
use ketcd_broker::{Broker, links};
use ketcd_client::reports::{
    DAMAGED, DELETED_TOPICS, HOLES, LINK, LOGS, LOSSES, NODES, OFFLINE_BROKERS, PROBLEMS, REMOVALS,
    RESTORED_LOGS, Report, STATUS, STRAYS, WARNINGS,
};
use ketcd_config::key::Kind;
use ketcd_config::{ConfigRow, ConfigSource};
use serde::Serialize;

/// An entry that a broker reports about itself. Every Kafka client can read it.
pub struct BrokerReport {
    pub name: &'static str,
    /// May wait for a disk.
    json: Box<dyn Fn(&Broker) -> String + Send + Sync>,
    documentation: &'static str,
}

pub static BROKER_REPORTS: LazyLock<Vec<BrokerReport>> = LazyLock::new(|| {
    vec![
        BrokerReport::new(
            PROBLEMS,
            |broker| broker.reports.problems(),
            "Problems of this broker that an operator should solve, as JSON; not a setting",
        ),
        BrokerReport::new(
            WARNINGS,
            |broker| broker.reports.warnings(),
            "Risks that this broker sees and that are not yet failures, as JSON; not a setting",
        ),
        BrokerReport::new(
            STATUS,
            |broker| broker.reports.status(),
            "Version of this broker and its traffic in the last ten minutes, as JSON; not a setting",
        ),
        BrokerReport::new(
            NODES,
            |broker| broker.reports.nodes(),
            "The node (broker.node) of each registered broker that has one, as JSON; not a setting",
        ),
        BrokerReport::new(
            OFFLINE_BROKERS,
            |broker| Hosts::of(&broker.image()).offline().map(|id| id.get()).collect(),
            "The offline brokers that may get new replicas, as JSON; not a setting",
        ),
        BrokerReport::new(
            STRAYS,
            |broker| broker.strays.stray_logs(),
            "Logs on this broker whose topic is not in etcd, as JSON; not a setting",
        ),
        BrokerReport::new(
            LOSSES,
            |broker| broker.replicas.report_losses(),
            "Records that this broker has lost, or leads with damage, as JSON; not a setting",
        ),
        BrokerReport::new(
            DAMAGED,
            |broker| damaged::own(&broker.cx),
            "Replicas on this broker that are known to have damaged records, as JSON; not a setting",
        ),
        BrokerReport::new(
            DELETED_TOPICS,
            |broker| broker.admin.deleted_topics(),
            "Deleted topics that can be undeleted, as JSON; not a setting",
        ),
        BrokerReport::new(
            RESTORED_LOGS,
            |broker| vec![broker.restore.report_logs()],
            "All logs on this broker that a restore of etcd concerns, as JSON; not a setting",
        ),
    ]
});

impl BrokerReport {
    fn new<T: Serialize + 'static>(
        report: Report<T>,
        value: fn(&Broker) -> T,
        documentation: &'static str,
    ) -> Self {
        Self { name: report.name, json: Box::new(move |broker| report.encode(&value(broker))), documentation }
    }

    /// Most reports are expensive, so a request for all keys does not get them.
    pub fn is_only_by_name(&self) -> bool {
        self.name != PROBLEMS.name
    }

    /// Reported as a default, so that tools that compare configurations ignore it.
    pub fn row(&self, broker: &Broker) -> ConfigRow {
        ConfigRow {
            name: self.name,
            value: Some((self.json)(broker)),
            read_only: true,
            source: ConfigSource::Default,
            sensitive: false,
            synonyms: Vec::new(),
            kind: Kind::String,
            documentation: self.documentation,
        }
    }
}

/// Whether `name` is a question of another broker.
pub fn has_argument(name: &str) -> bool {
    [HOLES.name, LINK.name, LOGS.name, REMOVALS.name].iter().any(|prefix| name.starts_with(prefix))
}

/// The response to such a question. `None` if its argument cannot be read.
pub fn with_argument(broker: &Broker, name: &str) -> Option<String> {
    if let Some(probe) = LINK.argument_in(name) {
        let probe = serde_json::from_str(probe).ok()?;
        return Some(LINK.encode(&links::respond(&broker.cx, &probe)));
    }
    if let Some(question) = HOLES.argument_in(name) {
        let question = serde_json::from_str(question).ok()?;
        return Some(HOLES.encode(&broker.replicas.report_holes(&question)));
    }
    if let Some(partitions) = LOGS.argument_in(name) {
        let partitions: Vec<_> = serde_json::from_str(partitions).ok()?;
        return Some(LOGS.encode(&by_logs::report(&broker.cx, &partitions)));
    }

    let partition = TopicPartition::from_directory_name(REMOVALS.argument_in(name)?)?;
    Some(REMOVALS.encode(&broker.reports.own_removals(&partition)))
}
