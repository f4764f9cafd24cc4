//! The disk of a single replica returns after the broker has led without its log, in the same leader epoch
//! (rule R6).

use std::path::{Path, PathBuf};
use std::process::Command;

use harness::cluster::PREFIX;
use harness::{Broker, client};

use super::fixture::{Tiered, run};
use super::partition::{FIRST_UNCOPIED, Partition};

/// Stops the broker, and returns a copy of its disk. Of the records, that has only offset 6, which the bucket
/// lacks.
async fn save_disk(tiered: &mut Tiered) -> (Partition, PathBuf) {
    let partition = tiered.create_evicted(&[1]).await;
    tiered.cluster.stop(1);

    let disk = tiered.cluster.data_of(1);
    let saved = disk.with_extension("saved");
    assert!(Command::new("cp").arg("-a").arg(&disk).arg(&saved).status().unwrap().success());
    (partition, saved)
}

async fn restart_with_disk(tiered: &mut Tiered, saved: &Path) {
    tiered.cluster.stop(1);
    std::fs::remove_dir_all(tiered.cluster.data_of(1)).unwrap();
    std::fs::rename(saved, tiered.cluster.data_of(1)).unwrap();
    tiered.cluster.restart(1).await;
}

async fn assert_stray_has_offset_6(tiered: &Tiered) {
    let strays = tiered.command("topic strays -o json").json();
    let id = strays[0]["topic_id"].as_str().expect("there is a stray");
    tiered.command(&format!("topic adopt {id} --name kept")).ok();
    tiered.partition("kept", 0).assert_reads(6..7).await;
}

#[test]
fn records_at_offsets_that_were_used_again_become_a_stray() {
    run(1, &[], async |tiered| {
        let (partition, saved) = save_disk(tiered).await;
        std::fs::remove_dir_all(tiered.cluster.data_of(1)).unwrap();
        tiered.cluster.restart(1).await;
        partition.write(6..11).await;
        partition.until_local_start(10).await;

        restart_with_disk(tiered, &saved).await;
        partition.write(10..11).await;
        assert_stray_has_offset_6(tiered).await;
    });
}

#[test]
fn records_at_offsets_that_were_skipped_as_lost_become_a_stray() {
    run(1, &[], async |tiered| {
        let (partition, saved) = save_disk(tiered).await;
        std::fs::remove_dir_all(tiered.cluster.data_of(1).join("t-0")).unwrap();
        tiered.cluster.restart(1).await;
        // This needs a segment of its own, so the bucket ends with the empty batch for offset 6.
        assert_eq!(partition.append(&client::batch(&[&"x".repeat(930)])).await, 7);
        partition.until_offset(FIRST_UNCOPIED, 7).await;

        restart_with_disk(tiered, &saved).await;
        partition.append(&client::batch(&["after the comparison"])).await;
        assert_stray_has_offset_6(tiered).await;
    });
}

#[test]
fn running_broker_compares_its_log_after_another_has_had_its_id() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.cluster.freeze(1);
        tiered.cluster.etcd.revoke_lease_of(&format!("{PREFIX}brokers/live/1")).await;

        let data = harness::directory();
        let settings = ["node.id=1", "remote.log.manager.task.interval.ms=100"];
        let mut other = Broker::on_etcd(data.path(), &tiered.cluster.etcd.endpoint(), &settings);
        other.add_settings(&tiered.bucket.settings());
        let mut other = other.started();
        let at_other = Partition::at(&other);
        at_other.write(6..11).await;
        at_other.until_local_start(10).await;
        assert!(other.stop().success());

        tiered.cluster.thaw(1);
        partition.until_local_start(10).await;
        partition.write(10..11).await;
        partition.assert_has(0..11).await;
        assert_stray_has_offset_6(tiered).await;
    });
}

#[test]
fn records_that_the_bucket_has_become_no_stray() {
    run(1, &[], async |tiered| {
        let (partition, saved) = save_disk(tiered).await;
        tiered.cluster.restart(1).await;
        partition.write(7..11).await;
        partition.until_local_start(10).await;

        restart_with_disk(tiered, &saved).await;
        partition.append(&client::batch(&["after the comparison"])).await;
        partition.assert_reads(0..10).await;
        assert_eq!(tiered.command("topic strays -o json").json(), serde_json::json!([]));
    });
}
