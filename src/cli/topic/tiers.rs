//! Shows what the partitions of a tiered topic have on their leaders' disks and in the bucket, for
//! `ketcd topic describe`.

use ketcd_client::reports::TierReport;
use ketcd_operations::topic::tiers::reports;

use crate::prelude::*;

/// Prints how much each topic has in the bucket. A command does this before it asks for a confirmation,
/// because the sizes of the replicas do not show what is at stake.
pub async fn mention_bucket(cluster: &mut Cluster, topics: &[MetadataResponseTopic]) {
    for (topic, partitions) in reports(cluster, topics).await {
        let size_bytes =
            partitions.values().filter_map(|report| report.remote).map(|remote| remote.size_bytes).sum();
        if size_bytes > 0 {
            message!("topic {topic} has {} in the bucket", words::bytes(size_bytes));
        }
    }
}

pub fn table(reports: &[&TierReport]) -> Table {
    let table =
        Table::new(&["PARTITION", "LOCAL-START", "LOCAL-SIZE", "REMOTE-END", "REMOTE-SIZE", "NOT-COPIED"]);
    table.rows(reports.iter(), |it| {
        let end = it.remote.filter(|remote| remote.remote_segments > 0).map(|remote| remote.end);
        let remote = it.remote.map_or_else(|| "unknown".to_owned(), |remote| words::bytes(remote.size_bytes));
        let local = words::bytes(it.local_size_bytes);
        let uncopied = words::bytes(it.uncopied_bytes);
        json!([it.partition, it.local_start, local, end, remote, uncopied])
    })
}
