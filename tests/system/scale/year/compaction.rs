//! Compacted logs with more keys than the cleaner's map holds, and many compacted logs.

use std::ops::Range;

use bytes::Bytes;
use harness::client::{alter_config, create_topic, fetch, now_ms, produce};
use harness::{Broker, eventually};
use ketcd::client::BrokerConn;
use ketcd::protocol::records::batch::{self, BatchHeader};
use ketcd::protocol::records::{BatchBuilder, NewRecord};

use crate::scale::run::at_two_sizes;
use crate::scale::{KIB, MIB};

const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const QUICK_CLEANER: &str = "log.cleaner.backoff.ms=100";
/// The smallest map of keys. The manual promises a key for each 27 bytes of it.
const SMALL_MAP: &str = "log.cleaner.dedupe.buffer.size=1048576";
const KEYS_IN_SMALL_MAP: usize = MIB / 27;
const TOPIC_RESOURCE: i8 = 2;

/// Builds a batch with one record for each of the `keys`. Without a `value`, the records are tombstones.
fn keyed(keys: Range<usize>, value: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new();
    let timestamp = now_ms();
    for key in keys {
        builder.push(NewRecord { timestamp, key: Some(&key.to_be_bytes()), value, headers: &[] }).unwrap();
    }
    builder.build()
}

async fn write(peer: &mut BrokerConn, topic: &str, partition: usize, records: Bytes) -> i64 {
    let response = produce(peer, topic, partition as i32, records).await;
    assert_eq!(response.error_code, 0);
    response.base_offset
}

/// Writes one value for each of the `keys`, in batches of about 100 KiB.
async fn write_keys(peer: &mut BrokerConn, topic: &str, keys: Range<usize>, value_bytes: usize) {
    let value = vec![b'v'; value_bytes];
    let step = 100 * KIB / (value_bytes + 20);
    for first in keys.clone().step_by(step) {
        write(peer, topic, 0, keyed(first..keys.end.min(first + step), Some(&value))).await;
    }
}

async fn set(broker: &Broker, topic: &str, (key, value): (&str, &str)) {
    let (code, message) =
        alter_config(&broker.bootstrap(), (TOPIC_RESOURCE, topic), key, Some(value)).await.unwrap();
    assert_eq!(code.code(), 0, "{message}");
}

/// Returns the header of the first batch at or after `offset`.
async fn batch_at(peer: &mut BrokerConn, topic: &str, offset: i64) -> BatchHeader {
    let records = fetch(peer, topic, 0, offset).await.records.unwrap();
    batch::split(&records).next().unwrap().unwrap().0
}

fn cleanings(broker: &Broker) -> usize {
    broker.metric("ketcd_log_cleaner_runs_total") as usize
}

/// Waits until the cleaner has cleaned partition 0 of the topic up to `end`.
async fn until_cleaned(broker: &Broker, topic: &str, end: i64) {
    let checkpoint = broker.data().join("cleaner-offset-checkpoint");
    let line = format!("\n{topic} 0 {end}\n");
    eventually("the log is cleaned", async || {
        std::fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains(&line))
    })
    .await;
}

#[test]
fn tombstone_outlasts_its_value_whatever_the_number_of_keys() {
    at_two_sizes(12_000, "keys", async |run| {
        let broker = run.broker(1, &[QUICK_CLEANER, SMALL_MAP]);
        let settings = [COMPACT, ("delete.retention.ms", "0"), ("min.cleanable.dirty.ratio", "0")];
        create_topic(&broker.bootstrap(), "table", 1, &settings).await;
        let mut peer = broker.peer().await;
        write(&mut peer, "table", 0, keyed(0..1, Some(b"deleted"))).await;
        write_keys(&mut peer, "table", 1..run.size, 1).await;
        let tombstone = write(&mut peer, "table", 0, keyed(0..1, None)).await;

        set(&broker, "table", ("segment.ms", "1")).await;
        write(&mut peer, "table", 0, keyed(1..2, Some(b"begins a segment"))).await;
        until_cleaned(&broker, "table", tombstone + 1).await;

        assert_eq!(batch_at(&mut peer, "table", 0).await.base_offset, 1, "the value is removed");
        let kept = batch_at(&mut peer, "table", tombstone).await.record_count as usize;
        run.count("tombstones that were removed together with their value", 1 - kept, 0);
        run.count("passes over the log", cleanings(&broker), run.size.div_ceil(KEYS_IN_SMALL_MAP));
    });
}

#[test]
fn overdue_idle_log_is_cleaned_beside_a_changelog_that_the_cleaner_cannot_keep_up_with() {
    at_two_sizes(4, "MiB in the changelog", async |run| {
        // At this rate, the cleaner reads the changelog twice in about half a minute.
        let rate = format!("log.cleaner.io.max.bytes.per.second={}", run.size * 64 * KIB);
        let broker = run.broker(1, &[QUICK_CLEANER, &rate]);
        let lag = ("max.compaction.lag.ms", "1");
        create_topic(&broker.bootstrap(), "changelog", 1, &[COMPACT]).await;
        create_topic(&broker.bootstrap(), "people", 1, &[COMPACT, lag]).await;
        let mut peer = broker.peer().await;
        write_keys(&mut peer, "changelog", 0..run.size * KIB, KIB).await;
        set(&broker, "changelog", lag).await;
        let delay = || broker.metric("ketcd_log_cleaner_delay_max_seconds");
        eventually("the changelog is being cleaned", async || delay() > 0.0).await;

        write(&mut peer, "people", 0, keyed(0..1, Some(b"personal"))).await;
        write(&mut peer, "people", 0, keyed(0..1, None)).await;
        until_cleaned(&broker, "people", 2).await;

        assert_eq!(batch_at(&mut peer, "people", 0).await.base_offset, 1, "the value is removed");
        let lines = broker.output();
        let waited_for =
            lines.lines().filter(|line| line.contains("log cleaned") && line.contains("changelog"));
        run.count("cleanings of the changelog that it has waited for", waited_for.count(), 0);

        eventually("health warns", async || {
            broker.run(&["cluster", "health"]).stdout.contains("the compaction of 1 partition")
        })
        .await;
    });
}

#[test]
fn cleaning_after_a_few_updates_writes_only_the_segment_with_their_keys() {
    const SEGMENT_BYTES: usize = 2 * MIB;

    at_two_sizes(4, "MiB in the log", async |run| {
        let broker = run.broker(1, &[QUICK_CLEANER]);
        let segment_bytes = SEGMENT_BYTES.to_string();
        create_topic(&broker.bootstrap(), "table", 1, &[COMPACT, ("segment.bytes", &segment_bytes)]).await;
        let mut peer = broker.peer().await;
        let keys = run.size * KIB;
        write_keys(&mut peer, "table", 0..keys, KIB).await;
        set(&broker, "table", ("max.compaction.lag.ms", "1")).await;
        until_cleaned(&broker, "table", keys as i64).await;

        write(&mut peer, "table", 0, keyed(0..100, Some(b"new"))).await;
        until_cleaned(&broker, "table", keys as i64 + 100).await;
        // The cleaner counts its bytes after it has stored its checkpoint.
        broker.wait_until_asleep();

        let written = broker.metric("ketcd_log_cleaner_written_bytes_total") as usize;
        assert!(written > 0);
        run.count_bytes("written by all cleanings", written, SEGMENT_BYTES + MIB);
    });
}

#[test]
fn choosing_the_next_log_reads_no_log_that_has_not_changed() {
    /// The cleaner reads the first batch of each of the two segments, and the log's list of segments.
    const READS_FOR_EACH: usize = 4;

    at_two_sizes(10, "compacted partitions", async |run| {
        let broker = run.broker(1, &[QUICK_CLEANER]);
        let settings = [("max.compaction.lag.ms", "86400000"), ("segment.index.bytes", "12")];
        create_topic(&broker.bootstrap(), "tables", run.size as i32, &settings).await;
        let mut peer = broker.peer().await;
        for partition in 0..run.size {
            // The third batch is the first with an index entry, and the fourth begins a segment.
            for _ in 0..4 {
                write(&mut peer, "tables", partition, keyed(0..1, Some(&[0; 3 * KIB]))).await;
            }
        }

        let before = broker.read_calls_of_threads("cleaner");
        set(&broker, "tables", COMPACT).await;
        eventually("each log is cleaned", async || cleanings(&broker) >= run.size).await;

        let reads = broker.read_calls_of_threads("cleaner") - before;
        run.count("reads of the cleaner for each partition", reads.div_ceil(run.size), READS_FOR_EACH);
    });
}
