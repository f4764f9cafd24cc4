//! A partition's folder comes back one object at a time, so a leader may find an early manifest and nothing
//! else (rule R7).

use bytes::Bytes;

use crate::tiered::fixture::{Tiered, pause_for_rounds, run};
use crate::tiered::partition::bytes_of;

/// Stops the broker, and removes all objects of the partition but this `manifest`. Returns all of them.
fn stop_and_keep_only(tiered: &mut Tiered, manifest: &str) -> Vec<(Bytes, String)> {
    tiered.cluster.stop(1);
    let content = tiered.bucket.get(manifest);
    let objects = tiered.remove_folder();
    tiered.bucket.put(manifest, content);
    objects
}

#[test]
fn first_manifest_alone_is_not_taken_for_an_empty_tier() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let first = tiered.manifests().remove(0);
        let objects = stop_and_keep_only(tiered, &first);

        tiered.cluster.restart(1).await;
        partition.until_unreadable(0).await;
        assert!(tiered.until_problem("remote_storage_failing").contains("before offset 6 are missing"));

        tiered.put_back(&objects);
        partition.assert_has(0..7).await;
        tiered.until_healthy();
    });
}

#[test]
fn manifest_whose_records_were_all_deleted_does_not_hide_later_ones() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        partition.trim(6).await.unwrap();
        let empty = tiered.manifests().pop().unwrap();
        partition.write(7..11).await;
        partition.until_local_start(10).await;
        let objects = stop_and_keep_only(tiered, &empty);

        tiered.cluster.restart(1).await;
        partition.until_unreadable(6).await;

        tiered.put_back(&objects);
        partition.assert_has(6..11).await;
    });
}

#[test]
fn whole_copy_whose_records_have_expired_does_not_hide_later_ones() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        partition.write_at(0..6, |_| 1).await;
        partition.write(6..7).await;
        partition.until_local_start(6).await;
        let read = |name: String| (tiered.bucket.get(&name), name);
        let outdated: Vec<_> = tiered.objects().into_iter().map(read).collect();

        partition.write(7..11).await;
        partition.until_local_start(10).await;
        partition.configure(&[("retention.ms", "86400000")]).await;
        tiered.until_only(&[6, 8]);

        tiered.cluster.stop(1);
        let current = tiered.remove_folder();
        tiered.put_back(&outdated);
        tiered.cluster.restart(1).await;
        partition.until_unreadable(6).await;

        tiered.put_back(&current);
        partition.assert_has(6..11).await;
    });
}

#[test]
fn gap_that_retention_has_left_in_an_outage_is_no_loss_for_the_next_leader_whatever_its_retention() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.bucket.refuse();
        partition.configure(&[("retention.bytes", &bytes_of(5))]).await;
        partition.write(7..15).await;
        tiered.until_segments(1, &[10, 12, 14]);
        partition.configure(&[("retention.bytes", "-1")]).await;

        tiered.cluster.stop(1);
        tiered.bucket.heal();
        tiered.cluster.restart(1).await;
        tiered.until_only(&[10, 12]);
        partition.assert_has(10..15).await;
        tiered.until_healthy();
    });
}

#[test]
fn leader_with_an_empty_disk_keeps_the_remote_segments_that_an_outdated_manifest_lacks() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.cluster.stop(1);
        tiered.manifests().iter().skip(1).for_each(|name| tiered.bucket.delete(name));
        std::fs::remove_dir_all(tiered.cluster.data_of(1)).unwrap();

        tiered.cluster.restart(1).await;
        partition.write(0..3).await;
        partition.until_local_start(2).await;
        pause_for_rounds();
        tiered.has_only(&[0, 0, 2, 4]).unwrap();
    });
}
