//! Records leave the disks, but only when a confirmed manifest has them (rule R2).

use harness::bucket::Action;
use harness::client::{begin_transaction, now_ms};
use harness::eventually_blocking;

use super::fixture::{KEEP_LOCAL, Tiered, is_for_partition, pause_for_rounds, run};
use super::partition::{END, LAST_COPIED, START, bytes_of};

/// Starts the broker, and kills it when the store has applied so many `calls` for its partition. Returns
/// false if the bucket has only the wanted `remote_segments` with fewer calls.
async fn start_and_kill_after(tiered: &mut Tiered, calls: usize, remote_segments: &[i64]) -> bool {
    let mut seen = 0;
    tiered.bucket.treat(Action::HoldResponse, move |call| {
        seen += usize::from(is_for_partition(call));
        is_for_partition(call) && seen >= calls
    });
    tiered.cluster.restart(1).await;
    let is_held = || !tiered.bucket.held().is_empty();
    eventually_blocking("the call is applied", || is_held() || tiered.has_only(remote_segments).is_ok());
    let has_work_left = tiered.has_only(remote_segments).is_err();
    tiered.cluster.kill(1);
    tiered.bucket.heal();
    has_work_left
}

#[test]
fn kill_after_every_store_call() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        partition.configure(&[("retention.bytes", &bytes_of(7))]).await;
        // Each start claims the manifest, uploads a remote segment, commits, and deletes the oldest remote
        // segment.
        for (calls, start) in (1..).zip((2..).step_by(2)) {
            let remote_segments = [start, start + 2, start + 4];
            tiered.bucket.hang();
            partition.write(start + 5..start + 7).await;
            tiered.cluster.kill(1);
            let has_work_left = start_and_kill_after(tiered, calls, &remote_segments).await;
            tiered.cluster.restart(1).await;
            partition.until_local_start(start + 6).await;
            tiered.until_only(&remote_segments);
            partition.assert_has(start..start + 7).await;
            if !has_work_left {
                return assert!(calls >= 10, "only {calls} calls");
            }
        }
    });
}

#[test]
fn new_leader_rolls_elsewhere() {
    run(2, &[], async |tiered| {
        let partition = tiered.create(&[2], &[KEEP_LOCAL]).await;
        partition.write(0..7).await;
        partition.until_offset(LAST_COPIED, 5).await;
        partition.configure(&[("internal.segment.bytes", &bytes_of(9))]).await;
        tiered.command("topic reassign t 0=1 --wait").ok();
        partition.write(7..10).await;
        tiered.until_segments(1, &[0, 9]);

        partition.configure(&[("local.retention.bytes", "1")]).await;
        tiered.until_segments(1, &[9]);
        tiered.until_only(&[0, 2, 4, 6]);
        assert_eq!(tiered.bucket.get(&tiered.remote_segment(6, ".log")).len().to_string(), bytes_of(3));
        partition.assert_has(0..10).await;
    });
}

#[test]
fn size_counts_once_after_failover() {
    run(2, &[], async |tiered| {
        let partition = tiered.create(&[2, 1], &[KEEP_LOCAL, ("retention.bytes", &bytes_of(9))]).await;
        partition.write(0..7).await;
        partition.until_offset(LAST_COPIED, 5).await;
        tiered.cluster.stop(2);
        partition.write(7..10).await;
        partition.until_offset(LAST_COPIED, 7).await;
        partition.assert_has(0..10).await;

        partition.write(10..11).await;
        tiered.until_only(&[2, 4, 6, 8]);
        partition.assert_has(2..11).await;
    });
}

#[test]
fn future_timestamps_are_evicted() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[KEEP_LOCAL, ("local.retention.ms", "100")]).await;
        partition.write_at(0..7, |_| now_ms() + 1_800_000).await;
        tiered.until_segments(1, &[7]);
        partition.assert_has(0..7).await;
    });
}

#[test]
fn idle_followers_free_their_disks() {
    run(3, &[], async |tiered| {
        let partition = tiered.create(&[1, 2, 3], &[KEEP_LOCAL]).await;
        partition.write(0..7).await;
        partition.until_offset(LAST_COPIED, 5).await;
        pause_for_rounds();
        partition.configure(&[("local.retention.ms", "100")]).await;
        for id in 1..=3 {
            tiered.until_segments(id, &[7]);
        }
        tiered.cluster.stop(1);
        partition.assert_has(0..7).await;
    });
}

#[test]
fn retention_by_time_deletes_the_old_remote_segments() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        partition.write_at(0..7, |offset| now_ms() - if offset < 3 { 7_200_000 } else { 0 }).await;
        partition.until_local_start(6).await;
        partition.configure(&[("retention.ms", "3600000")]).await;
        tiered.until_only(&[2, 4]);
        partition.assert_has(2..7).await;

        partition.configure(&[("retention.ms", "1")]).await;
        partition.until_offset(START, 7).await;
        tiered.until_only(&[]);
        tiered.until_segments(1, &[7]);
    });
}

#[test]
fn followers_whose_disks_filled_during_an_outage_evict_and_get_in_sync() {
    // Beside the local retention and the reserve, a disk that was full needs an eighth of its space free.
    let disk = match harness::disk::MemoryDisk::mount("56m") {
        Ok(disk) => disk,
        Err(why) => return harness::skip(&why),
    };
    run(2, &["replica.lag.time.max.ms=3000"], async |tiered| {
        tiered.cluster.at(2).add_settings(&[format!("log.dirs={}", disk.path().display())]);
        tiered.restart(2).await;

        // The leader then begins before the follower's end, or after it.
        for (topic, local_bytes) in [("inside", "20000000"), ("beyond", "1")] {
            let settings = [("internal.segment.bytes", "2500000"), ("local.retention.bytes", local_bytes)];
            let partition = tiered.create_named(topic, &[1, 2], &settings).await;
            tiered.bucket.refuse();
            for _ in 0..51 {
                partition.append(&harness::client::batch(&[&"x".repeat(1_000_000)])).await;
            }

            tiered.bucket.heal();
            tiered.cluster.until_in_sync(topic).await;
            partition.configure(&[("local.retention.bytes", "1")]).await;
            partition.until_local_start(50).await;
        }
    });
}

#[test]
fn follower_that_is_full_of_a_segment_which_waits_for_it_gets_in_sync() {
    let disk = match harness::disk::MemoryDisk::mount("40m") {
        Ok(disk) => disk,
        Err(why) => return harness::skip(&why),
    };
    run(2, &["remote.storage.copy.lag.max.ms=2000"], async |tiered| {
        tiered.cluster.at(2).add_settings(&[format!("log.dirs={}", disk.path().display())]);
        tiered.restart(2).await;
        let settings = [
            ("internal.segment.bytes", "100000000"),
            ("min.insync.replicas", "2"),
            ("remote.log.copy.disable", "true"),
            KEEP_LOCAL,
        ];
        let partition = tiered.create(&[1, 2], &settings).await;

        let mut leader = partition.leader().await;
        let batch = harness::client::batch(&[&"x".repeat(1_000_000)]);
        for _ in 0..45 {
            leader
                .call_at(&harness::client::produce_request("t", 0, 1, Some(batch.clone())), 12)
                .await
                .unwrap();
        }
        tiered.cluster.at(2).wait_for_line(0, "replica is offline");

        partition.configure(&[("remote.log.copy.disable", "false"), ("local.retention.ms", "1")]).await;
        partition.until_local_start(45).await;
        assert_eq!(partition.read(0..45).await.len(), 45);
    });
}

#[test]
fn full_followers_get_in_sync_although_their_segment_has_an_open_transaction() {
    let disks: Vec<_> = match ["40m"; 2].into_iter().map(harness::disk::MemoryDisk::mount).collect() {
        Ok(disks) => disks,
        Err(why) => return harness::skip(&why),
    };
    run(
        3,
        &[
            "remote.storage.copy.lag.max.ms=2000",
            "transaction.state.log.replication.factor=1",
            "transaction.state.log.num.partitions=1",
        ],
        async |tiered| {
            tiered.cluster.stop(2);
            tiered.cluster.stop(3);
            // This puts the transaction coordinator on the broker that does not fill.
            let other = tiered.create_named("other", &[1], &[]).await;
            begin_transaction(&mut other.leader().await, "other", "first", 600_000).await;
            for (id, disk) in (2..).zip(&disks) {
                tiered.cluster.at(id).add_settings(&[format!("log.dirs={}", disk.path().display())]);
                tiered.cluster.restart(id).await;
            }

            let settings = [
                ("internal.segment.bytes", "100000000"),
                ("min.insync.replicas", "2"),
                ("remote.log.copy.disable", "true"),
                KEEP_LOCAL,
            ];
            let partition = tiered.create(&[1, 2, 3], &settings).await;
            let mut leader = partition.leader().await;
            let batch = harness::client::batch(&[&"x".repeat(1_000_000)]);
            for offset in 0..35 {
                if offset == 20 {
                    begin_transaction(&mut leader, "t", "open", 600_000).await;
                }
                leader
                    .call_at(&harness::client::produce_request("t", 0, 1, Some(batch.clone())), 12)
                    .await
                    .unwrap();
            }
            for id in [2, 3] {
                tiered.cluster.at(id).wait_for_line(0, "replica is offline");
            }

            partition.configure(&[("remote.log.copy.disable", "false"), ("local.retention.ms", "1")]).await;
            partition.until_offset(END, 36).await;
        },
    );
}
