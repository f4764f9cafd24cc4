//! Frees disk space in followers that cannot write.
//!
//! A follower normally learns from its fetches which records the leader has removed through DeleteRecords,
//! retention or tiering. A follower with a full disk is offline and does not fetch. So this task asks the
//! leaders for their log start offsets, deletes the earlier records, and tells the leaders what it has
//! deleted.
//!
//! For example, a full follower has the offsets from 0 to 1,000, and an operator deletes the records before
//! 900 on the leader. In the next round, the follower moves its log start to 900 too. If all its records are
//! in one segment, that frees no space. A later round then empties the log, provided that the partition can
//! do without this copy ([`full::decide`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream;
use ketcd_base::debug;
use ketcd_base::types::{BrokerId, Offset};
use ketcd_client::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use ketcd_client::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ketcd_client::messages::{self, FetchRequest, ListOffsetsRequest, TopicName};
use ketcd_metadata::image::{ClusterImage, PartitionImage};
use ketcd_replication::lifecycle::full::{self, Emptying, Freeing, FullLog};
use ketcd_replication::{OfflineReason, Partition};
use tokio_util::sync::CancellationToken;

use super::Replicas;
use crate::peers::AtLatestVersion;

const INTERVAL: Duration = Duration::from_secs(1);
const CONCURRENT_MAX: usize = 16;
/// The timestamp with which ListOffsets asks for the start of the local log.
const EARLIEST_LOCAL: i64 = -4;
/// The timestamp with which ListOffsets asks for the high watermark.
const LATEST: i64 = -1;
/// An offset beyond the end of every log.
const BEYOND_END: i64 = i64::MAX;

/// A replica of this broker that is offline because it cannot write.
struct FullFollower {
    partition: Arc<Partition>,
    state: Arc<PartitionImage>,
    /// Whether the replica could be elected ([`full::could_lead`]).
    could_lead: bool,
}

/// Frees space in the full followers once a second, until `stop` is cancelled. After a failure, the next
/// round tries again.
pub async fn run(replicas: Arc<Replicas>, stop: CancellationToken) {
    let rounds = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let by_leader = full_followers(&replicas, &replicas.cx.image());
            join_all(by_leader.iter().map(|(leader, full)| follow_starts(&replicas, *leader, full))).await;
        }
    };
    stop.run_until_cancelled(rounds).await;
}

/// Returns this broker's followers that are offline because they cannot write, grouped by their leaders.
fn full_followers(replicas: &Replicas, image: &ClusterImage) -> BTreeMap<BrokerId, Vec<FullFollower>> {
    let me = replicas.cx.id();
    let mut by_leader: BTreeMap<BrokerId, Vec<FullFollower>> = BTreeMap::new();
    for partition in replicas.partition_events.troubled.all() {
        let is_full = matches!(partition.offline_state(), Some((OfflineReason::NotWritten, _)));
        if !is_full || !partition.log().is_recovered() {
            continue;
        }

        let Some(topic) = image.topic_by_id(partition.topic_id()) else { continue };
        let Some(state) = topic.partition(partition.name().partition).cloned() else { continue };
        let Some(leader) = state.leader.filter(|leader| leader.id != me) else { continue };
        let could_lead = full::could_lead(&state, me, replicas.cx.election_rules(image, topic));
        by_leader.entry(leader.id).or_default().push(FullFollower { partition, state, could_lead });
    }
    by_leader
}

/// Removes from the followers in `full` the records that their `leader` has removed, and reports their new
/// log start offsets to that leader.
async fn follow_starts(replicas: &Replicas, leader: BrokerId, full: &[FullFollower]) {
    let starts = list_offsets(replicas, leader, full, EARLIEST_LOCAL).await;
    stream::iter(starts.into_iter().enumerate())
        .for_each_concurrent(CONCURRENT_MAX, |(at, start)| async move {
            if let Some((follower, start)) = full.get(at).zip(start) {
                free(replicas, leader, follower, start).await;
            }
        })
        .await;

    report_starts(replicas, leader, full).await;
}

/// Takes the next step that frees space in a follower whose leader's local log begins at `start`.
async fn free(replicas: &Replicas, leader: BrokerId, follower: &FullFollower, start: Offset) {
    let FullFollower { partition, state, .. } = follower;
    // ORDER: the log end is read before the leader is asked for its high watermark. If the replica comes back
    // and appends meanwhile, the changed end keeps the log from being emptied.
    let log_end = partition.log().log_end_offset();
    let log_start = partition.log().log_start_offset();

    let freed = match full::next_step(&(log_start..log_end), start) {
        Freeing::Trim => partition.trim_while_offline(state.leader_epoch, start).await,
        Freeing::ConsiderEmptying if may_be_emptied(replicas, leader, follower).await => {
            partition.empty_while_offline(state.leader_epoch, start, log_end).await
        }
        Freeing::ConsiderEmptying | Freeing::Nothing => Ok(()),
    };
    if let Err(error) = freed {
        debug!(
            partition = %partition.name(), %error,
            "a full replica keeps records that its leader has removed"
        );
    }
}

/// Returns whether a follower whose log begins where its leader's does should give up its remaining records
/// too. Those records keep their whole segment on the disk, and that may be the log's only segment.
async fn may_be_emptied(replicas: &Replicas, leader: BrokerId, follower: &FullFollower) -> bool {
    let FullFollower { partition, state, .. } = follower;
    let log = FullLog {
        is_mostly_deleted: partition.log().is_mostly_deleted(),
        begins_inside_segment: partition.log().begins_inside_segment(),
        is_tiered: partition.tier().is_some(),
    };
    match full::decide(&replicas.cx.image(), state, replicas.cx.id(), log) {
        Emptying::No => false,
        Emptying::Yes => true,
        Emptying::IfUncommitted => {
            let listed = list_offsets(replicas, leader, std::slice::from_ref(follower), LATEST).await;
            let log_start = partition.log().log_start_offset();
            matches!(listed.as_slice(), [Some(high_watermark)] if *high_watermark <= log_start)
        }
    }
}

/// Asks `leader` for the offset at `timestamp` in each partition of `full`. Returns the offsets in the order
/// of `full`, with `None` for a partition with an error. Returns an empty list if the leader does not
/// respond.
async fn list_offsets(
    replicas: &Replicas,
    leader: BrokerId,
    full: &[FullFollower],
    timestamp: i64,
) -> Vec<Option<Offset>> {
    let topic = |FullFollower { partition, state, .. }: &FullFollower| {
        let asked = ListOffsetsPartition::default()
            .with_partition_index(partition.name().partition)
            .with_current_leader_epoch(state.leader_epoch.get())
            .with_timestamp(timestamp);
        ListOffsetsTopic::default()
            .with_name(TopicName(partition.name().topic.to_string().into()))
            .with_partitions(vec![asked])
    };
    let request = ListOffsetsRequest::default()
        .with_replica_id(messages::BrokerId(-1))
        .with_topics(full.iter().map(topic).collect());

    let Ok(response) = replicas.peers.ask_broker(leader, &AtLatestVersion(request)).await else {
        return Vec::new();
    };
    let listed = response.topics.iter().flat_map(|topic| &topic.partitions);
    listed.map(|listed| if listed.error_code == 0 { Offset::new(listed.offset) } else { None }).collect()
}

/// Tells `leader` the log start offsets of the followers that could be elected, because DeleteRecords waits
/// for those followers. The offsets travel in a fetch that is out of range on purpose, so the leader sends no
/// records and does not add the replicas to the ISR.
async fn report_starts(replicas: &Replicas, leader: BrokerId, full: &[FullFollower]) {
    let topic = |FullFollower { partition, state, .. }: &FullFollower| {
        let log = partition.log();
        // An empty log may end before the leader's start. It has no deleted record that an election could
        // bring back, so it reports the highest possible start.
        let is_empty = log.log_start_offset() >= log.log_end_offset();
        let asked = FetchPartition::default()
            .with_partition(partition.name().partition)
            .with_current_leader_epoch(state.leader_epoch.get())
            .with_fetch_offset(BEYOND_END)
            .with_log_start_offset(if is_empty { BEYOND_END } else { log.log_start_offset().get() });
        FetchTopic::default().with_topic_id(partition.topic_id().uuid()).with_partitions(vec![asked])
    };
    let topics: Vec<_> = full.iter().filter(|follower| follower.could_lead).map(topic).collect();
    if topics.is_empty() {
        return;
    }

    let me = replicas.cx.replica_entry();
    let sender = ReplicaState::default()
        .with_replica_id(messages::BrokerId(me.id.get()))
        .with_replica_epoch(me.epoch.get());
    let request = FetchRequest::default().with_replica_state(sender).with_topics(topics);
    if let Err(error) = replicas.peers.ask_broker(leader, &AtLatestVersion(request)).await {
        debug!(%leader, ?error, "the log starts of full replicas are not reported");
    }
}
