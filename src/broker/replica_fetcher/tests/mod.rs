//! Tests fetchers against leaders over real sockets, with real logs on both sides.

mod diverged;
mod leader;
mod replica;
mod trimmed;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::types::{BrokerId, Clock, LeaderEpoch, MaybeFuture};
use ketcd_config::{ReplicationConfig, TopicConfig};
use ketcd_log::{AppendOptions, ReadOptions};
use ketcd_metadata::image::PartitionImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::{BatchBuilder, NewRecord};
use ketcd_replication::leader::Rules;
use ketcd_replication::{Acks, Applied, OfflineReason, Partition};
use support::{eventually, in_time};
use tokio::time::Instant;

use self::leader::{Fault, Leader};
use self::replica::*;
use super::Fetchers;
use crate::context::links::Links;

/// The memory that the responses of all leaders share.
const RESPONSE_BYTES: i32 = 8 << 20;

fn fetchers_with(keys: ReplicationConfig) -> Fetchers {
    let links = Links::new(keys.link_timeout, support::TIMEOUT, Clock::system());
    Fetchers::new(BrokerId(ME), keys, RESPONSE_BYTES as usize, Arc::default(), links)
}

async fn equal(leader: &Replica, follower: &Replica, index: usize) {
    let a = leader.partitions[index].log();
    let b = follower.partitions[index].log();
    eventually("follower and leader have the same log end", async || {
        a.log_end_offset() == b.log_end_offset()
    })
    .await;
    assert_eq!(leader.bytes(index), follower.bytes(index));
    assert_eq!(a.latest_epoch(), b.latest_epoch());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_copies_all_bytes_and_the_high_watermark() {
    let config = topic_config();
    let first = Replica::new(0, 3, &config);
    let follower = Replica::new(ME, 3, &config);
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 4, &[0, ME]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    for round in 0..20 {
        for partition in &first.partitions {
            lead(partition, 4, &[&format!("{round}"), "more"]);
        }
    }
    for index in 0..3 {
        equal(&first, &follower, index).await;
    }
    // All in-sync replicas have the records, so the leader commits them. The follower gets the new high
    // watermark with the next response.
    eventually("the leader's high watermark", async || first.partitions[0].log().high_watermark() == at(40))
        .await;
    lead(&first.partitions[0], 4, &["one more"]);
    eventually("the follower's high watermark", async || {
        follower.partitions[0].log().high_watermark() >= at(40)
    })
    .await;
    assert_eq!(*served.senders.lock(), [(ME, 101)].into(), "every fetch contains the broker epoch");
    assert_eq!(served.connections.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_that_is_back_before_its_offline_state_is_applied_is_fetched_again() {
    let config = topic_config();
    let first = Replica::new(0, 2, &config);
    let follower = Replica::new(ME, 2, &config);
    let socket = Leader::new(first.partitions.clone()).serve().await;
    let state = record(0, 4, &[0]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    first.partitions.iter().for_each(|partition| {
        lead(partition, 4, &["v"]);
    });

    // The worker finds the partition offline before it has fetched the other one.
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    drop(follower.partitions[0].take_offline(OfflineReason::NotWritten));
    equal(&first, &follower, 1).await;

    follower.partitions[0].rejoin();
    follow(&fetchers, &follower, &image, &state);
    equal(&first, &follower, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_that_was_offline_only_when_a_response_arrived_is_fetched_again() {
    let config = topic_config();
    let first = Replica::new(0, 2, &config);
    let follower = Replica::new(ME, 2, &config);
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 4, &[0]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    eventually("a fetch waits", async || served.asked.lock().iter().any(|asked| asked.0 == 0)).await;

    // The worker has applied the first record by the time that it has the second one.
    drop(follower.partitions[0].take_offline(OfflineReason::NotWritten));
    first.partitions.iter().for_each(|partition| lead(partition, 4, &["v"]));
    equal(&first, &follower, 1).await;

    follower.partitions[0].rejoin();
    follow(&fetchers, &follower, &image, &state);
    equal(&first, &follower, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_partition_does_not_delay_others() {
    let config = topic_config();
    let faults = [
        Fault::Corrupt,
        Fault::Error(ErrorCode::KafkaStorageError),
        Fault::Error(ErrorCode::UnknownLeaderEpoch),
        Fault::Error(ErrorCode::NotLeaderOrFollower),
        Fault::Error(ErrorCode::OffsetOutOfRange),
    ];
    for fault in faults {
        let begun = Instant::now();
        let first = Replica::new(0, 2, &config);
        let follower = Replica::new(ME, 2, &config);
        let served = Leader::new(first.partitions.clone());
        served.faults.lock().insert(0, fault);
        let socket = served.serve().await;
        let state = record(0, 1, &[0, ME]);
        let image = image(&[(0, &socket.address)]);
        first.take(&image, &state);
        let fetchers = fetchers_with(keys());
        follow(&fetchers, &follower, &image, &state);
        lead(&first.partitions[0], 1, &["poisoned"]);
        for round in 0..10 {
            lead(&first.partitions[1], 1, &[&format!("{round}")]);
            equal(&first, &follower, 1).await;
        }
        assert_eq!(follower.partitions[0].log().log_end_offset(), at(0), "{fault:?}");
        served.faults.lock().clear();
        equal(&first, &follower, 0).await;
        // The fetcher retries, with pauses of at least 10 ms.
        let asked = served.asked.lock().iter().filter(|it| it.0 == 0).count();
        assert!(asked >= 2, "{fault:?}: {asked}");
        // A slow machine only allows more pauses. Two requests can be under way before each of them.
        let pauses_max = begun.elapsed().as_millis() / 10;
        let failures = served.failures.load(Ordering::SeqCst) as u128;
        assert!(failures <= 2 * (pauses_max + 1), "{fault:?}: {failures} in {:?}", begun.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failure_of_an_idle_partition_ends_with_a_response_that_leaves_it_out() {
    let first = Replica::new(0, 1, &topic_config());
    let follower = Replica::new(ME, 1, &topic_config());
    let served = Leader::new(first.partitions.clone());
    served.faults.lock().insert(0, Fault::Error(ErrorCode::UnknownLeaderEpoch));
    let socket = served.serve().await;
    let state = record(0, 1, &[0, ME]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);

    let fetchers = fetchers_with(ReplicationConfig { fetch_wait_max_ms: 10, ..keys() });
    follow(&fetchers, &follower, &image, &state);
    eventually("the failure is reported", async || !fetchers.failures(Duration::ZERO).is_empty()).await;

    served.faults.lock().insert(0, Fault::Omitted);
    eventually("the failure is over", async || fetchers.failures(Duration::ZERO).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_partition_leaves_the_session() {
    let config = topic_config();
    let first = Replica::new(0, 3, &config);
    let mut follower = Replica::new(ME, 3, &config);
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 1, &[0, ME]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    lead(&first.partitions[2], 1, &["a"]);
    equal(&first, &follower, 2).await;
    // The fetcher is told about one partition, and finds the other one gone.
    fetchers.forget((topic(), 1));
    let gone = Arc::downgrade(&follower.partitions.remove(2));
    eventually("nothing holds the partition", async || gone.strong_count() == 0).await;
    served.faults.lock().insert(2, Fault::Error(ErrorCode::UnknownTopicId));
    let rounds = async || {
        for _ in 0..5 {
            lead(&first.partitions[0], 1, &["others go on"]);
            equal(&first, &follower, 0).await;
        }
    };
    rounds().await;
    served.asked.lock().clear();
    rounds().await;
    assert_eq!(served.asked.lock().iter().find(|(index, ..)| *index > 0), None);
    assert_eq!(fetchers.state.lock().followed.get(&(topic(), 1)).map(|_| ()), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_switches_to_next_leader_at_once_and_ignores_previous_one() {
    let config = topic_config();
    let first = Replica::new(0, 2, &config);
    let second = Replica::new(2, 2, &config);
    let follower = Replica::new(ME, 2, &config);
    let served = Leader::new(first.partitions.clone());
    let served_next = Leader::new(second.partitions.clone());
    let socket = served.serve().await;
    let socket_next = served_next.serve().await;
    let image = image(&[(0, &socket.address), (2, &socket_next.address)]);
    let fetchers = fetchers_with(keys());
    for turn in 0..10 {
        let (id, leader, other) = if turn % 2 == 0 { (0, &first, &second) } else { (2, &second, &first) };
        let state = record(id, turn + 1, &[id, ME]);
        // The next leader has everything that the follower has.
        for (from, to) in follower.partitions.iter().zip(&leader.partitions) {
            let end = to.log().log_end_offset();
            if from.log().log_end_offset() > end {
                let options = ReadOptions {
                    max_bytes: 1 << 20,
                    min_one_batch: true,
                    end: from.log().log_end_offset(),
                    cursor: None,
                };
                let records = from.log().read(end, options).wait_blocking().unwrap().chunks.concat();
                let epoch = LeaderEpoch(turn + 1);
                to.log().append_as_follower(records.into(), epoch).wait_blocking().unwrap();
            }
        }
        other.take(&image, &state);
        leader.take(&image, &state);
        follow(&fetchers, &follower, &image, &state);
        for value in ["a", "b", "c"] {
            for partition in &leader.partitions {
                lead(partition, turn + 1, &[value]);
            }
        }
        for index in 0..2 {
            equal(leader, &follower, index).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_of_all_leaders_share_the_memory() {
    let config = topic_config();
    let leaders = [0, 2].map(|id| Replica::new(id, 2, &config));
    let follower = Replica::new(ME, 2, &config);
    let served = leaders.each_ref().map(|leader| Leader::new(leader.partitions.clone()));
    let sockets = [served[0].serve().await, served[1].serve().await];
    let image = image(&[(0, &sockets[0].address), (2, &sockets[1].address)]);
    let fetchers = fetchers_with(keys());
    fetchers.set_brokers(&image, follower.me);
    for (index, leader) in leaders.iter().enumerate() {
        let state = record(leader.me.id.get(), 4, &[leader.me.id.get(), ME]);
        leader.take(&image, &state);
        take_role(&follower.partitions[index], follower.me, &image, &state);
        fetchers.follow(&follower.partitions[index], &state);
    }

    // A record ends the wait of a fetch, and the next fetch has the present limit.
    let has_limit = |index: usize, bytes| {
        lead(&leaders[index].partitions[index], 4, &["v"]);
        served[index].max_bytes.load(Ordering::SeqCst) == bytes
    };
    for index in 0..2 {
        eventually("each leader has half", async || has_limit(index, RESPONSE_BYTES / 2)).await;
    }
    fetchers.forget((topic(), 1));
    eventually("the last leader has all", async || has_limit(0, RESPONSE_BYTES)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_connection_is_opened_again_also_at_new_address() {
    let config = topic_config();
    let first = Replica::new(0, 1, &config);
    let follower = Replica::new(ME, 1, &config);
    let served = Leader::new(first.partitions.clone());
    let mut socket = served.serve().await;
    let state = record(0, 1, &[0, ME]);
    let mut known = image(&[(0, &socket.address)]);
    first.take(&known, &state);
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &known, &state);
    for round in 0..5 {
        lead(&first.partitions[0], 1, &[&format!("{round}")]);
        equal(&first, &follower, 0).await;
        drop(socket);
        lead(&first.partitions[0], 1, &["while no server listens"]);
        socket = served.serve().await;
        known = image(&[(0, &socket.address)]);
        follow(&fetchers, &follower, &known, &state);
        equal(&first, &follower, 0).await;
    }
    assert!(served.connections.load(Ordering::SeqCst) >= 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_partition_does_not_wait_for_long_poll_of_others() {
    let config = topic_config();
    let first = Replica::new(0, 2, &config);
    let follower = Replica::new(ME, 2, &config);
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 1, &[0, ME]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    follower.take(&image, &state);
    let fetchers = fetchers_with(keys());
    fetchers.set_brokers(&image, follower.me);
    fetchers.follow(&follower.partitions[0], &state);
    lead(&first.partitions[1], 1, &["not asked for yet"]);
    lead(&first.partitions[0], 1, &["first"]);
    equal(&first, &follower, 0).await;
    // The long poll returns nothing for the first partition for an hour.
    let asked =
        |index: i32, offset: i64| served.asked.lock().iter().any(|it| (it.0, it.1) == (index, offset));
    eventually("the long poll", async || asked(0, 1)).await;
    fetchers.follow(&follower.partitions[1], &state);
    equal(&first, &follower, 1).await;
    lead(&first.partitions[0], 1, &["the session goes on"]);
    equal(&first, &follower, 0).await;
    assert_eq!(served.connections.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_leader_is_polled_less_often_until_records_arrive() {
    let config = topic_config();
    let first = Replica::new(0, 1, &config);
    let follower = Replica::new(ME, 1, &config);
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 1, &[0, ME]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    let fetchers = fetchers_with(ReplicationConfig { fetch_wait_max_ms: 1, ..keys() });
    follow(&fetchers, &follower, &image, &state);
    let waits = || served.waits.lock().clone();
    eventually("the waits grow", async || waits().contains(&256)).await;
    assert_eq!(waits()[0], 0, "the session opens at once, so that partitions can be added to it");
    assert!(waits().iter().all(|wait| *wait <= 5_000), "a part of the lag allowed: {:?}", waits());
    let before = waits().len();
    lead(&first.partitions[0], 1, &["something"]);
    equal(&first, &follower, 0).await;
    eventually("the waits are short again", async || waits()[before..].contains(&1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_restarts_at_log_start_of_leader_after_long_absence() {
    let config = topic_config();
    let first = Replica::new(0, 1, &config);
    let follower = Replica::new(ME, 1, &config);
    fill(&follower.partitions[0], &[(1, 0)], 3);
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 1, &[0]);
    let image = image(&[(0, &socket.address)]);
    fill(&first.partitions[0], &[(1, 0)], 8);
    first.take(&image, &state);
    lead(&first.partitions[0], 1, &["a", "b", "c", "d"]);
    let log = first.partitions[0].log();
    eventually("committed", async || log.high_watermark() == at(12)).await;
    // Delete up to the middle of the last batch.
    log.delete_records_before(at(10), "a test").wait_blocking().unwrap();
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    let mine = follower.partitions[0].log();
    eventually("the follower has the rest", async || mine.log_end_offset() == at(12)).await;
    eventually("the leader's log start offset", async || mine.log_start_offset() == at(10)).await;
    lead(&first.partitions[0], 1, &["e"]);
    eventually("and goes on", async || mine.log_end_offset() == at(13)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_replica_that_begins_after_the_leader_copies_its_first_records_too() {
    for begin in [5, 50] {
        let config = topic_config();
        let first = Replica::new(0, 1, &config);
        let follower = Replica::new(ME, 1, &config);
        fill(&first.partitions[0], &[(1, 0)], 8);
        // For example, its directory was deleted while the broker was away, and its high watermark was not.
        follower.partitions[0]
            .log()
            .restart_at(at(begin), ketcd_log::testing::ANY_REASON)
            .wait_blocking()
            .unwrap();
        let served = Leader::new(first.partitions.clone());
        let socket = served.serve().await;
        let state = record(0, 1, &[0]);
        let image = image(&[(0, &socket.address)]);
        first.take(&image, &state);
        let fetchers = fetchers_with(keys());
        follow(&fetchers, &follower, &image, &state);
        lead(&first.partitions[0], 1, &["next"]);
        equal(&first, &follower, 0).await;
        assert_eq!(follower.partitions[0].log().log_start_offset(), at(0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_flush_ack_follower_reports_only_synced_offsets() {
    let config = TopicConfig { flush_ack: true, ..topic_config() };
    let first = Replica::new(0, 1, &config);
    let follower = Replica::new(ME, 1, &config);
    // The first records are not synced, as after a change of the topic's configuration.
    let lazy = TopicConfig { flush_ack: false, ..config.clone() };
    for replica in [&first, &follower] {
        replica.partitions[0].log().update_config(Arc::new(lazy.clone()));
        fill(&replica.partitions[0], &[(1, 0)], 3);
        replica.partitions[0].log().update_config(Arc::new(config.clone()));
    }
    let served = Leader::new(first.partitions.clone());
    let log = Arc::clone(follower.partitions[0].log());
    *served.inspect.lock() = Some(Box::new(move |_, offset| {
        assert!(log.recovery_point() >= at(offset), "{offset} is reported before it is synced");
    }));
    let socket = served.serve().await;
    let state = record(0, 1, &[0, ME]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    for round in 0..10 {
        lead(&first.partitions[0], 1, &[&format!("{round}")]);
        equal(&first, &follower, 0).await;
    }
    eventually("the log end is reported", async || served.asked.lock().iter().any(|it| it.1 == 13)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_replica_is_copied_at_limited_rate_without_delaying_others() {
    let config = topic_config();
    let first = Replica::new(0, 2, &config);
    let follower = Replica::new(ME, 2, &config);
    fill(&first.partitions[0], &[(1, 0)], 10);
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let in_sync = record(0, 1, &[0, ME]);
    let image = image(&[(0, &socket.address)]);
    let added = Arc::new(PartitionImage { adding: vec![BrokerId(ME)], ..(*record(0, 1, &[0])).clone() });
    first.take(&image, &in_sync);
    follower.take(&image, &in_sync);
    let fetchers = fetchers_with(keys());
    // The leader returns 300 bytes at a time.
    fetchers.set_copy_rate(1.0);
    fetchers.set_brokers(&image, follower.me);
    fetchers.follow(&follower.partitions[0], &added);
    fetchers.follow(&follower.partitions[1], &in_sync);
    let copied = follower.partitions[0].log();
    eventually("the first batches", async || copied.log_end_offset() > at(0)).await;
    for round in 0..10 {
        lead(&first.partitions[1], 1, &[&format!("{round}")]);
        equal(&first, &follower, 1).await;
    }
    assert!(copied.log_end_offset() < at(10), "the next are due after minutes");
    fetchers.set_copy_rate(f64::MAX);
    equal(&first, &follower, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_fetchers_send_no_requests() {
    let config = topic_config();
    let first = Replica::new(0, 1, &config);
    let follower = Replica::new(ME, 1, &config);
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 1, &[0, ME]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    lead(&first.partitions[0], 1, &["a"]);
    equal(&first, &follower, 0).await;
    fetchers.stop();
    follow(&fetchers, &follower, &image, &record(0, 1, &[0]));
    lead(&first.partitions[0], 1, &["b"]);
    assert_eq!(follower.partitions[0].log().log_end_offset(), at(1));
    assert!(fetchers.state.lock().runtimes.is_empty());
}

#[test]
fn with_flush_ack_next_epoch_starts_with_synced_log() {
    let lazy = topic_config();
    let leader = Replica::new(0, 1, &lazy);
    leader.take(&image(&[]), &record(0, 1, &[0, ME]));
    lead(&leader.partitions[0], 1, &["a"]);
    let log = leader.partitions[0].log();
    log.update_config(Arc::new(TopicConfig { flush_ack: true, ..lazy }));
    assert!(log.durable_end_offset() < log.log_end_offset(), "not synced yet");
    // Elected again: no write of another leader is pending, only its own bytes.
    leader.take(&image(&[]), &record(0, 2, &[0, ME]));
    assert_eq!(log.durable_end_offset(), log.log_end_offset(), "rule S5");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_before_epoch_start_keep_their_order() {
    let replica = Replica::new(ME, 1, &topic_config());
    let partition = &replica.partitions[0];
    lead(partition, 1, &["not synced"]);
    let flush_ack = Arc::new(TopicConfig { flush_ack: true, ..topic_config() });
    partition.log().update_config(flush_ack);
    let rules = Rules { min_insync_replicas: 1, lag_max: Duration::from_secs(30), followers_serve: false };
    let state = record(ME, 2, &[ME]);
    let image = image(&[]);
    partition.apply(&Applied { state, image, me: replica.me, rules });
    let append = |value: &str| {
        let step = partition.append_as_leader(batch(0, 0, &[value]), Acks::LEADER, AppendOptions::default());
        let MaybeFuture::Pending(appended) = step else { panic!("the epoch has begun") };
        appended
    };
    // Callers may wait for the results in any order, or not wait.
    let first = append("a");
    let second = append("b");
    let third = append("c");
    let last = append("d");
    drop(third);
    for (appended, offset) in [(last, 4), (second, 2), (first, 1)] {
        let info = in_time(appended).await.unwrap();
        assert_eq!(info.first_offset, at(offset));
    }
}
