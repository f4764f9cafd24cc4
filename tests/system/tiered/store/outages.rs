//! A store that is slow or away delays only the requests that need it (rule R5).

use std::collections::BTreeSet;

use harness::bucket::{Action, Call, Kind};
use harness::client::{self, fetch_partition, now_ms, values_of};
use harness::{Bucket, Weight, eventually, pause};
use ketcd::protocol::error::ErrorCode;

use crate::tiered::fixture::{KEEP_LOCAL, Tiered, pause_for_rounds, reads_records, run, topic_settings};
use crate::tiered::partition::{END, LOCAL_START, bytes_of, value};

/// The wait of a fetch that only records can end.
const LONG_MS: i32 = 600_000;

#[test]
fn hung_store_delays_no_local_request() {
    run(2, &["remote.list.offsets.request.timeout.ms=100"], async |tiered| {
        let partition = tiered.create_evicted(&[2, 1]).await;
        tiered.bucket.hang();
        partition.write(7..9).await;
        tiered.bucket.until_held();
        assert_eq!(partition.list(0, 0).await.error, ErrorCode::RequestTimedOut);
        partition.write(9..11).await;
        partition.assert_reads(6..11).await;

        // A new topic works too, and its records do not wait for a remote read in the same fetch.
        let other = tiered.create_named("other", &[2], &[]).await;
        other.write(0..1).await;
        let mut both = partition.fetch_request(0).with_max_wait_ms(LONG_MS);
        both.topics.extend(other.fetch_request(0).topics);
        let topics = partition.leader().await.call_at(&both, 12).await.unwrap().responses;
        let values: Vec<_> =
            topics.iter().flat_map(|it| values_of(it.partitions[0].records.as_ref())).collect();
        assert_eq!(values, [value(0)]);

        assert!(tiered.cluster.stop(2).success());
        partition.write(11..13).await;
        partition.assert_reads(6..13).await;
        assert_eq!(partition.offset(END).await, 13);
        tiered.bucket.heal();
        partition.until_local_start(12).await;
        partition.assert_has(0..13).await;
    });
}

#[test]
fn broker_that_starts_during_an_outage_takes_records() {
    let outages: [fn(&Bucket); 2] = [Bucket::refuse, Bucket::hang];
    for outage in outages {
        run(1, &[], async |tiered| {
            let partition = tiered.create_evicted(&[1]).await;
            assert!(tiered.cluster.stop(1).success());
            outage(&tiered.bucket);
            tiered.cluster.restart(1).await;
            partition.write(7..9).await;

            tiered.bucket.heal();
            partition.until_local_start(8).await;
            partition.write(9..11).await;
            partition.assert_has(0..11).await;
        });
    }
}

#[test]
fn upload_that_hangs_is_repeated_after_its_deadline() {
    run(1, &["remote.storage.request.timeout.ms=2000"], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        tiered.bucket.treat(Action::Hang, |call| call.kind == Kind::Put && call.name.ends_with(".log"));
        partition.write(0..7).await;
        tiered.bucket.until_held();
        tiered.bucket.set_rule(|_| Action::Pass);
        partition.until_local_start(6).await;
        partition.assert_has(0..7).await;
    });
}

#[test]
fn hundred_cold_partitions_small_cache() {
    const CACHE_BYTES: f64 = 16_000.0;
    let _permit = Weight::Heavy.take();
    run(1, &[&format!("remote.storage.cache.bytes={CACHE_BYTES}")], async |tiered| {
        tiered.cluster.create_topic("t", 100, 1, &topic_settings(&[])).await;
        let broker = &tiered.cluster.brokers[&1];
        let mut unread = (0..100).collect::<BTreeSet<_>>();
        let mut peer = broker.peer().await;
        for index in 0..100 {
            for _ in 0..3 {
                client::produce_values(&mut peer, "t", index, &[&value(index.into())]).await;
            }
        }
        for index in 0..100 {
            tiered.partition("t", index).until_local_start(2).await;
        }
        eventually("all partitions are read", async || {
            let partitions = unread.iter().map(|index| fetch_partition(*index, 0)).collect();
            let request = client::fetch_request("t", partitions).with_max_wait_ms(500);
            for fetched in &peer.call_at(&request, 12).await.unwrap().responses[0].partitions {
                assert_eq!(fetched.error_code, 0);
                if let Some(first) = values_of(fetched.records.as_ref()).first() {
                    assert_eq!(*first, value(fetched.partition_index.into()));
                    unread.remove(&fetched.partition_index);
                }
            }
            assert!(broker.metric("ketcd_remote_cache_bytes") <= CACHE_BYTES);
            unread.is_empty().then_some(()).ok_or(format!("{unread:?}"))
        })
        .await;
    });
}

#[test]
fn slow_get_outlives_fetch() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.bucket.treat(Action::Hold, reads_records);
        let fetch_nothing = async || {
            let fetched = partition.fetch(4).await;
            assert_eq!((fetched.error_code, values_of(fetched.records.as_ref())), (0, vec![]));
        };
        eventually("the download begins", async || {
            fetch_nothing().await;
            !tiered.bucket.held().is_empty()
        })
        .await;
        fetch_nothing().await;

        let waiting = partition.fetch_request(4).with_max_wait_ms(LONG_MS);
        let (fetched, ()) = tokio::join!(partition.send(&waiting), async {
            pause(std::time::Duration::from_millis(200)).await;
            tiered.bucket.heal();
        });
        assert_eq!(values_of(fetched.records.as_ref()), [value(4), value(5)]);
        assert_eq!(tiered.count(reads_records), 1);
    });
}

#[test]
fn retention_during_outage() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.bucket.refuse();
        partition.configure(&[("retention.bytes", &bytes_of(5))]).await;
        partition.write(7..15).await;
        tiered.until_segments(1, &[10, 12, 14]);
        partition.assert_has(10..15).await;

        tiered.bucket.heal();
        partition.until_local_start(14).await;
        tiered.until_only(&[10, 12]);
        partition.assert_has(10..15).await;
    });
}

#[test]
fn outage_is_in_health_with_the_age_of_the_oldest_uncopied_record() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        let hours_ago = |offset: i64| now_ms() - (9 - offset) * 3_600_000;
        partition.write_at(0..7, hours_ago).await;
        partition.until_local_start(6).await;
        tiered.bucket.refuse();
        partition.write_at(7..9, hours_ago).await;
        let text = tiered.until_problem("remote_storage_failing");
        assert!(text.contains("t-0") && text.contains("not copied is 3h"), "{text}");
        let metric = |name| tiered.cluster.brokers[&1].metric(&format!("ketcd_remote_{name}{{topic=\"t\"}}"));
        assert_eq!((metric("oldest_uncopied_seconds") / 3600.0) as i64, 3);
        assert_eq!(
            ["size_bytes", "uncopied_bytes"].map(|name| metric(name).to_string()),
            [6, 3].map(bytes_of)
        );
        assert_eq!(partition.offset(LOCAL_START).await, 6);

        tiered.bucket.heal();
        tiered.until_healthy();
        partition.until_local_start(8).await;
    });
}

#[test]
fn records_are_copied_evicted_and_read_without_etcd() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.cluster.etcd.kill();
        partition.write(7..11).await;
        partition.until_local_start(10).await;
        partition.assert_has(0..11).await;
    });
}

#[test]
fn first_eviction_waits_until_etcd_knows_of_the_copy() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        tiered.until_backup_has("manifest_in");
        tiered.cluster.etcd.kill();
        partition.write(0..7).await;
        tiered.until_only(&[0, 2, 4]);
        pause_for_rounds();
        assert_eq!(partition.offset(LOCAL_START).await, 0);

        tiered.cluster.etcd.restart().await;
        partition.until_local_start(6).await;
        partition.assert_has(0..7).await;
    });
}

#[test]
fn keys_are_read_again_after_a_failed_call() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let folder = harness::directory();
        let keys = folder.path().join("credentials");
        std::fs::write(&keys, "aws_access_key_id=revoked\naws_secret_access_key=revoked").unwrap();
        tiered.cluster.at(1).add_settings(&[format!("remote.storage.credentials.file={}", keys.display())]);
        tiered.restart(1).await;
        partition.until_unreadable(0).await;

        std::fs::copy(tiered.bucket.credentials_file(), keys).unwrap();
        partition.assert_has(0..7).await;
    });
}

fn lists_remote_segments(call: &Call) -> bool {
    call.kind == Kind::List && call.name.contains("/pieces")
}

/// Waits until this number of `calls` hang, and lets all later calls pass.
async fn until_hanging(tiered: &Tiered, calls: usize) {
    eventually("the calls hang", async || tiered.bucket.held().len() == calls).await;
    tiered.bucket.set_rule(|_| Action::Pass);
}

#[test]
fn partition_is_copied_repaired_and_trimmed_while_the_listings_of_others_hang() {
    run(1, &[], async |tiered| {
        client::create_topic(&tiered.cluster.answering()[0], "others", 5, &topic_settings(&[])).await;
        eventually("the others have manifests", async || tiered.manifests().len() == 5).await;
        assert!(tiered.cluster.stop(1).success());
        tiered.bucket.treat(Action::Hang, lists_remote_segments);
        tiered.cluster.restart(1).await;
        until_hanging(tiered, 2).await;

        let partition = tiered.create(&[1], &[KEEP_LOCAL]).await;
        partition.write(0..7).await;
        tiered.until_only(&[0, 2, 4]);
        tiered.bucket.delete(&tiered.remote_segment(2, ".log"));
        partition.configure(&[("local.retention.bytes", "1")]).await;
        partition.until_local_start(6).await;
        partition.assert_has(0..7).await;
        partition.trim(4).await.unwrap();

        // Only a listing finds the index of the remote segment that was uploaded again.
        tiered.bucket.heal();
        tiered.until_only(&[4]);
    });
}

#[test]
fn claims_that_hang_pass_their_turns_on() {
    run(1, &[], async |tiered| {
        tiered.bucket.treat(Action::Hang, lists_remote_segments);
        client::create_topic(&tiered.cluster.answering()[0], "others", 10, &topic_settings(&[])).await;
        until_hanging(tiered, 10).await;

        tiered.create_evicted(&[1]).await.assert_has(0..7).await;
    });
}
