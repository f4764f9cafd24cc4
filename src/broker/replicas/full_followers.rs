//! Frees the disk of followers that cannot write.
//!
//! A follower learns from its fetches which records the leader has removed by DeleteRecords, retention or tiering. A follower with a full disk is
//! offline and does not fetch, so this task asks the leaders for it, and tells them what it has deleted.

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
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry};
use ketcd_replication::{OfflineReason, Partition};
use tokio_util::sync::CancellationToken;

use super::Replicas;
use crate::peers::AtLatestVersion;

const INTERVAL: Duration = Duration::from_secs(1);
const CONCURRENT_MAX: usize = 16;
/// The timestamps with which ListOffsets asks for the start of the local log, and for the high watermark.
const EARLIEST_LOCAL: i64 = -4;
const LATEST: i64 = -1;
/// An offset beyond the end of every log.
const BEYOND_END: i64 = i64::MAX;

/// A replica of this broker that is offline because it cannot write.
struct FullFollower {
    partition: Arc<Partition>,
    state: Arc<PartitionImage>,
    /// It is in the ISR or ELR, or its topic allows unclean elections.
    could_lead: bool,
    /// It is the last of the assigned followers whose brokers run.
    is_last_follower: bool,
}

/// Runs until `stop`. After a failure, the next round tries again.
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

/// The full followers of this broker, by their leaders.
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
        let could_lead =
            has(&state.isr, me) || has(&state.elr, me) || replicas.cx.election_rules(image, topic).unclean;
        let last = state.replicas.iter().rfind(|id| **id != leader.id && image.brokers.contains_key(*id));
        let is_last_follower = last == Some(&me);
        by_leader.entry(leader.id).or_default().push(FullFollower {
            partition,
            state,
            could_lead,
            is_last_follower,
        });
    }
    by_leader
}

fn has(entries: &[ReplicaEntry], id: BrokerId) -> bool {
    entries.iter().any(|entry| entry.id == id)
}

/// Removes from the followers of one leader what that leader has removed.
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
    // ORDER: the replica may come back and append while the leader is asked for its high watermark.
    let log_end = partition.log().log_end_offset();
    let log_start = partition.log().log_start_offset();

    let freed = if log_start < start.min(log_end) {
        partition.trim_while_offline(state.leader_epoch, start).await
    } else if Offset::ZERO < start
        && log_start == start
        && start < log_end
        && gives_way(replicas, leader, follower).await
    {
        partition.empty_while_offline(state.leader_epoch, start, log_end).await
    } else {
        Ok(())
    };
    if let Err(error) = freed {
        debug!(partition = %partition.name(), %error, "a full replica keeps records that its leader has removed");
    }
}

/// Whether a follower that begins where its leader does gives up its remaining records too. They keep their whole segment on the disk, which
/// may be the only one.
async fn gives_way(replicas: &Replicas, leader: BrokerId, follower: &FullFollower) -> bool {
    let FullFollower { partition, state, .. } = follower;
    let me = replicas.cx.id();
    let log = partition.log();
    let is_mostly_deleted = log.is_mostly_deleted();
    // The local log of a tiered partition is short, but another one may take hours to copy.
    if has(&state.isr, me) || !(is_mostly_deleted || partition.tier().is_some()) {
        return false;
    }

    // With an ELR, too few replicas are in sync to take writes, or to end an open transaction.
    let unblocks_writes = !state.elr.is_empty() && log.begins_inside_segment();
    let has_two_other_copies = state.isr.len() >= 2 && is_mostly_deleted;
    // With min.insync.replicas=1 there is no ELR. One follower begins, so that another one keeps its copy until two replicas are in sync.
    let goes_first = state.elr.is_empty() && is_mostly_deleted && follower.is_last_follower;
    if !has(&state.elr, me) && (unblocks_writes || has_two_other_copies || goes_first) {
        return true;
    }

    // No election needs records that are not committed.
    let listed = list_offsets(replicas, leader, std::slice::from_ref(follower), LATEST).await;
    matches!(listed.as_slice(), [Some(high_watermark)] if *high_watermark <= log.log_start_offset())
}

/// Asks `leader` for an offset of each partition. Returns them in the order of `full`, or none if the leader does not respond.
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

/// Tells `leader` the log starts for which DeleteRecords waits. The fetch is out of range, so it gets no records, and the leader does not add the
/// replica to the ISR.
async fn report_starts(replicas: &Replicas, leader: BrokerId, full: &[FullFollower]) {
    let topic = |FullFollower { partition, state, .. }: &FullFollower| {
        let log = partition.log();
        // An empty log may end before the leader's start, but has no record that could return.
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
