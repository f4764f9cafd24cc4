//! The traffic of a cluster: adds up the samples that the brokers keep.

use std::collections::BTreeMap;

use ketcd_client::reports::{STATUS, Sample, Status};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;

use crate::prelude::*;

/// The traffic of all brokers that respond, the oldest sample first.
pub async fn traffic(cluster: &mut Cluster) -> Outcome<Vec<Sample>> {
    let mut histories = Vec::new();
    let brokers = cluster.brokers().await?;
    cluster.find_unreachable().await;
    for id in brokers {
        let status = status_of(cluster, id).await;
        match cluster.gaps.note(status) {
            Ok(status) => histories.extend(status.map(|status| status.traffic)),
            Err(_) => cluster.disconnect(id),
        }
    }
    if histories.is_empty() {
        return Err(Error::failure("no broker reports its traffic")
            .at(cluster.address())
            .help("this needs the DescribeConfigs permission on the cluster")
            .help("for Apache Kafka: ketcd topic list --rate"));
    }
    Ok(sum(&histories))
}

/// `None` if the broker does not report it.
pub async fn status_of(cluster: &mut Cluster, id: i32) -> Outcome<Option<Status>> {
    let status = cluster.broker(id).await?.report(&Resource::Broker(id), &STATUS, &()).await;
    Ok(ReportError::if_supported(status)?)
}

fn sum(histories: &[Vec<Sample>]) -> Vec<Sample> {
    // A later sample lacks a broker that has not taken it yet.
    let complete_ms = histories.iter().filter_map(|history| Some(history.last()?.at_ms)).min();
    let mut sums = BTreeMap::new();
    for sample in histories.iter().flatten().filter(|sample| Some(sample.at_ms) <= complete_ms) {
        let sum = sums.entry(sample.at_ms).or_insert(Sample { at_ms: sample.at_ms, ..Sample::default() });
        sum.records_in += sample.records_in;
        sum.bytes_in += sample.bytes_in;
        sum.records_out += sample.records_out;
        sum.bytes_out += sample.bytes_out;
    }
    sums.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_added_up_to_the_last_one_that_all_brokers_have() {
        let sample = |at_ms, records_in| Sample { at_ms, records_in, ..Sample::default() };
        let old = vec![sample(5, 1.0), sample(10, 2.0), sample(15, 4.0)];
        assert_eq!(sum(&[old, vec![sample(10, 8.0)], Vec::new()]), [sample(5, 1.0), sample(10, 10.0)]);
    }
}
