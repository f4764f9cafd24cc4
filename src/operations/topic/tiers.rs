//! What the partitions of tiered topics have on their leaders' disks and in the bucket.

use std::collections::BTreeMap;

use ketcd_client::reports::{TIERS, TierReport};
use ketcd_client::requests::configs::Resource;

use crate::client::by_leader;
use crate::prelude::*;

/// By topic and partition. Empty with Apache Kafka, which does not know the entry.
pub async fn reports(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> BTreeMap<String, BTreeMap<i32, TierReport>> {
    let mut requests = BTreeMap::<i32, DescribeConfigsRequest>::new();
    for topic in topics {
        let resource = Resource::Topic(name_of(topic)).query(Some(&[TIERS.name]));
        for leader in by_leader(topic).into_keys() {
            requests.entry(leader).or_default().resources.push(resource.clone());
        }
    }

    let mut reports = BTreeMap::<String, BTreeMap<i32, TierReport>>::new();
    for (_, response) in cluster.poll_brokers(Vec::from_iter(requests)).await {
        let Ok(response) = cluster.gaps.note(response) else { continue };
        for result in response.results {
            let Some(entry) = result.configs.iter().find(|entry| entry.name.as_str() == TIERS.name) else {
                continue;
            };
            let led = TIERS.decode(entry.value.as_deref().unwrap_or_default());
            let led = cluster.gaps.note(led.map_err(Error::from)).unwrap_or_default();

            let of_topic = reports.entry(result.resource_name.to_string()).or_default();
            of_topic.extend(led.into_iter().map(|report| (report.partition, report)));
        }
    }
    reports
}
