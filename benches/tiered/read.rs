//! `ketcd perf consume` reads the evicted records of one partition once, in fetches of 1 MiB. The store's
//! files are in the page cache.
//!
//! Calls to S3 take [`LATENCY`] longer. For comparison, this program reads the same remote segments through
//! the same proxy, without a broker.

use std::time::Instant;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use harness::bucket::Bucket;
use object_store::{GetOptions, ObjectStore as _};

use crate::setup::{LATENCY, Plan, Setup, Subject};
use crate::table::Table;
use crate::topic::{Shape, Topic};
use crate::{MIB, Options};

const RANGE_BYTES: u64 = 4 * MIB;
const PARALLEL_RANGES: usize = 8;

pub async fn measure(options: &Options, table: &mut Table) {
    let bytes = options.scaled(1024 * MIB).max(64 * MIB);
    for subject in options.subjects() {
        // A round must not find the records of the last one in the cache.
        let settings = vec![format!("remote.storage.cache.bytes={}", bytes / 4)];
        let setup = Plan { settings, ..Plan::of(subject) }.start();
        let topic = Topic::create(&setup, "tiered", Shape::tiered(bytes / 8)).await;
        let evicted = topic.fill(bytes).await[0];
        setup.write_back();
        // This round is not measured: a JVM compiles its code.
        consume(subject, &setup, &topic, evicted);
        setup.bucket.iter().for_each(|bucket| bucket.set_latency(LATENCY));
        for _ in 0..options.rounds {
            let speed = consume(subject, &setup, &topic, evicted);
            table.add(
                subject,
                &format!("one consumer from the bucket (S3: {LATENCY:?} added to each call), MB/s"),
                speed,
            );
            if let Some(bucket) = &setup.bucket {
                let direct = read_ranges(bucket).await;
                table.add(subject, &format!("{PARALLEL_RANGES} parallel range reads of 4 MiB, MB/s"), direct);
                table.add_with_aim(subject, "consumer / range reads", speed / direct, "at least 0.8");
            }
        }
    }
}

/// Returns MB/s.
fn consume(subject: Subject, setup: &Setup, topic: &Topic, records: i64) -> f64 {
    let fetched =
        || (subject != Subject::Kafka).then(|| setup.broker().metric("ketcd_remote_fetched_bytes_total"));
    let before = fetched();
    let report = topic.perf(&format!("consume --records {records}"));
    let bytes = report.number("/bytes");
    if let Some((before, after)) = before.zip(fetched()) {
        assert!(after - before > 0.9 * bytes, "only {} of {bytes} bytes came from the store", after - before);
    }
    bytes / 1e6 / report.number("/seconds")
}

/// Reads all remote segments and drops their bytes. Returns MB/s.
async fn read_ranges(bucket: &Bucket) -> f64 {
    let client = bucket.client();
    let mut reads = Vec::new();
    for (name, size) in bucket.sizes("topics").into_iter().filter(|(name, _)| name.ends_with(".log")) {
        for start in (0..size).step_by(RANGE_BYTES as usize) {
            let client = client.clone();
            let path = bucket.path(&name);
            let range = Some((start..size.min(start + RANGE_BYTES)).into());
            reads.push(async move {
                let body = client.get_opts(&path, GetOptions { range, ..GetOptions::default() }).await?;
                body.into_stream().try_fold(0, |sum, part| std::future::ready(Ok(sum + part.len()))).await
            });
        }
    }
    let begun = Instant::now();
    let sizes: Vec<_> =
        stream::iter(reads).map(tokio::spawn).buffer_unordered(PARALLEL_RANGES).collect().await;
    let bytes: usize = sizes.into_iter().map(|size| size.expect("a task").expect("a range")).sum();
    bytes as f64 / 1e6 / begun.elapsed().as_secs_f64()
}
