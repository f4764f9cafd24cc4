//! The state of a partition and why it changed last, as a broker tells it.

use ketcd_client::reports::{PartitionReport, WHY};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;

use super::prelude::*;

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

pub fn no_such_partition(name: &str, partitions: usize) -> Error {
    Error::failure(format!("topic {name:?} has {}", count(partitions, "partition")))
}
