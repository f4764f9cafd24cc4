//! The bucket of tiered storage, as a folder: it is read with the data directory, and restored without it.

use std::ops::Range;
use std::path::Path;

use harness::load::tiers::until_evicted;
use harness::program::{self, CommandOutput};
use harness::{Broker, client, eventually_blocking};
use tempfile::TempDir;

use super::release::{Feature, Release, run};

const BUCKET: &str = "bucket.tar.gz";
const DATA: &str = "tiered-data.tar.gz";
/// Each record fills a segment, and the last one stays on the disk. The manifest of so many remote segments
/// has a base.
const COPIED: i64 = 110;

fn url(bucket: &TempDir) -> String {
    format!("file://{}", bucket.path().display())
}

fn broker(release: &Release, data: TempDir, bucket: &TempDir) -> Broker {
    let mut broker = release.broker(data);
    broker.add_settings(&[
        &format!("remote.storage.url={}", url(bucket)),
        "remote.log.manager.task.interval.ms=100",
        "remote.storage.backup.interval.ms=100",
    ]);
    broker
}

fn restore(bucket: &TempDir, data: &TempDir, flags: &[&str]) -> CommandOutput {
    let data = data.path().to_str().unwrap();
    program::run(&[&["meta", "restore", &url(bucket), "--timeout", "60s", "--data", data], flags].concat())
}

async fn produce_and_evict(broker: &Broker, offsets: Range<i64>) {
    let mut peer = broker.peer().await;
    for offset in offsets.clone() {
        client::produce_values(&mut peer, "tiered", 0, &[&format!("{offset:<800}")]).await;
    }
    until_evicted(&[broker.bootstrap()], "tiered", 0, offsets.end - 1).await;
}

pub async fn write(release: &Release, program: &Path) {
    let bucket = harness::directory();
    let mut broker = broker(release, harness::directory(), &bucket);
    broker.set_program(program);
    broker.start();

    let small = "-c internal.segment.bytes=1024 -c local.retention.bytes=1 -c file.delete.delay.ms=0";
    run(
        &broker,
        &format!("topic create tiered -p 1 -c remote.storage.enable=true -c retention.ms=-1 {small}"),
    )
    .ok();
    produce_and_evict(&broker, 0..COPIED + 1).await;
    run(&broker, "group seek readers --topic tiered --to-offset 7 --yes").ok();
    eventually_blocking("the bucket has the group", || {
        restore(&bucket, &harness::directory(), &[]).stderr.contains("group readers")
    });

    assert!(broker.stop().success());
    release.pack(BUCKET, bucket.path(), &["."]);
    release.pack(DATA, broker.data(), &["."]);
}

/// Asserts that the topic has the records before `end`, and that more are copied.
async fn assert_continues(broker: &Broker, end: i64) {
    let until_read = |end| {
        eventually_blocking("all records are read", || {
            let read = run(broker, "topic consume tiered --from start -e");
            let numbers = read.stdout.split_whitespace().map(|number| number.parse::<i64>().unwrap());
            numbers.eq(0..end).then_some(()).ok_or(read.stderr)
        });
    };

    until_read(end);
    produce_and_evict(broker, end..end + 2).await;
    until_read(end + 2);
    assert_eq!(run(broker, "group lag readers -o json").json()[0]["partitions"][0]["committed"], 7);
}

#[tokio::test]
async fn records_in_the_bucket_are_read_and_continued() {
    for release in Release::all_with(Feature::TieredStorage) {
        let bucket = release.unpack(BUCKET);
        assert_continues(&broker(&release, release.unpack(DATA), &bucket).started(), COPIED + 1).await;
    }
}

#[tokio::test]
async fn cluster_is_restored_from_the_bucket() {
    for release in Release::all_with(Feature::TieredStorage) {
        let bucket = release.unpack(BUCKET);
        let data = harness::directory();
        restore(&bucket, &data, &["--take-over", "--yes"]).ok();
        assert_continues(&broker(&release, data, &bucket).started(), COPIED).await;
    }
}
