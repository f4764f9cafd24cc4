//! Frees a disk that has filled while the store of tiered topics was away. Followers learn from their fetches what the leader has evicted, but
//! one that cannot write is offline and does not fetch. So it asks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::debug;
use tokio_util::sync::CancellationToken;

use crate::broker::context::BrokerContext;
use crate::broker::peers::{AtLatestVersion, Peers};
use crate::client::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::client::messages::{BrokerId, ListOffsetsRequest, TopicName};
use crate::metadata::image::{ClusterImage, PartitionImage, SelectedTopics};
use crate::replication::{OfflineReason, Partition};
use crate::types::Offset;

const INTERVAL: Duration = Duration::from_secs(1);
const CONCURRENT_MAX: usize = 16;
/// The timestamps with which ListOffsets asks for the start of the local log, and for the high watermark.
const EARLIEST_LOCAL: i64 = -4;
const LATEST: i64 = -1;

/// Runs until `stop`.
pub async fn run(cx: Arc<BrokerContext>, peers: Arc<Peers>, stop: CancellationToken) {
    let mut tiered = SelectedTopics::new(ClusterImage::is_tiered);
    let rounds = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let image = cx.image();
            let mut full = Vec::new();
            for topic in tiered.of(&image).filter_map(|topic| cx.partitions.topic_by_id(topic.id)) {
                full.extend(topic.partitions().filter(|partition| is_full(partition)).cloned());
            }

            for some in full.chunks(CONCURRENT_MAX) {
                join_all(some.iter().map(|partition| evict(&cx, &peers, &image, partition))).await;
            }
        }
    };
    stop.run_until_cancelled(rounds).await;
}

fn is_full(partition: &Partition) -> bool {
    matches!(partition.offline_state(), Some((OfflineReason::NotWritten, _)))
        && partition.log().size_bytes() > 0
}

/// After a failure, the next round tries again.
async fn evict(cx: &BrokerContext, peers: &Peers, image: &ClusterImage, partition: &Partition) -> Option<()> {
    let state = image.partition(partition.topic_id(), partition.name().partition)?;
    if state.isr.iter().any(|replica| replica.id == cx.id()) {
        return None;
    }

    // ORDER: the replica may come back and append while the leader is asked.
    let log_end = partition.log().log_end_offset();
    let start = ask_leader(peers, partition, state, EARLIEST_LOCAL).await?;
    let needed_end = if gives_way(cx, partition, state, start) {
        start
    } else {
        ask_leader(peers, partition, state, LATEST).await.unwrap_or(log_end)
    };

    let evicted = partition.evict_while_offline(state.leader_epoch, start..needed_end, log_end).await;
    evicted
        .inspect_err(
            |error| debug!(partition = %partition.name(), %error, "a full replica keeps evicted records"),
        )
        .ok()
}

/// Whether the replica gives up the rest of a segment that is partly evicted. Too few replicas are in sync to end an open transaction
/// there, and no clean election needs this one.
fn gives_way(
    cx: &BrokerContext,
    partition: &Partition,
    state: &PartitionImage,
    leader_start: Offset,
) -> bool {
    let is_spare = !state.elr.is_empty() && state.elr.iter().all(|replica| replica.id != cx.id());
    is_spare && partition.log().log_start_offset() == leader_start && partition.log().begins_inside_segment()
}

async fn ask_leader(
    peers: &Peers,
    partition: &Partition,
    state: &PartitionImage,
    timestamp: i64,
) -> Option<Offset> {
    let name = partition.name();
    let asked = ListOffsetsPartition::default()
        .with_partition_index(name.partition)
        .with_current_leader_epoch(state.leader_epoch.get())
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(name.topic.to_string().into()))
        .with_partitions(vec![asked]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);

    let response = peers.ask_broker(state.leader?.id, &AtLatestVersion(request)).await.ok()?;
    let listed = response.topics.first()?.partitions.first().filter(|listed| listed.error_code == 0)?;
    Offset::new(listed.offset)
}
