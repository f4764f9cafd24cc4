//! kill -9 at random moments: each acknowledged record is in the log exactly once, in order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use harness::client::{self, Producer};
use harness::program::ketcd;
use harness::{Broker, Random, Weight, directory, eventually_blocking, pause};

use crate::process::history;

const KILLS: usize = 16;
const PARTITIONS: i32 = 3;
const PRODUCERS: i32 = 6;
/// Older than any `producer.id.expiration.ms`.
const OLD_MS: i64 = 1_500_000_000_000;
const SEGMENT_BYTES: &str = "1048576";

/// Each producer sends at least this number of records, which fill more than one segment.
const RECORDS_MIN: i32 = 600;

/// Lets the broker work for a random time, so that the kill after it meets any step.
pub async fn until_a_random_moment(random: &mut Random) {
    pause(Duration::from_micros(random.below(150_000))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_neither_lose_nor_duplicate_acknowledged_records() {
    let _permit = Weight::Heavy.take();
    let mut random = Random::new(harness::seed());
    let data = directory();
    let mut node = Broker::dev_with_defaults(data.path(), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(
        &bootstrap,
        "t",
        PARTITIONS,
        &[("segment.bytes", SEGMENT_BYTES), ("retention.ms", "-1")],
    )
    .await;

    let stop = Arc::new(AtomicBool::new(false));
    let acked = Arc::new(AtomicU64::new(0));
    let mut running = Vec::new();
    for number in 0..PRODUCERS {
        let mut producer = Producer::new(&bootstrap, "t", number % PARTITIONS, 2_000).await;
        // Half of the producers write old timestamps: duplicates must be detected for them too.
        producer.timestamp = (number % 2 == 0).then_some(OLD_MS);
        let stop = Arc::clone(&stop);
        let acked = Arc::clone(&acked);
        running.push(tokio::spawn(async move {
            let mut records = 1;
            while !stop.load(Ordering::Relaxed) || producer.next_number < RECORDS_MIN {
                producer.send(records).await;
                acked.fetch_add(1, Ordering::Relaxed);
                records = records % 40 + 1;
            }
            producer
        }));
    }
    for kill in 0..KILLS {
        // Wait for at least one acknowledged batch after each start, so that each kill could lose records.
        let before = acked.load(Ordering::Relaxed);
        eventually_blocking("an acknowledged batch", || {
            acked.load(Ordering::Relaxed) > before || running.iter().any(tokio::task::JoinHandle::is_finished)
        });
        client::create_topic(&bootstrap, &format!("life-{kill}"), 1, &[]).await;
        until_a_random_moment(&mut random).await;
        node.kill();
        assert!(!data.path().join(".kafka_cleanshutdown").exists(), "marked clean after kill {kill}");
        node.start();
    }
    stop.store(true, Ordering::Relaxed);
    let mut producers = Vec::new();
    for task in running {
        producers.push(task.await.unwrap());
    }
    assert!(producers.iter().any(|producer| producer.retries > 0), "no kill interrupted a request");

    check_everything(&bootstrap, &producers).await;
    let (code, topics) = ketcd(&["topic", "list", "-b", &bootstrap]);
    assert_eq!(code, 0, "{topics}");
    let names: BTreeSet<_> = topics.lines().filter_map(|line| line.split_whitespace().next()).collect();
    for kill in 0..KILLS {
        assert!(
            names.contains(format!("life-{kill}").as_str()),
            "topic life-{kill} was acknowledged: {topics}"
        );
    }
    assert!(node.stop().success(), "{}", node.output());
    assert!(data.path().join(".kafka_cleanshutdown").exists(), "a stop on SIGTERM is clean");
    let (code, report) = ketcd(&["log", "verify", "--records", data.path().to_str().unwrap()]);
    assert_eq!(code, 0, "{report}");
    let segments = |partition: i32| {
        let files = std::fs::read_dir(data.path().join(format!("t-{partition}"))).unwrap().flatten();
        files.filter(|file| file.file_name().to_string_lossy().ends_with(".log")).count()
    };
    assert!((0..PARTITIONS).all(|partition| segments(partition) > 1), "segments rolled");

    // After a clean stop the records are the same, and the producers can continue.
    node.start();
    for producer in &mut producers {
        producer.send(3).await;
    }
    check_everything(&bootstrap, &producers).await;
}

async fn check_everything(bootstrap: &str, producers: &[Producer]) {
    for partition in 0..PARTITIONS {
        let own: Vec<_> = producers.iter().filter(|producer| producer.partition == partition).collect();
        let found = client::read_all(bootstrap, "t", partition, 0).await;
        history::check(&own, &found);
        assert!(!found.is_empty());
    }
}
