//! The traffic of a cluster: adds up the samples that the brokers keep.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_client::reports::{STATUS, Sample, Status};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;

use super::snapshot::fenced;
use crate::prelude::*;

/// The traffic of all brokers at one time, as `-o json` prints it.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Total {
    #[serde(flatten)]
    pub sample: Sample,
    /// The brokers whose figures are missing in the sums. A broker keeps them in memory, so it has none while
    /// it is down, and none from before its start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_brokers: Vec<i32>,
}

/// The traffic of the cluster, the oldest sample first.
pub async fn traffic(cluster: &mut Cluster) -> Outcome<Vec<Total>> {
    let mut histories = BTreeMap::new();
    let brokers = cluster.brokers().await?;
    let known: BTreeSet<i32> = fenced(cluster).await?.into_keys().chain(brokers.iter().copied()).collect();
    cluster.find_unreachable().await;
    for id in brokers {
        let status = status_of(cluster, id).await;
        match cluster.gaps.note(status) {
            Ok(status) => histories.extend(status.map(|status| (id, status.traffic))),
            Err(_) => cluster.disconnect(id),
        }
    }
    if histories.is_empty() {
        return Err(Error::failure("no broker reports its traffic")
            .at(cluster.address())
            .help("this needs the DescribeConfigs permission on the cluster")
            .help("for Apache Kafka: ketcd topic list --rate"));
    }
    Ok(sum(&known, &histories))
}

/// `None` if the broker does not report it.
pub async fn status_of(cluster: &mut Cluster, id: i32) -> Outcome<Option<Status>> {
    let status = cluster.broker(id).await?.report(&Resource::Broker(id), &STATUS, &()).await;
    Ok(ReportError::if_supported(status)?)
}

/// Adds up the `histories` of some of the cluster's `brokers`.
fn sum(brokers: &BTreeSet<i32>, histories: &BTreeMap<i32, Vec<Sample>>) -> Vec<Total> {
    // A later sample lacks a broker that has not taken it yet.
    let complete_ms = histories.values().filter_map(|history| Some(history.last()?.at_ms)).min();
    let mut totals = BTreeMap::new();
    for (id, history) in histories {
        for sample in history.iter().filter(|sample| Some(sample.at_ms) <= complete_ms) {
            let total = totals.entry(sample.at_ms).or_insert_with(|| Total {
                sample: Sample { at_ms: sample.at_ms, ..Sample::default() },
                missing_brokers: brokers.iter().copied().collect(),
            });
            total.missing_brokers.retain(|missing| missing != id);
            total.sample.records_in += sample.records_in;
            total.sample.bytes_in += sample.bytes_in;
            total.sample.records_out += sample.records_out;
            total.sample.bytes_out += sample.bytes_out;
        }
    }
    totals.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_end_at_the_last_sample_of_all_brokers_and_name_the_brokers_that_they_lack() {
        let sample = |at_ms, records_in| Sample { at_ms, records_in, ..Sample::default() };
        let old = vec![sample(5, 1.0), sample(10, 2.0), sample(15, 4.0)];
        let histories = [(1, old), (2, vec![sample(10, 8.0)]), (3, Vec::new())].into();
        let expected = [
            Total { sample: sample(5, 1.0), missing_brokers: vec![2, 3, 4] },
            Total { sample: sample(10, 10.0), missing_brokers: vec![3, 4] },
        ];
        assert_eq!(sum(&[1, 2, 3, 4].into(), &histories), expected);
    }
}
