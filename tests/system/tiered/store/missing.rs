//! Objects that vanish. The local copy stays until the bucket has it again (rule R2), and an operator gives
//! up only what is lost.

use harness::eventually_blocking;
use ketcd::protocol::records::batch;

use crate::tiered::fixture::{KEEP_LOCAL, Tiered, run};
use crate::tiered::partition::{LAST_COPIED, LOCAL_START, Partition, bytes_of};

const EVICT: (&str, &str) = ("local.retention.bytes", "1");

/// Seven records, of which six are in both tiers.
async fn create_copied(tiered: &Tiered) -> Partition {
    let partition = tiered.create(&[1], &[KEEP_LOCAL]).await;
    partition.write(0..7).await;
    partition.until_offset(LAST_COPIED, 5).await;
    partition
}

async fn assert_evicted_and_whole(tiered: &mut Tiered, partition: &Partition) {
    partition.until_local_start(6).await;
    tiered.until_only(&[0, 2, 4]);
    tiered.restart(1).await;
    partition.assert_has(0..7).await;
}

#[test]
fn nothing_is_evicted_after_the_bucket_was_lost_and_a_new_one_gets_the_local_records() {
    run(1, &[], async |tiered| {
        let partition = create_copied(tiered).await;
        let marker = tiered.bucket.list("store").remove(0);
        tiered.bucket.list("").iter().for_each(|name| tiered.bucket.delete(name));

        partition.configure(&[EVICT]).await;
        tiered.until_problem("remote_storage_failing");
        assert_eq!(partition.offset(LOCAL_START).await, 0);
        assert_eq!(tiered.bucket.list("store"), [""; 0]);

        tiered.bucket.put(&marker, "");
        assert_evicted_and_whole(tiered, &partition).await;
    });
}

#[test]
fn object_that_is_missing_or_cut_is_written_again_before_the_eviction() {
    let accidents: [fn(&Tiered); 5] = [
        |tiered| drop(tiered.flip(&tiered.manifests().pop().unwrap(), 40)),
        |tiered| tiered.bucket.delete(&tiered.remote_segment(2, ".log")),
        |tiered| tiered.bucket.delete(&tiered.remote_segment(4, ".meta")),
        |tiered| tiered.bucket.put(&tiered.remote_segment(0, ".log"), "short"),
        |tiered| tiered.manifests().iter().for_each(|name| tiered.bucket.delete(name)),
    ];
    for accident in accidents {
        run(1, &[], async |tiered| {
            let partition = create_copied(tiered).await;
            accident(tiered);
            partition.configure(&[EVICT]).await;
            assert_evicted_and_whole(tiered, &partition).await;
        });
    }
}

#[test]
fn new_leader_uploads_a_missing_remote_segment_again_although_no_eviction_is_due() {
    run(1, &[], async |tiered| {
        create_copied(tiered).await;
        tiered.bucket.delete(&tiered.remote_segment(2, ".log"));
        tiered.restart(1).await;
        tiered.until_only(&[0, 2, 4]);
    });
}

#[test]
fn advice_for_a_lost_remote_segment_gives_up_only_its_offsets() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.bucket.delete(&tiered.remote_segment(2, ".log"));
        partition.until_unreadable(2).await;
        partition.assert_reads(0..2).await;
        assert_eq!(tiered.command("topic trim t --partition 0 --unreadable 0-2 --yes").code, 1);

        tiered.follow_advice("remote_records_unreadable");
        tiered.until_only(&[0, 2, 4]);
        tiered.restart(1).await;
        tiered.until_healthy();
        partition.assert_reads(0..2).await;
        assert_eq!(tiered.consume("t"), [0, 1, 4, 5, 6]);

        // KafkaJS needs a record to get past these offsets.
        let skipped = partition.until_fetched(&partition.fetch_request(2)).await.records.unwrap();
        let (last, _) = batch::split(&skipped).last().unwrap().unwrap();
        assert!(last.is_control() && last.record_count == 1 && last.base_offset == 3, "{last:?}");
    });
}

#[test]
fn earlier_manifest_applies_only_when_the_records_that_it_lacks_are_given_up() {
    for (listed, left) in [(0, &[10][..]), (6, &[0, 1, 2, 3, 4, 5, 10])] {
        run(1, &[], async |tiered| {
            let partition = tiered.create(&[1], &[]).await;
            partition.write(0..listed + 1).await;
            partition.until_local_start(listed).await;
            let earlier = eventually_blocking("a manifest", || {
                Some(tiered.manifests()).filter(|names| !names.is_empty())
            });
            partition.write(listed + 1..11).await;
            partition.until_local_start(10).await;

            tiered.cluster.stop(1);
            tiered.manifests().iter().skip(earlier.len()).for_each(|name| tiered.bucket.delete(name));
            tiered.cluster.restart(1).await;
            tiered.until_problem("remote_storage_failing");
            tiered.has_only(&[0, 2, 4, 6, 8]).unwrap();
            let unlisted = tiered.remote_segment(8, ".log");

            tiered.follow_advice("remote_storage_failing");
            tiered.until_healthy();
            assert_eq!(tiered.consume("t"), left);

            tiered.restart(1).await;
            partition.write(11..13).await;
            partition.until_local_start(12).await;
            assert!(tiered.objects().contains(&unlisted));
        });
    }
}

#[test]
fn advice_for_a_lost_base_keeps_the_later_remote_segments_and_the_local_records() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[("local.retention.bytes", &bytes_of(7))]).await;
        partition.write(0..203).await;
        partition.until_offset(LAST_COPIED, 201).await;
        partition.write(203..207).await;
        partition.until_offset(LAST_COPIED, 205).await;
        partition.until_local_start(200).await;

        tiered.cluster.stop(1);
        tiered.bucket.delete(&tiered.remote_segment(202, ".base"));
        let unlisted = tiered.remote_segment(2, ".log");
        tiered.cluster.restart(1).await;
        tiered.follow_advice("remote_storage_failing");

        partition.configure(&[EVICT]).await;
        partition.until_local_start(206).await;
        assert_eq!(tiered.consume("t"), Vec::from_iter(200..207));
        assert!(tiered.objects().contains(&unlisted));
    });
}
