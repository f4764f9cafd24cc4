//! The previous release serves the records that this version has moved to a bucket.

use harness::client::{create_topic, list_offset, produce_values};
use harness::{Broker, eventually};

use super::{CURRENT, earlier, restart, upgraded_broker};

const START: i64 = -2;
const LOCAL_START: i64 = -4;

fn configure(broker: &Broker, settings: &[&str]) {
    broker.run(&[&["config", "set", "--topic", "t"], settings].concat()).ok();
}

async fn until_offset(broker: &Broker, timestamp: i64, wanted: i64) {
    eventually(&format!("ListOffsets {timestamp} gives {wanted}"), async || {
        list_offset(&mut broker.peer().await, "t", 0, timestamp).await.2 == wanted
    })
    .await;
}

#[tokio::test]
async fn previous_release_reads_the_bucket() {
    let folder = harness::directory();
    let mut broker = upgraded_broker();
    let url = format!("remote.storage.url=file://{}", folder.path().display());
    broker.add_settings(&[
        &url,
        "remote.log.manager.task.interval.ms=100",
        "log.retention.check.interval.ms=100",
    ]);
    restart(&mut broker, CURRENT);
    create_topic(&broker.bootstrap(), "t", 1, &[("internal.segment.bytes", "1024")]).await;
    configure(&broker, &["remote.storage.enable=true", "local.retention.bytes=1"]);
    // Each record fills a segment.
    let value = "x".repeat(800);
    for _ in 0..3 {
        produce_values(&mut broker.peer().await, "t", 0, &[&value]).await;
    }
    until_offset(&broker, LOCAL_START, 2).await;

    restart(&mut broker, &earlier());
    until_offset(&broker, START, 0).await;
    let read = broker.run(&["topic", "consume", "t", "--from", "start", "-e", "--timeout", "2m"]).ok();
    assert_eq!(read, format!("{value}\n").repeat(3));
    assert!(broker.stop().success());
}
