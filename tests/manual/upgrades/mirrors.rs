//! An earlier version cannot start while a cluster may have mirrors, and can again once the level is lowered.

use harness::Broker;
use harness::client::{create_topic, fetch, produce_values, try_create_topic, values_of};
use ketcd::client::admin::mirrors::{MARK_SETTING, MarkChanges, change_mark};
use ketcd::protocol::error::ErrorCode;
use ketcd::types::mirror::MirrorChange;

use super::{CURRENT, earlier, levels, restart, set_level, upgraded_broker};

const MARK: [(&str, &str); 1] =
    [(MARK_SETTING, r#"{"source_cluster_id":"source","source_topic_id":null,"synced_ms":1}"#)];

async fn promote(broker: &Broker, topic: &str) {
    let described = broker.run(&["topic", "describe", topic, "-o", "json"]).json();
    let topic_id = described[0]["id"].as_str().unwrap().parse().unwrap();
    let promotion = MarkChanges { topic_id, changes: vec![MirrorChange::Promoted] };
    change_mark(&mut broker.peer().await, topic, &promotion).await.unwrap();
}

fn assert_earlier_version_is_refused(broker: &mut Broker) {
    assert!(broker.stop().success());
    let from = broker.line_count();
    broker.set_program(earlier());
    assert!(!broker.serves_or_ends());
    assert!(!broker.wait().success());
    // The first version knows only the level that it calls the layout.
    assert!(["mirror.version", "layout"].iter().any(|why| broker.lines_with(from, why) > 0));

    broker.set_program(CURRENT);
    broker.start();
}

#[tokio::test]
async fn earlier_version_is_refused_until_mirrors_are_promoted_and_the_level_is_lowered() {
    let mut broker = upgraded_broker();
    let earlier_levels = levels(&broker);
    let earlier_has_mirrors = earlier_levels.iter().any(|level| level == "mirror.version=1");
    if !earlier_has_mirrors {
        let (code, why) = try_create_topic(&broker.bootstrap(), "copy", 1, &MARK).await.unwrap();
        assert!(code == ErrorCode::InvalidConfig && why.contains("ketcd cluster features"), "{why}");
    }

    set_level(&broker, "ketcd.version=2");
    set_level(&broker, "mirror.version=1");
    create_topic(&broker.bootstrap(), "copy", 1, &MARK).await;
    assert_eq!(broker.run(&["cluster", "features", "mirror.version=0"]).code, 1);
    if !earlier_has_mirrors {
        assert_earlier_version_is_refused(&mut broker);
    }

    promote(&broker, "copy").await;
    produce_values(&mut broker.peer().await, "copy", 0, &["own"]).await;
    let raised = levels(&broker);
    earlier_levels.iter().filter(|level| !raised.contains(level)).for_each(|level| set_level(&broker, level));

    restart(&mut broker, &earlier());
    assert_eq!(produce_values(&mut broker.peer().await, "copy", 0, &["later"]).await, 1);
    let fetched = fetch(&mut broker.peer().await, "copy", 0, 0).await;
    assert_eq!(values_of(fetched.records.as_ref()), ["own", "later"]);
    assert!(broker.stop().success());
}
