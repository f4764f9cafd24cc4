//! A mirror follows the log start offset of its source, and has no retention of its own (rule M4).

use harness::client::{connect, produce_values};
use harness::eventually;
use ketcd::protocol::records::NewRecord;

use super::*;
use crate::broker::fixture::{OwnBroker, peer};
use crate::broker::problems;

const EARLIEST_LOCAL: i64 = -4;

#[tokio::test]
async fn log_start_follows_the_source_up_to_the_high_watermark_and_never_back() {
    let mut peer = peer().await;
    for policy in ["delete", "compact"] {
        let topic = mirror(&mut peer, &[("cleanup.policy", policy)]).await;
        let batches = [record(0, "a"), record(1, "b"), record(2, "c")];

        assert_eq!(copy(&mut peer, &topic, &batches, 1).await, 1);
        assert_eq!(copy(&mut peer, &topic, &[], -1).await, 1);
        assert_eq!(copy(&mut peer, &topic, &[], 2).await, 2);
        assert_eq!(read(&mut peer, &topic, 2).await, ["2=c"]);
        assert_eq!(copy(&mut peer, &topic, &[], 50).await, 3);
        assert_eq!(start_of(&mut peer, &topic).await, 3);
    }
}

#[tokio::test]
async fn refused_batches_leave_the_log_start_alone() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[]).await;
    copy(&mut peer, &topic, &[record(0, "a")], 0).await;

    let refused = send(&mut peer, &copy_request(&topic, &[record(5, "b")], source(5))).await;

    assert_eq!(code(refused.error_code), ErrorCode::OffsetOutOfRange);
    assert_eq!(start_of(&mut peer, &topic).await, 0);
}

#[tokio::test]
async fn gap_of_a_trillion_offsets_leaves_one_segment() {
    const FIRST: i64 = 1_000_000_000_000;
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let topic = mirror(&mut peer, &[("cleanup.policy", "compact")]).await;

    assert_eq!(copy(&mut peer, &topic, &[gap(0..FIRST), record(FIRST, "a")], FIRST).await, FIRST);

    eventually("the gap's segments are deleted", async || segments(data.path(), &topic).len() == 1).await;
    problems::until(&mut peer, &[]).await;
    broker.stop().await;

    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    assert_eq!(start_of(&mut peer, &topic).await, FIRST);
    assert_eq!(read(&mut peer, &topic, FIRST).await, [format!("{FIRST}=a")]);
    broker.stop().await;
}

#[tokio::test]
async fn retention_begins_with_the_promotion() {
    let mut peer = peer().await;
    for limit in [("retention.ms", "1"), ("retention.bytes", "0")] {
        let settings = [limit, ("segment.bytes", "1048576")];
        let topic = mirror(&mut peer, &settings).await;
        copy(&mut peer, &topic, &[record(0, "a")], 0).await;

        // Two checks of the retention have begun after the copy.
        let ordinary = topic_with(&mut peer, "expires", 1, &settings).await;
        for end in [1, 2] {
            produce_values(&mut peer, &ordinary.name, 0, &["x"]).await;
            eventually("the other topic expires", async || start_of(&mut peer, &ordinary).await == end).await;
        }
        assert_eq!(read(&mut peer, &topic, 0).await, ["0=a"]);

        promote(&mut peer, &topic).await;
        eventually("the promoted topic expires", async || start_of(&mut peer, &topic).await == 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiered_mirror_evicts_its_records_and_deletes_them_only_with_the_source() {
    const FIRST: i64 = 1 << 33;
    let data = harness::directory();
    let bucket = harness::directory();
    let url = format!("remote.storage.url=file://{}", bucket.path().display());
    let broker = OwnBroker::start(data.path(), &[&url, "remote.log.manager.task.interval.ms=20"]).await;
    let mut peer = connect(&broker.address).await;
    let settings = [("remote.storage.enable", "true"), ("retention.ms", "1")];
    let topic = mirror(&mut peer, &settings).await;

    copy(&mut peer, &topic, &[gap(0..FIRST), record(FIRST, "a"), record(FIRST + 1, "b")], FIRST).await;
    eventually("the records are evicted", async || {
        list_offset(&mut peer, &topic.name, 0, EARLIEST_LOCAL).await.2 == FIRST + 2
    })
    .await;
    eventually("the gap is deleted", async || start_of(&mut peer, &topic).await == FIRST).await;

    eventually("the start follows", async || copy(&mut peer, &topic, &[], FIRST + 1).await == FIRST + 1)
        .await;
    assert_eq!(read(&mut peer, &topic, FIRST + 1).await.last(), Some(&format!("{}=b", FIRST + 1)));
    problems::until(&mut peer, &[]).await;

    promote(&mut peer, &topic).await;
    eventually("the promoted topic expires", async || start_of(&mut peer, &topic).await == FIRST + 2).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cleaner_applies_a_tombstone_whose_horizon_has_passed_at_the_source() {
    const DELETE_HORIZON: i16 = 0x40;
    const FAR: i64 = 1 << 33;
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["log.cleaner.backoff.ms=10"]).await;
    let mut peer = connect(&broker.address).await;
    let topic = mirror(&mut peer, &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")]).await;
    let mut tombstone = BatchBuilder::new().base_offset(FAR).attributes(DELETE_HORIZON);
    tombstone.push(NewRecord { timestamp: LONG_AGO, key: Some(b"key"), value: None, headers: &[] }).unwrap();

    // The last gap begins new segments, so the cleaner reaches the tombstone.
    let batches = [record(0, "deleted"), gap(1..FAR), tombstone.build(), gap(FAR + 1..FAR * 2)];
    copy(&mut peer, &topic, &batches, 0).await;

    eventually("only the tombstone is left", async || {
        read(&mut peer, &topic, 0).await == [format!("{FAR}=")]
    })
    .await;
    assert_eq!(start_of(&mut peer, &topic).await, 0);
    problems::until(&mut peer, &[]).await;
    broker.stop().await;
}
