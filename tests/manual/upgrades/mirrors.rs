//! A mirror stays read-only in the previous release, and is an ordinary topic there after its promotion.

use harness::Broker;
use harness::client::{create_topic, fetch, produce_values, values_of};
use ketcd::client::requests::mirrors::{MARK_SETTING, MarkChanges, change_mark};
use ketcd::types::mirror::MirrorChange;

use super::{earlier, restart, upgraded_broker};

const MARK: [(&str, &str); 1] =
    [(MARK_SETTING, r#"{"source_cluster_id":"source","source_topic_id":null,"synced_ms":1}"#)];

async fn promote(broker: &Broker, topic: &str) {
    let described = broker.run(&["topic", "describe", topic, "-o", "json"]).json();
    let topic_id = described[0]["id"].as_str().unwrap().parse().unwrap();
    let promotion = MarkChanges::new(topic_id, vec![MirrorChange::Promoted]);
    change_mark(&mut broker.peer().await, topic, &promotion).await.unwrap();
}

#[tokio::test]
async fn previous_release_knows_mirrors_and_promoted_topics() {
    let mut broker = upgraded_broker();
    for topic in ["mirror", "copy"] {
        create_topic(&broker.bootstrap(), topic, 1, &MARK).await;
    }
    promote(&broker, "copy").await;
    produce_values(&mut broker.peer().await, "copy", 0, &["own"]).await;

    restart(&mut broker, &earlier());
    assert_eq!(produce_values(&mut broker.peer().await, "copy", 0, &["later"]).await, 1);
    let fetched = fetch(&mut broker.peer().await, "copy", 0, 0).await;
    assert_eq!(values_of(fetched.records.as_ref()), ["own", "later"]);
    let refused = broker.run_with(&["topic", "produce", "mirror"], "record\n");
    assert!(refused.stderr.contains("POLICY_VIOLATION"), "{refused:?}");
    assert!(broker.stop().success());
}
