//! What the partitions of a tiered topic have on their leaders' disks and in the bucket.

use std::collections::BTreeMap;

use crate::admin::client::by_leader;
use crate::admin::prelude::*;
use crate::client::admin::configs::Resource;
use crate::client::reports::{TIERS, TierReport};

/// By partition. Empty with Apache Kafka, which does not know the entry.
pub async fn reports(cluster: &mut Cluster, topic: &MetadataResponseTopic) -> BTreeMap<i32, TierReport> {
    let resource = Resource::Topic(name_of(topic)).query(Some(&[TIERS.name]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let requests: Vec<_> = by_leader(topic).into_keys().map(|leader| (leader, request.clone())).collect();
    let mut reports = BTreeMap::new();
    for (_, response) in cluster.poll_brokers(requests).await {
        let Ok(response) = cluster.gaps.note(response) else { continue };
        let entries = response.results.into_iter().flat_map(|result| result.configs);
        for entry in entries.filter(|entry| entry.name.as_str() == TIERS.name) {
            let led = TIERS.decode(entry.value.as_deref().unwrap_or_default());
            let led = cluster.gaps.note(led.map_err(Error::from)).unwrap_or_default();
            reports.extend(led.into_iter().map(|report| (report.partition, report)));
        }
    }
    reports
}
