//! A mirror after a restart, and after the loss of records (rule M5).

use std::fs;

use harness::client::{batch, connect, now_ms, produce};
use harness::eventually;
use ketcd::log::format::file_names::{
    CLEAN_SHUTDOWN, ENDS_CHECKPOINT, LOG_START_SUMS, RUN_MARKER, SEGMENT_LIST,
};

use super::*;
use crate::broker::fixture::{OwnBroker, groups_are_served};
use crate::broker::member::commit;
use crate::broker::problems;

/// Waits until the mirror answers a batch that is far beyond its end, and returns that end.
async fn end_for_the_source(peer: &mut BrokerConn, topic: &Topic) -> i64 {
    eventually("the mirror is served", async || {
        let response = try_copy(peer, topic, &[record(1_000, "beyond")]).await;
        (code(response.error_code) == ErrorCode::OffsetOutOfRange).then_some(response.base_offset)
    })
    .await
}

#[tokio::test]
async fn restart_without_snapshots_keeps_gaps_transactions_and_the_mark() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let topic = mirror(&mut peer, &[("retention.ms", "-1")]).await;
    let open = COPIED_PRODUCER + 1;
    let batches = [
        in_transaction(0, COPIED_PRODUCER, "aborted"),
        gap(1..7),
        marker(7, COPIED_PRODUCER, false),
        in_transaction(8, open, "open"),
        gap(9..12),
    ];
    copy(&mut peer, &topic, &batches, 0).await;
    broker.stop().await;

    let logs = segments(data.path(), &topic);
    for file in fs::read_dir(folder(data.path(), &topic)).unwrap().map(|entry| entry.unwrap().path()) {
        if !logs.contains(&file) && !file.ends_with("partition.metadata") {
            fs::remove_file(file).unwrap();
        }
    }
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;

    assert_eq!(end_for_the_source(&mut peer, &topic).await, 12);
    assert_eq!(transactions(&mut peer, &topic).await, (8, vec![(COPIED_PRODUCER, 0)]));
    let refused = produce(&mut peer, &topic.name, 0, batch(&["own"])).await;
    assert_eq!(code(refused.error_code), ErrorCode::PolicyViolation);
    problems::until(&mut peer, &[]).await;

    copy(&mut peer, &topic, &[marker(12, open, true)], 0).await;
    assert_eq!(transactions(&mut peer, &topic).await.0, 13);

    // This cluster's producer 0 has the id, the epoch and the sequence of the source's producer 0.
    promote(&mut peer, &topic).await;
    let own = build(BatchBuilder::new().producer(0, 0, 0), &[(now_ms(), "own")]);
    assert_eq!(produce(&mut peer, &topic.name, 0, own).await.base_offset, 13);
    broker.stop().await;
}

fn three_records() -> [Bytes; 3] {
    [record(0, "a"), record(1, "b"), record(2, "c")]
}

/// Creates a mirror with [`three_records`], all of which a group has consumed.
async fn consumed_mirror(broker: &OwnBroker) -> Topic {
    let mut peer = connect(&broker.address).await;
    let topic = mirror(&mut peer, &[("retention.ms", "-1")]).await;
    copy(&mut peer, &topic, &three_records(), 0).await;

    groups_are_served(&broker.address).await;
    eventually("the group commits", async || commit(&mut peer, "readers", &topic.name, 0, 3).await == 0)
        .await;
    topic
}

/// Calls `lose` with the data directory of a stopped broker. Returns where the copy goes on after that.
async fn end_after_loss(lose: fn(&Path, &Topic)) -> i64 {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let topic = consumed_mirror(&broker).await;
    broker.stop().await;

    lose(data.path(), &topic);
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let end = end_for_the_source(&mut peer, &topic).await;

    copy(&mut peer, &topic, &three_records()[end as usize..], 0).await;
    assert_eq!(read(&mut peer, &topic, 0).await, ["0=a", "1=b", "2=c"]);
    broker.stop().await;
    end
}

fn keep_first_record(data: &Path, topic: &Topic) {
    let segment = fs::File::options().write(true).open(&segments(data, topic)[0]).unwrap();
    segment.set_len(three_records()[0].len() as u64).unwrap();
}

/// Also removes the files that know the log's end and the last run, so that only the committed offset shows
/// the loss.
fn go_back_to_first_record(data: &Path, topic: &Topic) {
    keep_first_record(data, topic);
    fs::remove_file(folder(data, topic).join(SEGMENT_LIST)).unwrap();
    for file in fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path()) {
        let name = file.file_name().unwrap().to_str().unwrap();
        if name.ends_with("-checkpoint")
            || [CLEAN_SHUTDOWN, ENDS_CHECKPOINT, LOG_START_SUMS, RUN_MARKER].contains(&name)
        {
            fs::remove_file(file).unwrap();
        }
    }
}

#[tokio::test]
async fn only_replica_without_its_log_gets_all_records_again() {
    assert_eq!(end_after_loss(|data, topic| fs::remove_dir_all(folder(data, topic)).unwrap()).await, 0);
}

#[tokio::test]
async fn only_replica_without_the_end_of_its_log_gets_those_records_again() {
    assert_eq!(end_after_loss(keep_first_record).await, 1);
}

#[tokio::test]
async fn only_replica_on_an_earlier_disk_does_not_skip_to_the_committed_offset() {
    assert_eq!(end_after_loss(go_back_to_first_record).await, 1);
}

#[tokio::test]
async fn promoted_topic_on_an_earlier_disk_skips_to_the_committed_offset() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let topic = consumed_mirror(&broker).await;
    promote(&mut connect(&broker.address).await, &topic).await;
    broker.stop().await;

    go_back_to_first_record(data.path(), &topic);
    let broker = OwnBroker::start(data.path(), &[]).await;

    assert_eq!(end_of(&mut connect(&broker.address).await, &topic).await, 3);
    broker.stop().await;
}
