//! The state of a partition and why it changed last, as a broker tells it.

use ketcd_client::admin::configs::{self, Resource};
use ketcd_client::reports::{PartitionReport, WHY};

use super::prelude::*;

/// Asks the bootstrap broker about a partition of the topic `name`.
pub async fn from_broker(cluster: &mut Cluster, name: &str, index: usize) -> Outcome<PartitionReport> {
    let partitions = cluster.topic(name).await?.partitions.len();
    if index >= partitions {
        return Err(no_such_partition(name, partitions));
    }
    let key = WHY.name_for(index);
    let values =
        configs::describe_one(&mut cluster.first, &Resource::Topic(name.to_owned()), Some(&[&key])).await?;
    let report = values.into_iter().find(|one| one.key == key).and_then(|one| WHY.decode(&one.value?).ok());
    report.ok_or_else(|| {
        Error::failure("this broker does not say why a partition has changed")
            .at(cluster.address())
            .help(format!("for Apache Kafka: ketcd topic describe {name}"))
    })
}

pub fn no_such_partition(name: &str, partitions: usize) -> Error {
    Error::failure(format!("topic {name:?} has {}", count(partitions, "partition")))
}
