//! One consumer reads the evicted records of 100 partitions, all in each fetch. ketcd's cache has room for a
//! sixth of their first blocks.
//!
//! Calls to S3 take [`LATENCY`] longer. The consumer is part of this program, and looks only at the headers
//! of batches.

use std::time::{Duration, Instant};

use harness::client::{fetch_partition, fetch_request};
use harness::{Broker, TIMEOUT};
use ketcd::protocol::records::batch;

use crate::setup::{LATENCY, Plan, Subject};
use crate::table::Table;
use crate::topic::{Shape, Topic};
use crate::{MIB, Options};

const TOPIC: &str = "tiered";
const PARTITIONS: i32 = 100;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// A partition that still has evicted records to read.
struct Unread {
    partition: i32,
    next: i64,
    end: i64,
    waits_since: Instant,
}

pub async fn measure(options: &Options, table: &mut Table) {
    let shape = Shape { partitions: PARTITIONS, ..Shape::tiered(options.segment_bytes(8 * MIB)) };
    let cache_bytes = 16 * shape.segment_bytes.min(4 * MIB);
    for subject in options.subjects() {
        let settings = vec![format!("remote.storage.cache.bytes={cache_bytes}")];
        let setup = Plan { settings, ..Plan::of(subject) }.start();
        let ends = Topic::create(&setup, TOPIC, shape).await.fill(shape.segment_bytes * 3 / 2 + MIB).await;
        setup.write_back();
        setup.bucket.iter().for_each(|bucket| bucket.set_latency(LATENCY));
        let evicted = ends.iter().filter(|end| **end > 0).count();
        let before = setup.broker().memory_bytes("RssAnon") as f64;
        let reader = tokio::spawn(read(setup.broker().bootstrap(), ends));
        let [memory, cache] = peaks(subject, setup.broker(), || reader.is_finished());
        let (speed, longest_wait) = reader.await.expect("all partitions are read");
        let mut add = |name: &str, value, aim| {
            table.add_with_aim(subject, &format!("{PARTITIONS} partitions at once: {name}"), value, aim);
        };
        add("partitions read from the bucket", evicted as f64, "all");
        add("MB/s", speed, "");
        add("longest wait of a partition, s", longest_wait.as_secs_f64(), "");
        add("memory without mapped files before, MiB", before / MIB as f64, "");
        add("the same at its peak, MiB", memory / MIB as f64, "");
        if subject != Subject::Kafka {
            let name = format!("peak of the cache / its limit of {} MiB", cache_bytes / MIB);
            add(&name, cache / cache_bytes as f64, "at most 1");
        }
    }
}

/// The most bytes of the broker's memory and of its cache, until `is_done`.
fn peaks(subject: Subject, broker: &Broker, is_done: impl Fn() -> bool) -> [f64; 2] {
    let mut memory = 0;
    let mut cache = 0.0;
    while !is_done() {
        std::thread::sleep(SAMPLE_INTERVAL);
        memory = broker.memory_bytes("RssAnon").max(memory);
        if subject != Subject::Kafka {
            cache = broker.metric("ketcd_remote_cache_bytes").max(cache);
        }
    }
    [memory as f64, cache]
}

/// Reads each partition up to its offset in `ends`. Returns MB/s, and the longest time in which a partition
/// got no records.
async fn read(address: String, ends: Vec<i64>) -> (f64, Duration) {
    let mut peer = harness::client::connect(&address).await;
    let begun = Instant::now();
    let mut unread: Vec<_> = (0..)
        .zip(ends)
        .map(|(partition, end)| Unread { partition, next: 0, end, waits_since: begun })
        .collect();
    let mut bytes = 0;
    let mut longest_wait = Duration::ZERO;
    while let Some(first) = unread.first() {
        assert!(first.waits_since.elapsed() < TIMEOUT, "partition {} makes no progress", first.partition);
        let partitions = unread.iter().map(|one| fetch_partition(one.partition, one.next)).collect();
        let response = peer
            .call_at(&fetch_request(TOPIC, partitions).with_max_wait_ms(500), 12)
            .await
            .expect("a response");
        for fetched in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let one = unread
                .iter_mut()
                .find(|one| one.partition == fetched.partition_index)
                .expect("it was asked for");
            // Kafka ends the records with a part of a batch.
            for (header, batch) in batch::split(&fetched.records.unwrap_or_default()).map_while(Result::ok) {
                bytes += batch.len();
                longest_wait = longest_wait.max(one.waits_since.elapsed());
                one.next = header.next_offset();
                one.waits_since = Instant::now();
            }
        }
        unread.retain(|one| one.next < one.end);
        // As in Kafka's consumer, partitions that got records go to the end of the next request.
        unread.sort_by_key(|one| one.waits_since);
    }
    (bytes as f64 / 1e6 / begun.elapsed().as_secs_f64(), longest_wait)
}
