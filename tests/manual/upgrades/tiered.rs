//! An earlier version cannot start while records are in a bucket, and can again after the way back.

use harness::client::{create_topic, fetch, list_offset, produce_values, values_of};
use harness::{Broker, eventually};

use super::{CURRENT, earlier, levels, restart, set_level, upgraded_broker};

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
async fn earlier_version_is_refused_until_tiering_is_taken_back() {
    let folder = harness::directory();
    let mut broker = upgraded_broker();
    let earlier_levels = levels(&broker);
    let without_store = broker.arguments.clone();
    let url = format!("remote.storage.url=file://{}", folder.path().display());
    broker.add_settings(&[
        &url,
        "remote.log.manager.task.interval.ms=100",
        "log.retention.check.interval.ms=100",
    ]);
    restart(&mut broker, CURRENT);
    if earlier_levels.iter().any(|level| level == "ketcd.version=1") {
        set_level(&broker, "ketcd.version=2");
    }
    set_level(&broker, "tiered.version=1");
    create_topic(&broker.bootstrap(), "t", 1, &[("internal.segment.bytes", "1024")]).await;
    configure(&broker, &["remote.storage.enable=true", "local.retention.bytes=1"]);
    // Each record fills a segment.
    let value = "x".repeat(800);
    for _ in 0..3 {
        produce_values(&mut broker.peer().await, "t", 0, &[&value]).await;
    }
    until_offset(&broker, LOCAL_START, 2).await;

    if earlier_levels.iter().any(|level| level == "tiered.version=0") {
        assert!(broker.stop().success());
        let with_store = std::mem::replace(&mut broker.arguments, without_store.clone());
        let from = broker.line_count();
        broker.set_program(earlier());
        assert!(!broker.serves_or_ends());
        assert!(!broker.wait().success());
        // The first version knows only the level that it calls the layout.
        assert!(
            ["tiered.version", "ketcd.version", "layout"].iter().any(|why| broker.lines_with(from, why) > 0)
        );
        broker.arguments = with_store;
        broker.set_program(CURRENT);
        broker.start();
        until_offset(&broker, START, 0).await;
    }

    configure(&broker, &["remote.log.copy.disable=true", "local.retention.bytes=-2", "retention.bytes=1"]);
    until_offset(&broker, START, 2).await;
    configure(&broker, &["remote.storage.enable=false", "remote.log.delete.on.disable=true"]);
    let raised = levels(&broker);
    earlier_levels.iter().filter(|level| !raised.contains(level)).for_each(|level| set_level(&broker, level));
    broker.arguments = without_store;
    restart(&mut broker, &earlier());
    until_offset(&broker, START, 2).await;
    assert_eq!(values_of(fetch(&mut broker.peer().await, "t", 0, 2).await.records.as_ref()), [value]);
    assert!(broker.stop().success());
}
