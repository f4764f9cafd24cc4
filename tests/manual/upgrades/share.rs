//! Share groups in a data directory of the previous release, which runs again in between.

use harness::Broker;
use harness::client::share_member::{ACCEPT, REJECT, ShareMember, from_earliest};
use harness::client::{connect, create_topic, produce_values};
use ketcd::protocol::error::ErrorCode;

use super::{CURRENT, earlier, restart, upgraded_broker};

fn run(broker: &Broker, arguments: &[&str]) -> String {
    broker.run(&[arguments, &["--timeout", "2m"]].concat()).ok()
}

/// Joins the group, accepts the first two records that it gets, and leaves. Returns their offset and their
/// number of deliveries.
async fn accept_two(broker: &Broker) -> (i64, i16) {
    let mut member = ShareMember::join(&broker.bootstrap(), "workers", "m", "jobs").await;
    let (offsets, deliveries) = member.wait().await.remove(0);
    assert_eq!(member.acknowledge(offsets.start..offsets.start + 2, ACCEPT).await, ErrorCode::None);
    member.close().await;
    (offsets.start, deliveries)
}

#[tokio::test]
async fn share_group_keeps_its_state_while_the_previous_release_runs() {
    let mut broker = upgraded_broker();
    create_topic(&broker.bootstrap(), "jobs", 1, &[]).await;
    produce_values(&mut connect(&broker.bootstrap()).await, "jobs", 0, &["job"; 10]).await;
    from_earliest(&broker.bootstrap(), "workers").await;
    assert_eq!(accept_two(&broker).await, (0, 1));

    restart(&mut broker, &earlier());
    assert_eq!(accept_two(&broker).await, (2, 2));
    restart(&mut broker, CURRENT);
    assert_eq!(accept_two(&broker).await, (4, 3));
    assert!(broker.stop().success());
}

#[tokio::test]
async fn record_that_waits_for_a_dead_letter_topic_does_not_stop_the_previous_release() {
    let mut broker = upgraded_broker();
    create_topic(&broker.bootstrap(), "jobs", 1, &[]).await;
    produce_values(&mut connect(&broker.bootstrap()).await, "jobs", 0, &["job"; 10]).await;
    create_topic(&broker.bootstrap(), "dlq.other", 1, &[("errors.deadletterqueue.group.enable", "true")])
        .await;
    let keys = ["share.auto.offset.reset=earliest", "errors.deadletterqueue.topic.name=dlq.missing"];
    run(&broker, &[&["config", "set", "--group", "workers"][..], &keys].concat());
    let mut member = ShareMember::join(&broker.bootstrap(), "workers", "m", "jobs").await;
    member.wait().await;
    assert_eq!(member.acknowledge(0..2, REJECT).await, ErrorCode::None);
    member.close().await;

    run(&broker, &["config", "unset", "--group", "workers", "errors.deadletterqueue.topic.name"]);
    restart(&mut broker, &earlier());
    run(&broker, &["topic", "describe", "dlq.other"]);
    // The rejected records are given up by now, or come again.
    assert!([(0, 2), (2, 2)].contains(&accept_two(&broker).await));
    assert!(broker.stop().success());
}
