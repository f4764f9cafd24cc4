//! Restores from a bucket that lacks objects.

use super::{TAKE_OVER, assert_prints, lose_everything, restore, start_brokers, until_announced};
use crate::tiered::fixture::{Tiered, run};

/// The restore stops, and says this, until the records are given up.
async fn give_up(tiered: &mut Tiered, said: &[&str]) {
    let before = tiered.bucket.list("");
    assert_prints(&restore(tiered, TAKE_OVER), 1, &[said, &["--give-up-missing"]].concat());
    assert_eq!(tiered.bucket.list(""), before);

    restore(tiered, &format!("{TAKE_OVER} --give-up-missing")).ok();
    start_brokers(tiered).await;
}

#[test]
fn missing_remote_segments_are_named_and_skipped_when_they_are_given_up() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        until_announced(tiered, &["t-0: offsets 0 to 5"]);
        lose_everything(tiered).await;
        let last = tiered.remote_segment(4, ".log");
        tiered.bucket.delete(&last);
        tiered.bucket.put(&tiered.remote_segment(0, ".log"), "short");

        give_up(tiered, &["offsets 0 to 1, because", "offsets 4 to 5, because", &last]).await;
        partition.write(6..9).await;
        partition.until_local_start(8).await;
        assert_eq!(tiered.consume("t"), [2, 3, 6, 7, 8]);
    });
}

#[test]
fn partition_without_a_manifest_begins_again_when_it_is_given_up_and_its_remote_segments_stay() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        until_announced(tiered, &["t-0: offsets 0 to 5"]);
        lose_everything(tiered).await;
        tiered.manifests().iter().for_each(|name| tiered.bucket.delete(name));

        give_up(tiered, &["t-0: the manifest of"]).await;
        partition.write(0..3).await;
        partition.until_local_start(2).await;
        tiered.has_only(&[0, 0, 2, 4]).unwrap();
    });
}

#[test]
fn copy_that_has_listed_the_bucket_before_later_commits_restores_the_listed_records() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        until_announced(tiered, &["t-0: offsets 0 to 5"]);
        let listed = tiered.objects();
        partition.write(7..11).await;
        partition.until_local_start(10).await;

        lose_everything(tiered).await;
        tiered
            .objects()
            .iter()
            .filter(|name| !listed.contains(name))
            .for_each(|name| tiered.bucket.delete(name));
        restore(tiered, TAKE_OVER).ok();
        start_brokers(tiered).await;
        partition.assert_has(0..6).await;
    });
}

#[test]
fn remote_segments_after_the_newest_manifest_are_named() {
    run(1, &[], async |tiered| {
        tiered.create_evicted(&[1]).await;
        until_announced(tiered, &["t-0: offsets 0 to 5"]);
        lose_everything(tiered).await;
        tiered.manifests().iter().skip(1).for_each(|name| tiered.bucket.delete(name));
        until_announced(tiered, &["t-0: a manifest for 3 later remote segments"]);
    });
}

#[test]
fn outdated_manifest_is_named_although_no_later_object_is_there() {
    run(1, &[], async |tiered| {
        tiered.create_evicted(&[1]).await;
        tiered.until_backup_has("copied_end");
        lose_everything(tiered).await;

        let first = tiered.manifests().remove(0);
        tiered.objects().iter().filter(|name| **name != first).for_each(|name| tiered.bucket.delete(name));
        until_announced(tiered, &["t-0: offsets from 0 on, and their manifest"]);
    });
}
