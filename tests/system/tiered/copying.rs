//! What is copied, and how: only committed records of decided transactions (rule R1).

use harness::bucket::{Action, Kind};
use harness::client::{self, Producer, begin_transaction, now_ms, text};
use harness::{eventually, eventually_blocking};
use ketcd::client::messages::{EndTxnRequest, TransactionalId};
use ketcd::protocol::records::{BatchBuilder, NewRecord};

use super::fixture::{KEEP_LOCAL, pause_for_rounds, reads_records, run};
use super::partition::{LAST_COPIED, LOCAL_START, START, bytes_of, value};

#[test]
fn abort_spans_remote_segments_and_disk() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        let mut peer = partition.leader().await;
        let producer = begin_transaction(&mut peer, "t", "aborted", 600_000).await;
        partition.write(1..7).await;
        pause_for_rounds();
        tiered.until_only(&[]);

        let abort = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text("aborted")))
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch);
        assert_eq!(peer.call_at(&abort, 5).await.unwrap().error_code, 0);
        tiered.until_segments(1, &[6]);
        tiered.restart(1).await;
        // The first record is in the first remote segment, the marker is on the disk, and two remote segments
        // have neither.
        for offset in 0..7 {
            let fetched =
                partition.until_fetched(&partition.fetch_request(offset).with_isolation_level(1)).await;
            let aborted = fetched.aborted_transactions.iter().flatten();
            let aborted: Vec<_> = aborted.map(|it| (it.producer_id, it.first_offset)).collect();
            assert_eq!(aborted, [(producer.producer_id, 0)], "at offset {offset}");
        }
    });
}

#[test]
fn records_that_a_follower_in_sync_lacks_are_not_copied() {
    run(2, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1, 2]).await;
        tiered.cluster.freeze(2);
        let mut peer = partition.leader().await;
        for offset in 7..11 {
            let request = client::produce_request("t", 0, 1, Some(client::batch(&[&value(offset)])));
            peer.call_at(&request, 12).await.unwrap();
        }
        pause_for_rounds();
        tiered.until_only(&[0, 2, 4]);
        tiered.cluster.thaw(2);
        partition.until_local_start(10).await;
        partition.assert_has(0..11).await;
    });
}

#[test]
fn missing_snapshot_does_not_stop_uploads() {
    run(2, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        tiered.bucket.refuse();
        let mut producer = Producer::new(&partition.brokers[0], "t", 0, 400).await;
        for _ in 0..7 {
            producer.send(1).await;
        }
        eventually_blocking("each roll has left a snapshot", || tiered.files(1, "snapshot").len() >= 3);
        tiered.files(1, "snapshot").iter().for_each(|file| std::fs::remove_file(file).unwrap());
        tiered.bucket.heal();
        partition.until_local_start(6).await;
        tiered.command("topic reassign t 0=2 --wait").ok();
        assert_eq!(partition.read(0..7).await.len(), 7);
    });
}

#[test]
fn idle_partition_makes_no_calls() {
    run(2, &["remote.storage.backup.interval.ms=100"], async |tiered| {
        tiered.create_evicted(&[1, 2]).await;
        tiered.until_only(&[0, 2, 4]);
        // The backup of the metadata may still be on its way.
        eventually_blocking("twenty rounds pass without a call", || {
            let before = tiered.bucket.calls().len();
            pause_for_rounds();
            pause_for_rounds();
            tiered.bucket.calls().get(before).map_or(Ok(()), |call| Err(format!("{call:?}")))
        });
    });
}

#[test]
fn with_copying_disabled_the_bucket_is_read_until_retention_has_emptied_it() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        partition.configure(&[("remote.log.copy.disable", "true"), KEEP_LOCAL]).await;
        partition.write(7..11).await;
        pause_for_rounds();
        assert_eq!([partition.offset(LAST_COPIED).await, partition.offset(LOCAL_START).await], [5, 6]);
        partition.assert_has(0..11).await;

        partition.configure(&[("retention.bytes", &bytes_of(3))]).await;
        tiered.until_only(&[]);
        partition.until_offset(START, 8).await;
        partition.configure(&[("remote.log.copy.disable", "false")]).await;
        tiered.until_only(&[8]);
        partition.assert_has(8..11).await;
    });
}

#[test]
fn low_copy_rate_holds_uploads_back_with_a_warning_until_it_is_raised() {
    const RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
    run(1, &["remote.storage.request.timeout.ms=1000"], async |tiered| {
        tiered.command(&format!("config set {RATE}=1")).ok();
        let partition = tiered.create(&[1], &[]).await;
        partition.write(0..7).await;
        tiered.until_warning("remote_copy_behind");
        assert!(partition.offset(LAST_COPIED).await < 2);
        tiered.command(&format!("config set {RATE}=1000000")).ok();
        partition.until_local_start(6).await;
    });
}

#[test]
fn formerly_compacted_topic_is_copied_with_its_gaps() {
    run(1, &["log.cleaner.backoff.ms=100"], async |tiered| {
        let compacted = [
            ("remote.storage.enable", "false"),
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let partition = tiered.create(&[1], &compacted).await;
        // There are gaps at the start of the log, at both ends of segments, and over a whole segment.
        let kept = [1, 2, 6, 11, 12];
        for offset in 0..13 {
            let key = if offset < 11 && kept.contains(&offset) { offset } else { -1_i64 }.to_be_bytes();
            let mut batch = BatchBuilder::new();
            let value = value(offset);
            let record = NewRecord {
                timestamp: now_ms(),
                key: Some(&key),
                value: Some(value.as_bytes()),
                headers: &[],
            };
            batch.push(record).unwrap();
            partition.append(&batch.build()).await;
        }
        let before = eventually("the topic is compacted", async || {
            Some(partition.read(0..13).await).filter(|records| records.iter().map(|it| it.offset).eq(kept))
        })
        .await;
        partition.configure(&[("cleanup.policy", "delete")]).await;
        partition.configure(&[("remote.storage.enable", "true")]).await;
        partition.until_local_start(12).await;
        for from in 0..13 {
            assert_eq!(
                partition.read(from..13).await,
                before[kept.partition_point(|offset| *offset < from)..]
            );
        }
        tiered.until_healthy();
    });
}

#[test]
fn large_remote_segment_is_uploaded_in_parts_and_read_in_blocks() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[("internal.segment.bytes", "14500000")]).await;
        tiered.bucket.treat(Action::Answer(404, "NoSuchUpload"), |call| call.kind == Kind::Part);
        let first_ms = now_ms();
        let padding = "x".repeat(1_000_000);
        for offset in 0..15 {
            partition.append(&client::batch_at(&[(first_ms + offset, &(value(offset) + &padding))])).await;
        }
        eventually_blocking("the failed upload is aborted", || {
            tiered.count(|call| call.kind == Kind::Abort) > 0
        });
        tiered.bucket.heal();
        partition.until_local_start(14).await;
        tiered.until_only(&[0]);

        assert_eq!(partition.offset(first_ms + 9).await, 9);
        let fetched_bytes = tiered.cluster.brokers[&1].metric("ketcd_remote_fetched_bytes_total");
        assert!(fetched_bytes < 14e6, "a lookup has downloaded the whole remote segment");
        partition.assert_has(0..15).await;
        assert!(tiered.count(reads_records) >= 4);
    });
}

#[test]
fn damaged_segment_is_not_copied_and_does_not_stop_retention() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[KEEP_LOCAL, ("remote.log.copy.disable", "true")]).await;
        partition.write(0..7).await;
        tiered.cluster.stop(1);
        let segment = &tiered.files(1, "log")[0];
        let mut bytes = std::fs::read(segment).unwrap();
        bytes[8..20].fill(0xff);
        std::fs::write(segment, bytes).unwrap();
        tiered.cluster.restart(1).await;
        partition.configure(&[("remote.log.copy.disable", "false")]).await;
        pause_for_rounds();
        tiered.until_only(&[]);
        partition.configure(&[("retention.bytes", &bytes_of(5))]).await;
        tiered.until_only(&[2, 4]);
    });
}

#[test]
fn trickle_of_records_is_copied_and_leaves_all_disks() {
    run(2, &["remote.storage.copy.lag.max.ms=2000"], async |tiered| {
        let partition = tiered.create(&[1, 2], &[("internal.segment.bytes", "100000000")]).await;
        eventually("both replicas evict their first segment", async || {
            partition.append(&client::batch(&["0"])).await;
            [1, 2].iter().all(|id| tiered.segments(*id).first() > Some(&0))
        })
        .await;

        let start =
            tiered.cluster.brokers[&1].metric(r#"ketcd_partition_start_offset{topic="t",partition="0"}"#);
        assert_eq!(start as i64, 0);
    });
}

#[test]
fn record_that_waits_for_twice_the_limit_is_a_warning_and_a_metric() {
    run(1, &["remote.storage.copy.lag.max.ms=2000"], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        begin_transaction(&mut partition.leader().await, "t", "open", 600_000).await;

        tiered.until_warning("remote_copy_behind");
        assert!(tiered.cluster.brokers[&1].metric(r#"ketcd_remote_copy_lag_seconds{topic="t"}"#) >= 4.0);
    });
}
