//! The state of a partition and why it changed last, as a broker tells it.

use ketcd_base::types::Millis;
use ketcd_client::reports::{AuditEntry, HistoryFilter, PartitionReport, WHY};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;

use super::history;
use super::prelude::*;
use super::topic::deleted::{deleted, time};

/// How many of a topic's last changes are searched for its deletion. Its ACLs may have changed since.
const ENTRIES_MAX: usize = 1_000;

/// Asks the bootstrap broker about a partition of the topic `name`.
pub async fn from_broker(cluster: &mut Cluster, name: &str, index: usize) -> Outcome<PartitionReport> {
    let partitions = cluster.topic(name).await?.partitions.len();
    if index >= partitions {
        return Err(no_such_partition(name, partitions));
    }
    let report = cluster.first.report(&Resource::Topic(name.to_owned()), &WHY, &index).await;
    ReportError::if_supported(report)?.ok_or_else(|| {
        let error = Error::failure("this broker does not say why a partition has changed");
        error.at(cluster.address()).help(format!("for Apache Kafka: ketcd topic describe {name}"))
    })
}

/// Asks what has become of a topic that does not exist. What the user may not read is left out.
pub async fn deletion_of(cluster: &mut Cluster, name: &str) -> Option<Error> {
    let filter =
        HistoryFilter { topic: Some(name.to_owned()), most: ENTRIES_MAX, ..HistoryFilter::default() };
    let history = history::read(cluster, &filter).await.ok();
    let kept =
        deleted(cluster).await.unwrap_or_default().into_iter().filter(|topic| topic.name.as_str() == name);
    deleted_topic(
        name,
        &history.map(|it| it.entries).unwrap_or_default(),
        kept.map(|topic| topic.until_ms).max(),
    )
}

/// Returns the error for a topic that was deleted, or `None` if nothing shows a deletion. `entries` is the
/// topic's history, and the topic can be undeleted until `kept_until_ms`.
pub fn deleted_topic(name: &str, entries: &[AuditEntry], kept_until_ms: Option<Millis>) -> Option<Error> {
    let what = format!("deleted topic {name}");
    let deletion = entries.iter().rfind(|entry| entry.what == what);
    let cause = match deletion {
        Some(AuditEntry { who, at, .. }) => format!("topic {name:?} was deleted by {who} at {at}"),
        None if kept_until_ms.is_some() => format!("topic {name:?} was deleted"),
        None => return None,
    };

    let error = Error::failure(cause).help(match kept_until_ms {
        Some(until_ms) => format!("bring it back before {}: ketcd topic undelete {name}", time(until_ms)),
        None => "ketcd topic undelete cannot bring it back, because the deletion is final".to_owned(),
    });
    Some(error.help(format!("show all its changes: ketcd history --topic {name}")))
}

pub fn no_such_partition(name: &str, partitions: usize) -> Error {
    Error::failure(format!("topic {name:?} has {}", count(partitions, "partition")))
}
