//! What is absent from the bucket deletes nothing (rule R7), and what is damaged is not served (rule R8).

use harness::{Bucket, eventually};
use ketcd::protocol::records::batch::patch_crc;

use crate::tiered::fixture::{KEEP_LOCAL, Tiered, run};
use crate::tiered::partition::{FIRST_UNCOPIED, LOCAL_START, Partition};

/// [`Tiered::create_evicted`], after which the broker is stopped.
async fn create_and_stop(tiered: &mut Tiered) -> Partition {
    let partition = tiered.create_evicted(&[1]).await;
    tiered.until_only(&[0, 2, 4]);
    tiered.cluster.stop(1);
    partition
}

/// Starts the broker. It must serve its local records and evict none, and health must name the `cause`.
async fn assert_tiering_stops(tiered: &mut Tiered, partition: &Partition, cause: &str) {
    tiered.cluster.restart(1).await;
    partition.write(7..11).await;
    let text = tiered.until_problem("remote_storage_failing");
    assert!(text.contains(cause), "{text}");
    partition.until_unreadable(0).await;
    partition.assert_reads(6..11).await;
    assert_eq!(partition.offset(LOCAL_START).await, 6);
}

async fn assert_tiering_continues(tiered: &Tiered, partition: &Partition) {
    partition.until_local_start(10).await;
    partition.assert_has(0..11).await;
    tiered.until_healthy();
}

/// Without a manifest, the evicted records can only be given up together.
async fn assert_trim_repairs(tiered: &Tiered, partition: &Partition) {
    partition.trim(5).await.unwrap_err();
    tiered.command("topic trim t --partition 0 --before 6 --yes").ok();
    partition.until_local_start(10).await;
    partition.assert_has(6..11).await;
    tiered.until_only(&[6, 8]);
    tiered.until_healthy();
}

#[test]
fn wrong_bucket() {
    run(1, &[], async |tiered| {
        let partition = create_and_stop(tiered).await;
        let wrong = Bucket::start().unwrap();
        tiered.cluster.at(1).add_settings(&wrong.settings());
        assert_tiering_stops(tiered, &partition, "remote.storage.url").await;
        assert_eq!(wrong.list(""), [""; 0]);
        tiered.cluster.at(1).add_settings(&tiered.bucket.settings());
        tiered.restart(1).await;
        assert_tiering_continues(tiered, &partition).await;
    });
}

#[test]
fn bucket_that_was_emptied_gets_a_backup_again() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let marker = tiered.bucket.list("store").remove(0);
        tiered.until_backup_has("copied_end");
        tiered.bucket.delete(&marker);
        partition.write(7..9).await;
        tiered.until_problem("remote_storage_failing");
        tiered.bucket.list("backup").iter().for_each(|name| tiered.bucket.delete(name));
        tiered.bucket.put(&marker, "");
        eventually("there is a new backup", async || !tiered.bucket.list("backup").is_empty()).await;
    });
}

#[test]
fn manifests_removed() {
    run(1, &[], async |tiered| {
        let partition = create_and_stop(tiered).await;
        let name = tiered.manifests().pop().unwrap();
        let manifest = tiered.bucket.get(&name);
        for object in tiered.bucket.list(name.rsplit_once('/').unwrap().0) {
            tiered.bucket.delete(&object);
        }
        assert_tiering_stops(tiered, &partition, "is missing").await;
        tiered.bucket.put(&name, manifest);
        assert_tiering_continues(tiered, &partition).await;
    });
}

#[test]
fn long_manifest_needs_its_base_until_the_remote_segments_there_are_deleted() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        partition.write(0..203).await;
        partition.until_local_start(202).await;
        partition.write(203..207).await;
        partition.trim(3).await.unwrap();
        partition.until_local_start(206).await;
        tiered.cluster.stop(1);
        let name = tiered.remote_segment(202, ".base");
        let base = tiered.bucket.get(&name);
        assert!(tiered.bucket.get(&tiered.manifests().pop().unwrap()).len() < base.len() / 10);

        tiered.bucket.delete(&name);
        tiered.cluster.restart(1).await;
        assert!(tiered.until_problem("remote_storage_failing").contains(&name));
        tiered.bucket.put(&name, base);
        partition.assert_has(3..207).await;
        partition.trim(202).await.unwrap();
        tiered.until_only(&[202, 204]);
    });
}

#[test]
fn damaged_manifest_stops_tiering_until_the_copied_records_are_given_up() {
    run(1, &[], async |tiered| {
        let partition = create_and_stop(tiered).await;
        tiered.flip(&tiered.manifests().pop().unwrap(), 40);
        assert_tiering_stops(tiered, &partition, "is damaged").await;
        assert_eq!(tiered.command("topic trim t --partition 0 --unreadable 0-99 --yes").code, 1);
        tiered.has_only(&[0, 2, 4]).unwrap();
        assert_trim_repairs(tiered, &partition).await;
    });
}

#[test]
fn removed_folder_is_not_taken_for_an_empty_tier_and_can_be_put_back() {
    run(1, &[], async |tiered| {
        let partition = create_and_stop(tiered).await;
        let objects = tiered.remove_folder();
        assert_tiering_stops(tiered, &partition, "is missing").await;
        tiered.put_back(&objects);
        assert_tiering_continues(tiered, &partition).await;
    });
}

#[test]
fn records_of_a_removed_folder_can_be_given_up() {
    run(1, &[], async |tiered| {
        let partition = create_and_stop(tiered).await;
        tiered.remove_folder();
        tiered.cluster.restart(1).await;
        partition.write(7..11).await;
        partition.until_unreadable(0).await;
        assert_trim_repairs(tiered, &partition).await;
    });
}

#[test]
fn outdated_copy_of_a_folder_is_left_alone_until_the_rest_comes_back() {
    run(1, &[], async |tiered| {
        let partition = create_and_stop(tiered).await;
        let outdated = tiered.remove_folder();
        tiered.put_back(&outdated);
        tiered.cluster.restart(1).await;
        partition.write(7..11).await;
        partition.until_local_start(10).await;
        tiered.until_only(&[0, 2, 4, 6, 8]);
        tiered.cluster.stop(1);
        let current = tiered.remove_folder();
        tiered.put_back(&outdated);
        tiered.cluster.restart(1).await;
        assert!(tiered.until_problem("remote_storage_failing").contains("before offset 10 are missing"));
        tiered.put_back(&current);
        partition.assert_has(0..11).await;
        tiered.until_healthy();
    });
}

#[test]
fn log_with_other_records_of_the_same_epoch_is_not_evicted() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[KEEP_LOCAL]).await;
        partition.write(0..7).await;
        tiered.until_only(&[0, 2, 4]);
        partition.until_offset(FIRST_UNCOPIED, 6).await;
        tiered.cluster.stop(1);
        // As if the disk had gone back to a snapshot, and a producer had written another record at offset 5.
        let segment = &tiered.files(1, "log")[2];
        let mut bytes = std::fs::read(segment).unwrap();
        let second = bytes.len() / 2;
        bytes[second + 200] ^= 1;
        patch_crc(&mut bytes[second..]).unwrap();
        std::fs::write(segment, bytes).unwrap();
        tiered.cluster.restart(1).await;
        partition.configure(&[("local.retention.bytes", "1")]).await;
        assert!(tiered.until_problem("remote_storage_failing").contains("does not continue"));
        assert_eq!(partition.offset(LOCAL_START).await, 0);
    });
}

#[test]
fn flipped_bit_in_remote_segment() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        // A value, the base offset that a batch's checksum does not cover, and the index.
        for (suffix, position) in [(".log", 200), (".log", 7), (".meta", 20)] {
            let name = tiered.remote_segment(2, suffix);
            let intact = tiered.flip(&name, position);
            tiered.restart(1).await;
            partition.assert_reads(0..2).await;
            partition.until_unreadable(2).await;
            partition.assert_reads(4..7).await;
            let text = tiered.until_problem("remote_records_unreadable");
            assert!(text.contains(&name), "{text}");
            tiered.bucket.put(&name, intact);
        }
        tiered.until_healthy();
        partition.assert_has(0..7).await;
    });
}
