//! A new follower needs only the local records (rule R5). A leader that may have lost records continues those
//! of the bucket (rule R6).

use bytes::Bytes;
use harness::bucket::{Action, Kind};
use harness::client::{self, Producer, code, now_ms};
use harness::eventually_blocking;
use ketcd::client::messages::{EndTxnRequest, TransactionalId};
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;

use super::fixture::{KEEP_LOCAL, Tiered, reads_records, run};
use super::partition::{FIRST_UNCOPIED, Partition, value};

#[test]
fn new_replica_copies_only_the_tail() {
    run(2, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.command("topic reassign t 0=1,2 --wait").ok();
        assert_eq!((tiered.segments(2), tiered.count(reads_records)), (vec![6], 0));
        tiered.cluster.stop(1);
        partition.assert_has(0..7).await;
    });
}

#[test]
fn new_replica_gets_in_sync_while_the_store_hangs() {
    run(2, &[], async |tiered| {
        tiered.create_evicted(&[1]).await;
        tiered.bucket.hang();
        tiered.command("topic reassign t 0=1,2 --wait").ok();
        assert_eq!(tiered.segments(2), [6]);
    });
}

/// [`Tiered::create_evicted`] on broker 1. Also returns the first batch, which is the only one of an
/// idempotent producer.
async fn create_with_idempotent_batch(tiered: &Tiered) -> (Partition, Bytes) {
    let partition = tiered.create(&[1], &[]).await;
    let producer = Producer::new(&partition.brokers[0], "t", 0, 0).await;
    let batch = client::build(BatchBuilder::new().producer(producer.id, 0, 0), &[(now_ms(), &value(0))]);
    partition.append(&batch).await;
    partition.write(1..7).await;
    partition.until_local_start(6).await;
    (partition, batch)
}

#[test]
fn new_replica_that_leads_recognises_the_repetition_of_an_evicted_batch() {
    run(2, &[], async |tiered| {
        let (partition, batch) = create_with_idempotent_batch(tiered).await;
        tiered.until_segments(1, &[6]);
        assert_eq!(partition.append(&batch).await, 0);
        tiered.command("topic reassign t 0=2 --wait").ok();
        tiered.until_leader(2).await;
        assert_eq!(partition.append(&batch).await, 0);
        tiered.cluster.kill(2);
        tiered.cluster.restart(2).await;
        assert_eq!(partition.append(&batch).await, 0);
        partition.assert_has(0..7).await;
    });
}

#[test]
fn producers_reach_a_new_replica_although_their_snapshots_cannot_be_read_or_downloaded_at_first() {
    run(2, &[], async |tiered| {
        let partition = tiered.create(&[1], &[("remote.log.copy.disable", "true"), KEEP_LOCAL]).await;
        let producer = Producer::new(&partition.brokers[0], "t", 0, 0).await;
        let batch = client::build(BatchBuilder::new().producer(producer.id, 0, 0), &[(now_ms(), &value(0))]);
        partition.append(&batch).await;
        partition.write(1..7).await;

        // The read of a folder fails.
        eventually_blocking("each roll has left a snapshot", || tiered.files(1, "snapshot").len() >= 3);
        let snapshot = tiered.cluster.data_of(1).join(format!("t-0/{:020}.snapshot", 6));
        std::fs::remove_file(&snapshot).unwrap();
        std::fs::create_dir(&snapshot).unwrap();
        partition.configure(&[("remote.log.copy.disable", "false"), ("local.retention.bytes", "1")]).await;
        partition.until_local_start(6).await;

        // The client of the store makes three attempts by itself.
        let mut refused = 0..4;
        tiered.bucket.treat(Action::Answer(503, "SlowDown"), move |call| {
            call.kind == Kind::Get && call.name.ends_with(".meta") && refused.next().is_some()
        });
        tiered.command("topic reassign t 0=2 --wait").ok();
        tiered.until_leader(2).await;
        assert_eq!(partition.append(&batch).await, 0);
    });
}

/// Starts a replica that is not in sync while the other one is stopped, and lets it lead.
async fn elect_uncleanly(tiered: &mut Tiered, id: i32) {
    tiered.cluster.restart(id).await;
    tiered.command("cluster elect t --unclean --yes").ok();
}

/// Asserts that broker 1 takes no record while the store is away, also after a restart. Then the store comes
/// back.
async fn assert_waits_for_the_store(tiered: &mut Tiered) {
    for restarts in [false, true] {
        if restarts {
            tiered.restart(1).await;
        }
        tiered.until_leader(1).await;
        let request = client::produce_request("t", 0, 1, Some(client::batch(&["too early"])));
        let response = tiered.cluster.brokers[&1].peer().await.call_at(&request, 12).await.unwrap();
        assert!(code(response.responses[0].partition_responses[0].error_code).retriable(), "{response:?}");
    }
    tiered.bucket.heal();
}

#[test]
fn unclean_leader_behind_bucket() {
    run(2, &[], async |tiered| {
        let partition = tiered.create(&[2, 1], &[]).await;
        partition.write(0..1).await;
        tiered.cluster.stop(1);
        partition.write(1..6).await;
        partition.append(&client::batch(&[&value(-1)])).await;
        partition.until_local_start(6).await;
        tiered.cluster.stop(2);
        tiered.bucket.refuse();
        elect_uncleanly(tiered, 1).await;
        assert_waits_for_the_store(tiered).await;
        partition.write(6..8).await;
        partition.assert_has(0..8).await;

        // The old leader gives up the record that was never copied.
        tiered.cluster.restart(2).await;
        tiered.cluster.until_in_sync("t").await;
        tiered.cluster.stop(1);
        partition.assert_has(0..8).await;
    });
}

#[test]
fn longer_log_of_another_history_is_set_aside_for_the_bucket() {
    run(2, &[], async |tiered| {
        let partition = tiered.create(&[1, 2], &[]).await;
        partition.write(0..1).await;
        tiered.cluster.stop(2);
        // They stay in the active segment, so they are not copied.
        partition.append(&client::batch(&["-1"; 10])).await;
        tiered.cluster.stop(1);
        elect_uncleanly(tiered, 2).await;
        partition.write(1..7).await;
        partition.until_local_start(6).await;
        tiered.cluster.stop(2);

        elect_uncleanly(tiered, 1).await;
        partition.write(6..9).await;
        partition.until_local_start(8).await;
        partition.assert_has(0..9).await;
        let strays = tiered.command("topic strays -o json").json();
        assert_eq!(strays.as_array().map(Vec::len), Some(1), "{strays}");
    });
}

#[test]
fn single_replica_empty_disk() {
    run(1, &[], async |tiered| {
        let (partition, batch) = create_with_idempotent_batch(tiered).await;
        tiered.cluster.stop(1);
        std::fs::remove_dir_all(tiered.cluster.data_of(1)).unwrap();
        tiered.bucket.refuse();
        tiered.cluster.restart(1).await;
        assert_waits_for_the_store(tiered).await;
        partition.assert_has(0..6).await;
        assert_eq!(partition.append(&batch).await, 0);
        partition.write(6..9).await;
        partition.until_local_start(8).await;
        partition.assert_has(0..9).await;
    });
}

#[test]
fn single_replica_whose_log_was_removed_continues_the_bucket() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.cluster.stop(1);
        std::fs::remove_dir_all(tiered.cluster.data_of(1).join("t-0")).unwrap();
        tiered.cluster.restart(1).await;
        // The directory's checkpoint knows of the lost record, so its offset is not used again.
        partition.write(7..10).await;
        partition.until_local_start(9).await;
        let offsets: Vec<_> = partition.read(0..10).await.iter().map(|record| record.offset).collect();
        assert_eq!(offsets, [0, 1, 2, 3, 4, 5, 7, 8, 9]);
    });
}

#[test]
fn skipped_offsets_of_a_lost_log_do_not_hide_the_records_in_the_bucket() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[KEEP_LOCAL]).await;
        partition.write(0..7).await;
        partition.until_offset(FIRST_UNCOPIED, 6).await;
        tiered.cluster.stop(1);
        std::fs::remove_dir_all(tiered.cluster.data_of(1).join("t-0")).unwrap();
        tiered.bucket.refuse();
        tiered.cluster.restart(1).await;
        tiered.until_problem("remote_storage_failing");
        tiered.restart(1).await;
        tiered.bucket.heal();
        partition.write(7..9).await;
        let offsets: Vec<_> = partition.read(0..9).await.iter().map(|record| record.offset).collect();
        assert_eq!(offsets, [0, 1, 2, 3, 4, 5, 7, 8]);
    });
}

#[test]
fn transaction_whose_marker_an_unclean_election_has_lost_does_not_stay_open_on_the_old_leader() {
    run(2, &[], async |tiered| {
        let partition = tiered.create(&[2, 1], &[KEEP_LOCAL]).await;
        tiered.cluster.stop(1);
        let mut peer = partition.leader().await;
        let producer = client::begin_transaction(&mut peer, "t", "ended", 600_000).await;
        partition.write(1..7).await;
        let abort = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(client::text("ended")))
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch);
        assert_eq!(peer.call_at(&abort, 5).await.unwrap().error_code, 0);
        partition.until_offset(FIRST_UNCOPIED, 6).await;
        tiered.cluster.stop(2);

        elect_uncleanly(tiered, 1).await;
        partition.write(6..7).await;
        tiered.cluster.restart(2).await;
        tiered.cluster.until_in_sync("t").await;
        tiered.cluster.stop(1);
        partition.write(7..9).await;
        assert_eq!(partition.fetch(8).await.last_stable_offset, 9);
    });
}

/// Broker 2 has an uncommitted transaction from offset 1 to `end`. It comes back when broker 1 has evicted
/// other records up to 6.
fn old_leader_forgets_its_uncommitted_transaction(end: usize) {
    // No coordinator knows the transaction, so none ends it with a marker.
    run(2, &["transaction.partition.verification.enable=false"], async |tiered| {
        let partition = tiered.create(&[2, 1], &[]).await;
        partition.write(0..1).await;
        tiered.cluster.stop(1);
        partition.configure(&[("min.insync.replicas", "2")]).await;
        let builder = BatchBuilder::new().producer(7, 0, 0).attributes(ATTRIBUTE_TRANSACTIONAL);
        let batch = client::build(builder, &vec![(now_ms(), "-1"); end - 1]);
        let request = client::produce_request("t", 0, 1, Some(batch))
            .with_transactional_id(Some(client::text("open").into()));
        let response = partition.leader().await.call_at(&request, 11).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        tiered.cluster.kill(2);
        tiered.cluster.end_session(2).await;

        elect_uncleanly(tiered, 1).await;
        partition.configure(&[("min.insync.replicas", "1")]).await;
        partition.write(1..7).await;
        partition.until_local_start(6).await;
        tiered.cluster.restart(2).await;
        tiered.cluster.until_in_sync("t").await;
        tiered.cluster.stop(1);
        partition.write(7..9).await;
        assert_eq!(partition.fetch(8).await.last_stable_offset, 9);
        partition.until_local_start(8).await;
        partition.assert_has(0..9).await;
    });
}

#[test]
fn old_leader_forgets_an_uncommitted_transaction_that_ends_before_at_or_after_the_new_local_start() {
    [5, 6, 7].into_iter().for_each(old_leader_forgets_its_uncommitted_transaction);
}
