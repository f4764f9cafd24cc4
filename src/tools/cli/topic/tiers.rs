//! What the partitions of a tiered topic have on their leaders' disks and in the bucket, for `ketcd topic describe`.

use std::collections::BTreeMap;

use crate::cli::client::by_leader;
use crate::cli::prelude::*;
use crate::client::admin::configs::Resource;
use crate::client::reports::{TIERS_ENTRY, TierReport};

/// By partition. Empty with Apache Kafka, which does not know the entry.
pub async fn reports(cluster: &mut Cluster, topic: &MetadataResponseTopic) -> BTreeMap<i32, TierReport> {
    let resource = Resource::Topic(name_of(topic)).query(Some(&[TIERS_ENTRY]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let requests: Vec<_> = by_leader(topic).into_keys().map(|leader| (leader, request.clone())).collect();
    let mut reports = BTreeMap::new();
    for (_, response) in cluster.poll_brokers(requests).await {
        let Ok(response) = cluster.gaps.note(response) else { continue };
        let entries = response.results.into_iter().flat_map(|result| result.configs);
        for entry in entries.filter(|entry| entry.name.as_str() == TIERS_ENTRY) {
            let led = serde_json::from_str::<Vec<TierReport>>(entry.value.as_deref().unwrap_or_default());
            let led = cluster.gaps.note(led.map_err(CliError::from)).unwrap_or_default();
            reports.extend(led.into_iter().map(|report| (report.partition, report)));
        }
    }
    reports
}

/// Before a confirmation: the sizes of the replicas do not show what is at stake.
pub async fn mention_bucket(cluster: &mut Cluster, topic: &MetadataResponseTopic) {
    let remote = reports(cluster, topic).await.into_values().filter_map(|report| report.remote);
    if let size @ 1.. = remote.map(|remote| remote.size_bytes).sum() {
        message!("topic {} has {} in the bucket", name_of(topic), output::bytes(size));
    }
}

pub fn table(reports: &[&TierReport]) -> Table {
    let table =
        Table::new(&["PARTITION", "LOCAL-START", "LOCAL-SIZE", "REMOTE-END", "REMOTE-SIZE", "NOT-COPIED"]);
    table.rows(reports.iter(), |it| {
        let end = it.remote.filter(|remote| remote.pieces > 0).map(|remote| remote.end);
        let remote =
            it.remote.map_or_else(|| "unknown".to_owned(), |remote| output::bytes(remote.size_bytes));
        let (local, uncopied) = (output::bytes(it.local_size_bytes), output::bytes(it.uncopied_bytes));
        json!([it.partition, it.local_start, local, end, remote, uncopied])
    })
}
