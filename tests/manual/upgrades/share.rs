//! Share groups in a data directory of an earlier version, which runs again in between.

use harness::Broker;
use harness::client::share_member::{ACCEPT, REJECT, ShareMember, from_earliest, heartbeat, join};
use harness::client::{connect, create_topic, produce_values};
use ketcd::protocol::error::ErrorCode;

use super::{CURRENT, earlier, restart, upgraded_broker};

fn run(broker: &Broker, arguments: &[&str]) -> String {
    broker.run(&[arguments, &["--timeout", "2m"]].concat()).ok()
}

fn set_level(broker: &Broker, level: i16) {
    run(broker, &["cluster", "features", &format!("share.version={level}")]);
}

/// A data directory begins with the newest levels of the version that creates it.
fn level(broker: &Broker) -> i16 {
    let printed = run(broker, &["cluster", "features", "-o", "plain"]);
    let line = printed.lines().find_map(|line| line.strip_prefix("share.version\t")).unwrap();
    line.split('\t').next().unwrap().parse().unwrap()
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
async fn share_group_begins_after_its_feature_and_keeps_its_state_while_an_earlier_version_runs() {
    let mut broker = upgraded_broker();
    create_topic(&broker.bootstrap(), "jobs", 1, &[]).await;
    produce_values(&mut connect(&broker.bootstrap()).await, "jobs", 0, &["job"; 10]).await;
    let earlier_has_share_groups = level(&broker) > 0;
    if earlier_has_share_groups {
        set_level(&broker, 0);
    }
    let (_, refused) = join(&broker.bootstrap(), &mut heartbeat("workers", "m", "jobs")).await;
    assert_eq!(refused.error, ErrorCode::UnsupportedVersion);
    set_level(&broker, 1);
    from_earliest(&broker.bootstrap(), "workers").await;
    assert_eq!(accept_two(&broker).await, (0, 1));

    set_level(&broker, 0);
    restart(&mut broker, &earlier());
    run(&broker, &["group", "list"]);
    restart(&mut broker, CURRENT);
    set_level(&broker, 1);
    assert_eq!(accept_two(&broker).await, (2, 2));

    if earlier_has_share_groups {
        restart(&mut broker, &earlier());
        assert_eq!(accept_two(&broker).await, (4, 3));
        restart(&mut broker, CURRENT);
        assert_eq!(accept_two(&broker).await, (6, 4));
    }
    assert!(broker.stop().success());
}

#[tokio::test]
async fn record_that_waits_for_a_dead_letter_topic_does_not_stop_an_earlier_version() {
    let mut broker = upgraded_broker();
    let earlier_level = level(&broker);
    create_topic(&broker.bootstrap(), "jobs", 1, &[]).await;
    produce_values(&mut connect(&broker.bootstrap()).await, "jobs", 0, &["job"; 10]).await;
    set_level(&broker, 2);
    create_topic(&broker.bootstrap(), "dlq.other", 1, &[("errors.deadletterqueue.group.enable", "true")])
        .await;
    let keys = ["share.auto.offset.reset=earliest", "errors.deadletterqueue.topic.name=dlq.missing"];
    run(&broker, &[&["config", "set", "--group", "workers"][..], &keys].concat());
    let mut member = ShareMember::join(&broker.bootstrap(), "workers", "m", "jobs").await;
    member.wait().await;
    assert_eq!(member.acknowledge(0..2, REJECT).await, ErrorCode::None);
    member.close().await;

    run(&broker, &["config", "unset", "--group", "workers", "errors.deadletterqueue.topic.name"]);
    set_level(&broker, earlier_level);
    restart(&mut broker, &earlier());
    run(&broker, &["topic", "describe", "dlq.other"]);
    if earlier_level == 0 {
        restart(&mut broker, CURRENT);
        set_level(&broker, 1);
    }
    // The rejected records are given up by now, or come again.
    assert!([(0, 2), (2, 2)].contains(&accept_two(&broker).await));
    assert!(broker.stop().success());
}
