//! No replica has the records.

use std::fs;

use harness::process::command;
use harness::{client, eventually};
use ketcd::protocol::error::ErrorCode;

use super::{Brokers, RECORDS, SMALL_SEGMENTS, consume};

const ACCEPT: &str = "cluster accept-loss --yes";

/// Checks that health has `text`, also after a restart of all brokers, and gives the records up.
async fn is_reported_until_accepted(brokers: &mut Brokers, text: &str) {
    brokers.until_command("cluster health", 1, text).await;
    brokers.restart_all_after(|_| {}).await;
    brokers.until_command("cluster health", 1, text).await;

    brokers.until_command(ACCEPT, 0, "given up").await;
    brokers.until_command("cluster health", 0, "").await;
}

async fn until_consumer_stops_at(brokers: &Brokers, offset: i64) {
    eventually("a consumer stops", async || {
        let consumed = consume(&mut brokers.leader_of_t().await, "t", 0, 0).await;
        consumed.is_err_and(|error| error.ends_with(&format!("at offset {offset}")))
    })
    .await;
}

fn base_of_second_segment(brokers: &Brokers) -> i64 {
    brokers.files(1, "t-0", ".log")[1].file_stem().unwrap().to_str().unwrap().parse().unwrap()
}

async fn until_consumer_at_offset_1_reads_on_at(brokers: &Brokers, offset: i64) {
    let consumed = eventually("a consumer among the lost records reads on", async || {
        consume(&mut brokers.leader_of_t().await, "t", 0, 1).await
    });
    assert_eq!(consumed.await[0].0, offset);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_is_damaged_on_all_replicas_stops_no_writes_and_is_given_up_while_they_run() {
    for replicas in [&[1, 2, 3][..], &[1]] {
        let Some(mut brokers) = Brokers::filled(replicas, &[]).await else { return };
        brokers.restart_all_after(|it| replicas.iter().for_each(|id| it.flip_record(*id, 5))).await;
        until_consumer_stops_at(&brokers, 5).await;
        let last = brokers.put("new", Some("v")).await;

        is_reported_until_accepted(&mut brokers, "t-0 from offset 5 to before 6").await;
        brokers.until_consumed(&Vec::from_iter((0..5).chain(6..=last))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_not_given_up_while_a_replica_is_away() {
    let Some(mut brokers) = Brokers::filled(&[1, 2], &[]).await else { return };
    [2, 1].into_iter().for_each(|id| assert!(brokers.stop(id).success()));
    brokers.flip_record(1, 5);
    brokers.restart(1).await;
    until_consumer_stops_at(&brokers, 5).await;

    for words in [ACCEPT, "topic trim t --partition 0 --unreadable 5-5 --yes"] {
        brokers.until_command(words, 1, "broker 2 may have these records").await;
    }
    brokers.restart(2).await;
    brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_begins_after_the_oldest_segment_if_that_is_removed_on_all_brokers() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &SMALL_SEGMENTS).await else { return };
    let second = base_of_second_segment(&brokers);
    brokers
        .restart_all_after(|it| {
            (1..=3).for_each(|id| fs::remove_file(&it.files(id, "t-0", ".log")[0]).unwrap())
        })
        .await;
    let last = brokers.put("new", Some("v")).await;

    until_consumer_at_offset_1_reads_on_at(&brokers, second).await;

    is_reported_until_accepted(&mut brokers, &format!("t-0 from offset 0 to {} or later", second - 1)).await;
    brokers.until_consumed(&Vec::from_iter(second..=last)).await;

    // Each broker leads in turn.
    for id in 1..=3 {
        assert!(brokers.stop(id).success());
        until_consumer_at_offset_1_reads_on_at(&brokers, second).await;
        brokers.restart(id).await;
        brokers.until_in_sync("t").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_start_of_an_only_replica_is_known_after_a_kill() {
    let Some(mut brokers) = Brokers::filled(&[1], &SMALL_SEGMENTS).await else { return };
    let second = base_of_second_segment(&brokers);
    brokers.restart_all_after(|it| fs::remove_file(&it.files(1, "t-0", ".log")[0]).unwrap()).await;
    until_consumer_at_offset_1_reads_on_at(&brokers, second).await;

    brokers.kill(1);
    brokers.restart(1).await;
    until_consumer_at_offset_1_reads_on_at(&brokers, second).await;
    brokers
        .until_command("cluster health", 1, &format!("t-0 from offset 0 to {} or later", second - 1))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_that_is_added_after_a_lost_start_knows_it_when_it_leads() {
    let Some(mut brokers) = Brokers::filled(&[1], &SMALL_SEGMENTS).await else { return };
    let second = base_of_second_segment(&brokers);
    brokers.restart_all_after(|it| fs::remove_file(&it.files(1, "t-0", ".log")[0]).unwrap()).await;
    until_consumer_at_offset_1_reads_on_at(&brokers, second).await;

    brokers.until_command("topic reassign t 0=1,2 --wait", 0, "").await;
    assert!(brokers.stop(1).success());

    until_consumer_at_offset_1_reads_on_at(&brokers, second).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_is_out_of_range_if_no_record_follows_the_removed_segments() {
    let Some(mut brokers) = Brokers::filled(&[1], &[]).await else { return };
    brokers
        .restart_all_after(|it| {
            // An empty active segment, as after a roll, is all that remains.
            let segment = &it.files(1, "t-0", ".log")[0];
            fs::write(segment.with_file_name(format!("{RECORDS:020}.log")), "").unwrap();
            fs::remove_file(segment).unwrap();
        })
        .await;

    // After a clean stop, only the first use of a log finds that its files have changed.
    eventually("a consumer at the old start is out of range", async || {
        let response = client::fetch(&mut brokers.leader_of_t().await, "t", 0, 0).await;
        client::code(response.error_code) == ErrorCode::OffsetOutOfRange
    })
    .await;
    brokers
        .until_command("cluster health", 1, &format!("t-0 from offset 0 to {} or later", RECORDS - 1))
        .await;

    let next = brokers.put("new", Some("v")).await;
    let consumed = consume(&mut brokers.leader_of_t().await, "t", 0, 0).await;
    assert_eq!(consumed, Ok(vec![(next, "v".to_owned())]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_of_all_disks_stays_in_health_until_it_is_accepted() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[]).await else { return };
    brokers.restart_all_after(|it| (1..=3).for_each(|id| fs::remove_dir_all(it.data_of(id)).unwrap())).await;
    is_reported_until_accepted(&mut brokers, "no log for 1 partition (t-0)").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_an_only_replica_that_is_removed_before_its_first_checkpoint_is_reported() {
    let settings = ["replica.high.watermark.checkpoint.interval.ms=3600000"];
    let Some(mut brokers) = Brokers::start(&settings).await else { return };
    brokers.create_topic(1, "unused", &[&[1]], &[]).await;
    brokers.create_topic(1, "t", &[&[1]], &[]).await;
    brokers.put("key", Some("v")).await;

    brokers.kill(1);
    fs::remove_dir_all(brokers.data_of(1).join("t-0")).unwrap();
    brokers.restart(1).await;
    is_reported_until_accepted(&mut brokers, "no log for 1 partition (t-0)").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_replica_from_an_older_snapshot_does_not_reuse_committed_offsets() {
    let Some(mut brokers) = Brokers::filled(&[1], &[]).await else { return };
    let data = brokers.data_of(1);
    let snapshot = data.with_extension("snapshot");
    assert!(brokers.stop(1).success());
    assert!(command("cp").arg("-a").args([&data, &snapshot]).status().unwrap().success());

    brokers.restart(1).await;
    let lost = brokers.put("lost", Some("v")).await;
    brokers.until_command("group seek g --topic t --to-latest --yes", 0, "").await;
    // Broker 1 starts first, while the group has no coordinator.
    brokers
        .restart_all_after(|_| {
            fs::remove_dir_all(&data).unwrap();
            fs::rename(snapshot, data).unwrap();
        })
        .await;

    assert_eq!(brokers.put("new", Some("v")).await, lost + 1);

    brokers.add(4).await;
    brokers.until_command("cluster drain 1 --replicas --wait", 0, "").await;
    brokers.until_command("cluster health", 1, &format!("t-0 from offset {RECORDS} to {lost}")).await;
    brokers.until_command(ACCEPT, 0, "1 range given up").await;
}

/// Leaves the committed offset of a group at the end of `t-0`. Brokers 2 and 3 alone can coordinate that
/// group, and are stopped with broker 1.
async fn commit_and_stop_all(brokers: &mut Brokers) {
    brokers.until_command("group seek g --topic t --to-latest --yes", 0, "").await;
    brokers.until_command("topic reassign __consumer_offsets 0=2,3 --wait", 0, "").await;
    (1..=3).for_each(|id| assert!(brokers.stop(id).success()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_replica_that_restarts_while_it_waits_for_the_groups_does_not_reuse_offsets() {
    for has_snapshot in [true, false] {
        let Some(mut brokers) = Brokers::filled(&[1], &[]).await else { return };
        let data = brokers.data_of(1);
        let snapshot = data.with_extension("snapshot");
        assert!(brokers.stop(1).success());
        assert!(command("cp").arg("-a").args([&data, &snapshot]).status().unwrap().success());

        brokers.restart(1).await;
        let lost = brokers.put("lost", Some("v")).await;
        commit_and_stop_all(&mut brokers).await;
        fs::remove_dir_all(&data).unwrap();
        if has_snapshot {
            fs::rename(snapshot, data).unwrap();
        }

        brokers.restart(1).await;
        brokers.kill(1);
        brokers.restart(1).await;
        assert!(brokers.stop(1).success());
        for id in 1..=3 {
            brokers.restart(id).await;
        }

        assert_eq!(brokers.put("new", Some("v")).await, lost + 1);
        let first = if has_snapshot { RECORDS } else { 0 };
        brokers.until_command("cluster health", 1, &format!("t-0 from offset {first} to {lost}")).await;
    }
}
