//! The cluster image: paging, compaction, invalid values, comparison with a full read.

use std::time::Duration;

use etcd_client::{Client, Txn, TxnOp};
use harness::store::Server;
use harness::{TIMEOUT, directory, eventually, pause};
use ketcd::metadata::{Metadata, MetadataError};
use ketcd::types::{TopicId, random};

use crate::metadata_broker::proxy::Proxy;
use crate::metadata_broker::server::{Broker, default_limits, new_topic, options};

crate::on_every_server!(
    five_thousand_topics_are_read_in_pages,
    large_values_are_read_too,
    invalid_values_in_the_store_are_ignored,
    compacted_gap_causes_full_read,
    periodic_full_reads_find_no_difference,
    wait_for_ends_at_revision_of_another_writer,
    silent_watch_is_opened_again,
    image_that_has_caught_up_has_the_last_change,
);

fn topic_puts(n: usize) -> [TxnOp; 2] {
    let id = TopicId::new(random::uuid()).unwrap();
    let value = format!(
        concat!(
            r#"{{"v":1,"name":"topic-{}","created_ms":1,"assignment":[[1],[1],[1]],"#,
            r#""epochs":[{{"from":0,"brokers":[{{"id":1,"epoch":1}}]}}]}}"#,
        ),
        n
    );
    [
        TxnOp::put(format!("/ketcd/test/topics/name/topic-{n}"), format!(r#"{{"v":1,"id":"{id}"}}"#), None),
        TxnOp::put(format!("/ketcd/test/topics/id/{id}"), value, None),
    ]
}

async fn put_topics(client: &mut Client, topics: std::ops::Range<usize>) {
    for first in topics.clone().step_by(50) {
        let puts: Vec<TxnOp> = (first..(first + 50).min(topics.end)).flat_map(topic_puts).collect();
        client.txn(Txn::new().and_then(puts)).await.unwrap();
    }
}

async fn five_thousand_topics_are_read_in_pages(server: &mut Server) {
    let mut client = server.client().await;
    put_topics(&mut client, 0..5_000).await;
    let broker = Broker::start(&server.endpoint(), 1).await;
    let image = broker.metadata.image();
    assert_eq!((image.topics.len(), image.topic_names.len()), (5_000, 5_000));
    assert!(image.topic_names.keys().all(|name| image.topic(name.as_str()).is_some()));
    // Then many changes after the full read.
    let before = broker.metadata.counters();
    put_topics(&mut client, 5_000..6_000).await;
    broker.sees("a thousand more", |image| image.topic_names.len() == 6_000).await;
    let after = broker.metadata.counters();
    assert!(after.images - before.images <= 25, "at most one image per response: {before:?} {after:?}");
    assert_eq!(after.unreadable, 0);
}

async fn large_values_are_read_too(server: &mut Server) {
    let mut client = server.client().await;
    for n in 0..12 {
        let value = format!(r#"{{"v":1,"entries":{{"x":"{}"}}}}"#, "x".repeat(1 << 20));
        client.put(format!("/ketcd/test/config/groups/g{n}"), value, None).await.unwrap();
    }
    let broker = Broker::start(&server.endpoint(), 1).await;
    assert_eq!(broker.metadata.image().configs.len(), 12);
}

async fn invalid_values_in_the_store_are_ignored(server: &mut Server) {
    let mut client = server.client().await;
    let broker = Broker::start(&server.endpoint(), 1).await;
    broker.metadata.create_topic(new_topic("good", 1)).await.unwrap();
    for (key, value) in [
        ("topics/id/nonsense", "{}"),
        ("topics/name/good2", "not json"),
        ("topics/id/ASNFZ4mrze_-3LqYdlQyEA", r#"{"v":99,"shape":"of things to come"}"#),
        ("partitions/ASNFZ4mrze_-3LqYdlQyEA/0000000000", "\u{0}"),
        ("brokers/live/77", "[]"),
        ("controller/0000000000000001", "{}"),
        ("config/topics/%zz", "{}"),
        ("unheard/of", "x"),
    ] {
        client.put(format!("/ketcd/test/{key}"), value, None).await.unwrap();
    }
    broker.metadata.create_topic(new_topic("later", 1)).await.unwrap();
    assert_eq!(broker.metadata.counters().unreadable, 8);
    // Also for a broker that starts with them.
    let second = Broker::start(&server.endpoint(), 2).await;
    let image = second.metadata.image();
    let names: Vec<&str> = image.topic_names.keys().map(|name| name.as_str()).collect();
    assert_eq!(names, ["good", "later"]);
    assert_eq!(image.controller, broker.metadata.image().controller);
}

async fn compacted_gap_causes_full_read(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start(&proxy.endpoint(), 1).await;
    broker.metadata.create_topic(new_topic("old", 1)).await.unwrap();
    proxy.cut();
    let mut client = server.client().await;
    put_topics(&mut client, 0..100).await;
    let id = broker.metadata.image().topic("old").unwrap().id;
    client.delete(format!("/ketcd/test/topics/id/{id}"), None).await.unwrap();
    let deleted = client.delete("/ketcd/test/topics/name/old", None).await.unwrap();
    client.compact(deleted.header().unwrap().revision(), None).await.unwrap();
    // The changes that wait in the proxy are lost, so the watch starts again after the compaction.
    proxy.close_connections();
    proxy.heal();
    broker.sees("all changes", |image| image.topic_names.len() == 100 && image.topic("old").is_none()).await;
    broker.metadata.create_topic(new_topic("new", 1)).await.ok();
    broker.until("the end of the outage", |metadata| metadata.session().reachable).await;
}

async fn periodic_full_reads_find_no_difference(server: &mut Server) {
    let broker = Broker::start_with(&server.endpoint(), 1, |options| {
        options.resync_interval = Duration::from_millis(60);
    })
    .await;
    for n in 0..60 {
        broker.metadata.create_topic(new_topic(&format!("t{n}"), 2)).await.unwrap();
        // The changes shall last for several full reads.
        pause(Duration::from_millis(5)).await;
    }
    broker.until("some full reads", |metadata| metadata.counters().resyncs >= 5).await;
    let counters = broker.metadata.counters();
    // etcd 3.4 may report progress before the events that belong to it: the full read detects that.
    let status = server.client().await.status().await.unwrap();
    let healthy = !status.version().starts_with("3.4.");
    assert!(counters.divergences == 0 || !healthy, "{counters:?}");
    assert_eq!(counters.unreadable, 0, "{counters:?}");
    broker.sees("every topic", |image| image.topic_names.len() == 60).await;
}

async fn wait_for_ends_at_revision_of_another_writer(server: &mut Server) {
    let state = directory();
    let metadata = Metadata::connect(options(&server.endpoint(), Some(1), state.path())).await.unwrap();
    let put = server.client().await.put("/elsewhere", "x", None).await.unwrap();
    let revision = put.header().unwrap().revision();
    metadata.wait_for(revision, TIMEOUT).await.unwrap();
    assert!(metadata.image().revision >= revision);
    let never = metadata.wait_for(revision + 1_000, Duration::from_millis(200)).await;
    assert!(never.unwrap_err().retriable());
}

async fn image_that_has_caught_up_has_the_last_change(server: &mut Server) {
    let other = Broker::start(&server.endpoint(), 2).await;
    // etcd serves a new watch up to 100 ms late.
    let broker = Broker::start(&server.endpoint(), 1).await;
    let revision = other.metadata.set_flags(true, false).await.unwrap();
    broker.metadata.catch_up().await.unwrap();
    assert!(broker.metadata.image().revision >= revision);
}

/// The server answers calls, but its watch no longer delivers. The next full read is minutes away.
async fn silent_watch_is_opened_again(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 1, default_limits).await;
    broker.create_topic("before").await;
    broker.until("a prefetched block", |metadata| metadata.try_next_producer_id().is_some()).await;
    proxy.silence_open_streams();
    let mut names = (0..).map(|n| format!("t{n}"));
    let name = eventually("calls are answered", async || {
        let name = names.next().unwrap();
        match broker.metadata.create_topic(new_topic(&name, 1)).await {
            Ok(_) | Err(MetadataError::NotYetVisible { .. }) => Ok(name),
            // The renewals of the lease were silent too, until the session noticed it.
            Err(error) if error.retriable() => Err(error),
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    broker.sees("the new topic", |image| image.topic(&name).is_some()).await;
}
