//! Requests that wait for syncs.

use std::time::Instant;

use harness::client::{UniformTopic, connect, named, text};
use harness::{REQUEST_TIMEOUT, eventually};
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::client::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ketcd::client::messages::{DeleteRecordsRequest, FindCoordinatorRequest, GroupId, OffsetCommitRequest};

use super::node::Node;
use super::reference;
use super::run::{at_two_sizes, print_time};

/// The syncs of this checkpoint would count for whatever request is running.
const NO_PERIODIC_CHECKPOINT: &str = "replica.high.watermark.checkpoint.interval.ms=3600000";
const LOG_START_SYNC: &str = "sync /log-start-offset-checkpoint";
const DELETE_RECORDS_SYNCS: usize = 12;
const GROUP: &str = "other";

#[test]
fn delete_records_shares_its_syncs_and_no_commit_waits_for_them() {
    at_two_sizes(20, "partitions", async |run| {
        let node = Node::start(run, &[NO_PERIODIC_CHECKPOINT]);
        let mut topic = node.create("trimmed", run.size, 10, &[]).await;
        topic.append(3).await;
        commit(&topic).await;
        node.until_no_syncs().await;

        let begun = Instant::now();
        delete_records(&topic, 1).await;
        let syncs = node.syncs();
        print_time("the request", begun.elapsed());
        run.count("its syncs", syncs, DELETE_RECORDS_SYNCS);
        run.print_reference(&format!("up to {} for this request", reference::time_to_sync(syncs)));

        node.volume.forget_calls();
        let _hold = node.volume.hold(LOG_START_SYNC);
        let deletion = tokio::spawn(delete_records(&topic, 2));
        node.wait_until_held(LOG_START_SYNC);

        // The sync never ends, so a commit that ends at all has not waited for it.
        let committed = tokio::time::timeout(REQUEST_TIMEOUT, commit(&topic)).await;
        deletion.abort();
        run.count("commits that wait for them", usize::from(committed.is_err()), 0);
    });
}

/// Deletes the records before `offset` in all partitions, with one request.
fn delete_records(topic: &UniformTopic, offset: i64) -> impl Future<Output = ()> + use<> {
    let partition = |index| DeleteRecordsPartition::default().with_partition_index(index).with_offset(offset);
    let asked = DeleteRecordsTopic::default()
        .with_name(named(&topic.name))
        .with_partitions((0..topic.partitions).map(partition).collect());
    let request = DeleteRecordsRequest::default().with_timeout_ms(i32::MAX).with_topics(vec![asked]);
    let leader = topic.leader.clone();

    async move {
        let response = connect(&leader).await.call(&request).await.unwrap();
        for partition in &response.topics[0].partitions {
            assert_eq!(partition.low_watermark, offset, "{partition:?}");
        }
    }
}

/// Repeats the commit of an offset until it succeeds.
async fn commit(topic: &UniformTopic) {
    let offsets = OffsetCommitRequestTopic::default()
        .with_name(named(&topic.name))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let request =
        OffsetCommitRequest::default().with_group_id(GroupId(text(GROUP))).with_topics(vec![offsets]);

    let mut peer = connect(&topic.leader).await;
    eventually("the commit succeeds", async || {
        // This creates the topic of the offsets.
        peer.call_at(&FindCoordinatorRequest::default().with_key(text(GROUP)), 3).await.unwrap();
        peer.call_at(&request, 8).await.unwrap().topics[0].partitions[0].error_code == 0
    })
    .await;
}

#[test]
fn busy_partitions_with_flush_ack_starve_no_others() {
    const LOG_SYNC: &str = "sync /flushed-";
    const SIDE_BY_SIDE: usize = 32;

    at_two_sizes(SIDE_BY_SIDE, "busy partitions", async |run| {
        let node = Node::start(run, &[NO_PERIODIC_CHECKPOINT]);
        let mut topic = node.create("flushed", run.size, 10, &[("ketcd.flush", "ack")]).await;
        topic.append(1).await;
        node.until_no_syncs().await;

        let budget = 2 * run.size.div_ceil(SIDE_BY_SIDE);
        let mut hold = node.volume.hold(LOG_SYNC);
        let first = node.send(&topic.next_produce());

        // Each partition gets another batch during each round of syncs. The limit ends the loop if a
        // partition is never synced.
        let mut later = Vec::new();
        while !node.answers_before(&first, LOG_SYNC) && later.len() < 2 * budget {
            later.push(node.send(&topic.next_produce()));
            node.broker.wait_until_asleep();

            node.volume.forget_calls();
            hold.complete_waiting();
        }

        let rounds = later.len();
        assert!(rounds > 0, "the write has not waited for a sync");
        run.count("rounds of syncs until all have acknowledged a write", rounds, budget);
        run.print_reference(&format!("at least {} for this write", reference::time_to_sync(rounds)));
    });
}
