//! A follower's log diverges from its leader's log (rules F2 to F4).

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logs_that_diverge_over_several_epochs_become_equal_in_several_rounds() {
    let config = topic_config();
    let first = Replica::new(0, 2, &config);
    let follower = Replica::new(ME, 2, &config);
    // KIP-279: each log has epochs that the other lacks.
    fill(&first.partitions[0], &[(1, 0), (3, 8), (6, 12)], 15);
    fill(&follower.partitions[0], &[(1, 0), (2, 5), (4, 9), (5, 11)], 14);
    // An epoch that started and got no record.
    fill(&first.partitions[1], &[(1, 0)], 5);
    fill(&follower.partitions[1], &[(1, 0)], 5);
    follower.partitions[1].log().begin_epoch(LeaderEpoch(6));
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 7, &[0]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    lead(&first.partitions[0], 7, &["new"]);
    lead(&first.partitions[1], 7, &["new"]);
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    equal(&first, &follower, 0).await;
    equal(&first, &follower, 1).await;
    let asked = served.asked.lock().clone();
    let mut positions: Vec<_> = asked.iter().filter(|it| it.0 == 0).map(|it| (it.1, it.2)).collect();
    // A request that changes the other partition repeats the position of this one.
    positions.dedup();
    assert_eq!(positions[..3], [(14, 5), (9, 2), (5, 1)], "truncated by epoch, then fetched again");
    assert!(served.divergences.load(Ordering::SeqCst) >= 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_sync_replica_stops_instead_of_truncating_committed_records() {
    let config = topic_config();
    for (in_sync, stops) in [(&[0, ME][..], true), (&[0][..], false)] {
        let first = Replica::new(0, 2, &config);
        let follower = Replica::new(ME, 2, &config);
        fill(&first.partitions[0], &[(1, 0)], 5);
        fill(&follower.partitions[0], &[(1, 0), (2, 5)], 9);
        follower.partitions[0].log().update_high_watermark(at(8));
        let served = Leader::new(first.partitions.clone());
        let socket = served.serve().await;
        let state = record(0, 3, in_sync);
        let image = image(&[(0, &socket.address)]);
        first.take(&image, &state);
        let fetchers = fetchers_with(keys());
        follow(&fetchers, &follower, &image, &state);
        lead(&first.partitions[1], 3, &["others go on"]);
        equal(&first, &follower, 1).await;
        if stops {
            eventually("the replica is stopped", async || {
                fetchers.shared.stopped.lock().contains(&(topic(), 0))
            })
            .await;
            assert_eq!(follower.partitions[0].log().log_end_offset(), at(9), "nothing is truncated");
            // The replica stays stopped under the next leader.
            let state = record(0, 4, in_sync);
            first.take(&image, &state);
            let asked = served.asked.lock().len();
            follow(&fetchers, &follower, &image, &state);
            lead(&first.partitions[1], 4, &["and on"]);
            equal(&first, &follower, 1).await;
            assert!(served.asked.lock()[asked..].iter().all(|it| it.0 == 1));
        } else {
            lead(&first.partitions[0], 3, &["goes on"]);
            equal(&first, &follower, 0).await;
        }
    }
}

/// Appends one record to a log with this end.
fn put(partition: &Arc<Partition>, epoch: i32, key: &str, value: &str) {
    let end = partition.log().log_end_offset().get();
    let mut builder = BatchBuilder::new().base_offset(end).leader_epoch(epoch);
    let key = Some(key.as_bytes());
    let value = Some(value.as_bytes());
    builder.push(NewRecord { timestamp: 1_700_000_000_000, key, value, headers: &[] }).unwrap();
    partition.log().append_as_follower(builder.build(), LeaderEpoch(epoch)).wait_blocking().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_gets_back_values_that_it_compacted_away_because_of_truncated_ones() {
    let config = TopicConfig {
        cleanup_compact: true,
        cleanup_delete: false,
        min_cleanable_dirty_ratio: 0.0,
        // Each batch is in a segment of its own.
        segment_bytes: 100,
        ..topic_config()
    };
    let first = Replica::new(0, 1, &config);
    let follower = Replica::new(ME, 1, &config);
    for replica in [&first, &follower] {
        put(&replica.partitions[0], 1, "k", "old value");
        put(&replica.partitions[0], 1, "other", "v");
    }
    put(&follower.partitions[0], 2, "k", "new value");
    put(&follower.partitions[0], 2, "last", "v");
    let log = follower.partitions[0].log();
    log.update_high_watermark(at(4));
    let has_old = || follower.bytes(0).windows(9).any(|bytes| bytes == b"old value");
    assert!(has_old());
    eventually("the old value is removed", async || {
        follower.dirs.clean_dirtiest().unwrap();
        !has_old()
    })
    .await;
    // An unclean election: the leader has only the old value.
    let served = Leader::new(first.partitions.clone());
    let socket = served.serve().await;
    let state = record(0, 3, &[0]);
    let image = image(&[(0, &socket.address)]);
    first.take(&image, &state);
    put(&first.partitions[0], 3, "next", "v");
    let fetchers = fetchers_with(keys());
    follow(&fetchers, &follower, &image, &state);
    equal(&first, &follower, 0).await;
    assert!(has_old());
}
