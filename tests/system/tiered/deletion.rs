//! Objects are deleted when no leader can need them, and only then (rule R3).

use harness::bucket::{Action, Kind};
use harness::cluster::PREFIX;
use harness::{eventually, eventually_blocking};
use ketcd::protocol::error::ErrorCode;

use super::fixture::{pause_for_rounds, run, writes_manifest};
use super::partition::{LOCAL_START, bytes_of};

#[test]
fn paused_leader_commits_late() {
    run(2, &[], async |tiered| {
        let partition = tiered.create_evicted(&[2, 1]).await;
        tiered.bucket.treat(Action::Hold, writes_manifest);
        partition.write(7..9).await;
        let late = tiered.bucket.until_held();
        tiered.cluster.freeze(2);
        tiered.bucket.set_rule(|_| Action::Pass);
        tiered.cluster.end_session(2).await;
        tiered.until_leader(1).await;
        partition.write(9..11).await;
        partition.until_local_start(10).await;
        tiered.until_only(&[0, 2, 4, 6, 8]);

        // The late manifest lacks the new remote segments, and lists one that is deleted.
        tiered.bucket.heal();
        assert!(tiered.manifests().contains(&late.name));
        tiered.cluster.thaw(2);
        tiered.cluster.until_in_sync("t").await;
        tiered.cluster.stop(1);
        partition.assert_has(0..11).await;
        tiered.until_only(&[0, 2, 4, 6, 8]);
    });
}

#[test]
fn failed_uploads_leave_nothing() {
    run(1, &[], async |tiered| {
        // If the failed uploads counted for the size, records would be deleted.
        let partition = tiered.create(&[1], &[("retention.bytes", &bytes_of(7))]).await;
        tiered.bucket.treat(Action::Refuse, |call| call.kind == Kind::Put && call.name.ends_with(".meta"));
        partition.write(0..7).await;
        for uploads in 1..=2 {
            eventually_blocking("the batches are uploaded", || {
                tiered.count(|call| call.kind == Kind::Put && call.name.ends_with(".log")) >= uploads
            });
            if uploads == 1 {
                tiered.restart(1).await;
            }
        }
        tiered.bucket.treat(Action::LoseResponse, writes_manifest);
        let earlier = tiered.manifests().len();
        eventually_blocking("the commit is repeated", || tiered.manifests().len() >= earlier + 3);
        assert_eq!(partition.offset(LOCAL_START).await, 0);

        tiered.bucket.heal();
        partition.until_local_start(6).await;
        tiered.until_only(&[0, 2, 4]);
        partition.assert_has(0..7).await;
    });
}

#[test]
fn deletion_during_outage_finishes() {
    run(1, &["delete.undo.ms=0"], async |tiered| {
        tiered.create_evicted(&[1]).await;
        let topic_id = tiered.objects()[0].split('/').nth(1).unwrap().to_owned();
        tiered.bucket.refuse();
        tiered.command("topic delete t --yes").ok();
        tiered.restart(1).await;
        tiered.bucket.heal();
        tiered.until_no_objects();
        eventually("etcd forgets the topic", async || {
            let mut keys = tiered.cluster.etcd.keys(PREFIX).await.into_iter().map(|(key, _)| key);
            keys.find(|key| key.contains(&topic_id) && key.contains("tier")).map_or(Ok(()), Err)
        })
        .await;
    });
}

#[test]
fn undelete_keeps_the_bucket() {
    run(2, &["delete.undo.ms=3600000"], async |tiered| {
        let partition = tiered.create_evicted(&[1, 2]).await;
        tiered.command("topic delete t --yes").ok();
        pause_for_rounds();
        tiered.command("topic undelete t").ok();
        partition.write(7..9).await;
        partition.until_local_start(8).await;
        partition.assert_has(0..9).await;

        tiered.command("config set delete.undo.ms=1000").ok();
        tiered.command("topic delete t --yes").ok();
        tiered.until_no_objects();
    });
}

#[test]
fn off_and_on_revives_nothing() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.bucket.treat(Action::Refuse, |call| call.kind == Kind::Delete);
        partition.disable_tiering().await;
        partition.assert_has(6..7).await;
        partition.configure(&[("remote.storage.enable", "true")]).await;
        partition.write(7..11).await;
        partition.until_local_start(10).await;
        partition.assert_has(6..11).await;

        tiered.bucket.heal();
        tiered.until_only(&[6, 8]);
        tiered.restart(1).await;
        partition.assert_has(6..11).await;
    });
}

#[test]
fn delete_records_moves_the_start_through_both_tiers() {
    run(2, &[], async |tiered| {
        let partition = tiered.create_evicted(&[2, 1]).await;
        assert_eq!(partition.trim(8).await, Err(ErrorCode::OffsetOutOfRange));
        assert_eq!([partition.trim(3).await, partition.trim(1).await], [Ok(3); 2]);
        tiered.restart(2).await;
        partition.assert_has(3..7).await;
        tiered.until_only(&[2, 4]);

        assert_eq!(partition.trim(-1).await, Ok(7));
        tiered.until_only(&[]);
        tiered.until_segments(1, &[7]);
        partition.write(7..10).await;
        partition.until_local_start(9).await;
        partition.assert_has(7..10).await;
    });
}

#[test]
fn delete_records_fails_without_the_store_and_deletes_nothing() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.bucket.refuse();
        assert_eq!(partition.trim(7).await, Err(ErrorCode::KafkaStorageError));
        tiered.bucket.heal();
        pause_for_rounds();
        partition.assert_has(0..7).await;
        tiered.bucket.hang();
        assert_eq!(partition.try_trim(7, 100).await, Err(ErrorCode::RequestTimedOut));
    });
}

#[test]
fn throttled_deletions_keep_their_progress() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        partition.write(0..41).await;
        partition.until_local_start(40).await;

        // After ten deletions, the store refuses all until the leader's next attempt.
        let mut accepted = 0;
        tiered.bucket.treat(Action::Answer(503, "SlowDown"), move |call| {
            accepted = if call.kind == Kind::Delete { accepted + 1 } else { 0 };
            accepted > 10
        });
        partition.trim(40).await.unwrap();
        tiered.until_only(&[]);
    });
}

#[test]
fn full_disk_does_not_make_the_deletion_of_a_small_tiered_log_final() {
    let disk = match harness::disk::MemoryDisk::mount("40m") {
        Ok(disk) => disk,
        Err(why) => return harness::skip(&why),
    };
    run(
        1,
        &["delete.undo.ms=3600000", &format!("log.dirs={}/data", disk.path().display())],
        async |tiered| {
            let partition = tiered.create_evicted(&[1]).await;
            tiered.create_named("plain", &[1], &[("remote.storage.enable", "false")]).await.write(0..1).await;
            tiered.command("topic delete t --yes").ok();
            tiered.command("topic delete plain --yes").ok();

            let ballast = disk.path().join("ballast");
            std::fs::write(&ballast, vec![1; 38 << 20]).unwrap();
            eventually_blocking("the later deletion is final", || {
                !tiered.command("topic list --deleted").ok().contains("plain")
            });

            std::fs::remove_file(ballast).unwrap();
            eventually_blocking("the topic comes back", || tiered.command("topic undelete t").code == 0);
            partition.assert_has(0..7).await;
        },
    );
}
