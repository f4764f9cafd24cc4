//! Readers see one log. Nothing but a deletion makes them skip records (rule R4).

use std::ops::Range;

use harness::bucket::{Action, Kind};
use harness::client::share_member::{ACCEPT, REJECT, ShareMember, acquired, configure, from_earliest, lags};
use harness::client::{self, code, named, now_ms, records_of, text};
use harness::{Wait, eventually};
use ketcd::client::messages::OffsetForLeaderEpochRequest;
use ketcd::client::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ketcd::protocol::error::ErrorCode;

use super::fixture::{KEEP_LOCAL, pause_for_rounds, run};
use super::partition::{LAST_COPIED, MAX_TIMESTAMP, Partition, START, value};

#[test]
fn read_races_eviction() {
    let settings = ["remote.log.manager.task.interval.ms=5", "log.retention.check.interval.ms=5"];
    run(1, &settings, async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let mut peer = partition.leader().await;
        for offset in (6..36).step_by(2) {
            partition.write(offset + 1..offset + 3).await;
            let wait = Wait::until("the segment is evicted");
            while tiered.segments(1).contains(&offset) {
                for _ in 0..20 {
                    let fetched = client::fetch(&mut peer, "t", 0, offset).await;
                    assert_eq!((code(fetched.error_code), fetched.log_start_offset), (ErrorCode::None, 0));
                    let first = records_of(fetched.records.as_ref()).into_iter().next();
                    assert!(first.is_none_or(|record| record.value == value(offset)));
                }
                wait.again(offset).await;
            }
        }
        partition.assert_has(0..37).await;
    });
}

#[test]
fn start_survives_restart() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        assert_eq!(partition.trim(3).await, Ok(3));
        tiered.cluster.kill(1);
        tiered.cluster.restart(1).await;
        partition.assert_has(3..7).await;

        // Without its manifest, the leader must not take the local start for the start.
        tiered.bucket.refuse();
        tiered.restart(1).await;
        partition.until_unreadable(3).await;
        for timestamp in [START, MAX_TIMESTAMP, 0] {
            assert!(partition.list(timestamp, 0).await.error.retriable(), "{timestamp}");
        }
        assert_eq!(partition.until_fetched(&partition.fetch_request(6)).await.log_start_offset, 0);
        tiered.bucket.heal();
        partition.assert_has(3..7).await;
    });
}

/// Asserts that a member gets these records next, and acknowledges them.
pub async fn accept(member: &mut ShareMember, mut offsets: Range<i64>) {
    while !offsets.is_empty() {
        let response =
            member.fetch_loaded(|request| (request.max_wait_ms, request.max_records) = (300_000, 1)).await;
        for (taken, _) in acquired(&response) {
            assert_eq!(taken.start, offsets.start);
            offsets.start = taken.end;
            assert_eq!(member.acknowledge(taken, ACCEPT).await, ErrorCode::None);
        }
    }
}

#[test]
fn share_group_reads_the_bucket() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let address = &partition.brokers[0];
        from_earliest(address, "g").await;
        let mut member = ShareMember::join(address, "g", "before", "t").await;
        accept(&mut member, 0..2).await;
        eventually("the lag counts the bucket", async || {
            lags(&mut member.coordinator, "g").await == [(2, 5)]
        })
        .await;
        member.close().await;

        tiered.bucket.refuse();
        tiered.restart(1).await;
        let mut member = ShareMember::join(address, "g", "after", "t").await;
        for _ in 0..2 {
            assert_eq!(acquired(&member.fetch_with(|request| request.max_wait_ms = 100).await), []);
            pause_for_rounds();
        }
        tiered.bucket.heal();
        accept(&mut member, 2..7).await;
    });
}

#[test]
fn dead_letters_have_copies_of_evicted_records() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[KEEP_LOCAL]).await;
        partition.write(0..7).await;
        let address = &partition.brokers[0];
        tiered.cluster.create_topic("dlq.g", 1, 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
        for (key, value) in [("topic.name", "dlq.g"), ("copy.record.enable", "true")] {
            assert_eq!(
                configure(address, "g", &format!("errors.deadletterqueue.{key}"), value).await,
                ErrorCode::None
            );
        }
        from_earliest(address, "g").await;
        let mut member = ShareMember::join(address, "g", "m", "t").await;
        assert_eq!(member.wait().await, [(0..7, 1)]);
        partition.configure(&[("local.retention.bytes", "1")]).await;
        partition.until_local_start(6).await;

        // The letters wait for the store, and are not written without their values.
        tiered.bucket.refuse();
        assert_eq!(member.acknowledge(0..7, REJECT).await, ErrorCode::None);
        partition.until_unreadable(0).await;
        tiered.bucket.heal();
        tiered.partition("dlq.g", 0).assert_has(0..7).await;
    });
}

#[test]
fn follower_consumer_is_not_reset() {
    run(2, &["broker.rack=zone-{id}", "replica.selector.class=RackAwareReplicaSelector"], async |tiered| {
        let partition = tiered.create_evicted(&[1, 2]).await;
        tiered.until_segments(2, &[6]);
        let nearby = |offset| partition.fetch_request(offset).with_rack_id(text("zone-2"));
        eventually("the leader names the follower for local records", async || {
            partition.send(&nearby(6)).await.preferred_read_replica.0 == 2
        })
        .await;
        let mut follower = tiered.cluster.brokers[&2].peer().await;
        for (offset, error) in [(0, ErrorCode::NotLeaderOrFollower), (6, ErrorCode::None)] {
            let response = follower.call_at(&nearby(offset), 12).await.unwrap();
            let fetched = &response.responses[0].partitions[0];
            assert_eq!(code(fetched.error_code), error);
            assert!(fetched.log_start_offset <= 0, "{fetched:?}");
        }
        assert_eq!(partition.until_fetched(&nearby(0)).await.preferred_read_replica.0, -1);
    });
}

/// Compares the lookups by time with a search in the `times` of all records.
async fn assert_lookups(partition: &Partition, times: &[i64], start: usize) {
    let records = || (0..).zip(times.iter().copied()).skip(start);
    let first_at = |wanted| records().find(|(_, time)| *time >= wanted).unwrap_or((-1, -1));
    let largest = records().max_by_key(|(_, time)| *time).unwrap();
    let by_time =
        times.iter().flat_map(|time| [*time, time + 1]).chain([0]).map(|time| (time, first_at(time)));
    for (timestamp, expected) in by_time.chain([(MAX_TIMESTAMP, largest)]) {
        let listed = partition.listed(timestamp).await;
        assert_eq!((listed.offset, listed.timestamp), expected, "{timestamp} from offset {start}");
    }
}

#[test]
fn times_span_both_tiers() {
    run(1, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        let first_ms = now_ms();
        let times = [10, 20, 90, 30, 70, 40, 50, 60].map(|time| first_ms + time);
        partition.write_at(0..8, |offset| times[offset as usize]).await;
        partition.until_local_start(6).await;
        // Each deletion takes the largest timestamp, and leaves its remote segment.
        for start in [0, 3, 5] {
            assert_eq!(partition.trim(start).await, Ok(start));
            assert_lookups(&partition, &times, start as usize).await;
        }
    });
}

#[test]
fn end_of_an_evicted_epoch_is_known_to_a_replica_that_never_had_it() {
    run(2, &[], async |tiered| {
        let partition = tiered.create(&[1], &[]).await;
        let mut ends = Vec::new();
        for (offsets, local_start, next_leader) in [(0..3, 2, 2), (3..5, 4, 1), (5..9, 8, 2)] {
            ends.push((tiered.cluster.view("t").await.partitions[&0].epoch, offsets.end));
            partition.write(offsets).await;
            partition.until_local_start(local_start).await;
            tiered.command(&format!("topic reassign t 0={next_leader} --wait")).ok();
            tiered.until_leader(next_leader).await;
        }
        assert_eq!(partition.listed(START).await.leader_epoch, ends[0].0);
        assert_eq!(partition.listed(LAST_COPIED).await.leader_epoch, ends[2].0);
        for (epoch, end) in ends {
            let asked = OffsetForLeaderPartition::default().with_leader_epoch(epoch);
            let topic = OffsetForLeaderTopic::default().with_topic(named("t")).with_partitions(vec![asked]);
            let request =
                OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
            let found =
                partition.leader().await.call(&request).await.unwrap().topics.remove(0).partitions.remove(0);
            assert_eq!((found.error_code, found.leader_epoch, found.end_offset), (0, epoch, end));
        }
    });
}

#[test]
fn low_fetch_rate_holds_only_remote_reads_back_until_it_is_raised() {
    const RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.command(&format!("config set {RATE}=1")).ok();
        // The first download does not wait, and the last remote segment has none to be read ahead.
        partition.assert_reads(4..6).await;
        let fetched = partition.send(&partition.fetch_request(0).with_max_wait_ms(1000)).await;
        assert_eq!((fetched.error_code, records_of(fetched.records.as_ref())), (0, vec![]));
        partition.assert_reads(6..7).await;
        tiered.command(&format!("config set {RATE}=1000000")).ok();
        partition.assert_has(0..7).await;
    });
}

#[test]
fn lookup_by_time_goes_on_when_its_remote_segment_is_deleted() {
    for suffix in [".meta", ".log"] {
        run(1, &[], async |tiered| {
            let partition = tiered.create_evicted(&[1]).await;
            tiered
                .bucket
                .treat(Action::Hold, move |call| call.kind == Kind::Get && call.name.ends_with(suffix));

            let delete = async {
                eventually("the lookup reads", async || !tiered.bucket.held().is_empty()).await;
                partition.trim(2).await.unwrap();
                tiered.until_only(&[2, 4]);
                tiered.bucket.heal();
            };
            let (found, ()) = tokio::join!(partition.list(1, 600_000), delete);
            assert_eq!((found.error, found.offset), (ErrorCode::None, 2));
        });
    }
}
