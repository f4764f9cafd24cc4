//! Streams groups over real connections: their internal topics, their rights, and the commands that show
//! them. The coordinator's tests check their logic.

use harness::client::connect;
use harness::eventually;
use harness::groups::streams::{Member, reading};
use harness::program::ketcd;
use ketcd::client::BrokerConn;
use ketcd::client::messages::MetadataRequest;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::requests::topic_name;
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::streams_group::{InternalTopic, StreamsGroupDescribe, Subtopology};
use serde_json::{Value, json};

use crate::broker::fixture::{OwnBroker, create_topic, groups_are_served, groups_are_served_to};
use crate::broker::security::SecureBroker;

const NO_DELAYS: [&str; 3] = [
    "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.assignment.interval.ms=0",
    "auto.create.topics.enable=false",
];

// The numbers of operations and of types of resources in ACLs.
const READ: i8 = 3;
const CREATE: i8 = 5;
const DESCRIBE: i8 = 8;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;

/// A subtopology that reads `orders`, and has the changelog `app-log` with this setting.
fn with_changelog(key: &str, value: &str) -> Subtopology {
    let configs = vec![(key.into(), value.into())];
    let changelogs = vec![InternalTopic { name: "app-log".into(), configs, ..InternalTopic::default() }];
    Subtopology { changelogs, ..reading("orders") }
}

fn stateful() -> Subtopology {
    with_changelog("cleanup.policy", "compact")
}

/// A broker with the topic `orders`, which has four partitions.
async fn start(data: &tempfile::TempDir) -> (OwnBroker, BrokerConn) {
    let broker = OwnBroker::start(data.path(), &NO_DELAYS).await;
    groups_are_served(&broker.address).await;
    let mut peer = connect(&broker.address).await;
    create_topic(&mut peer, "orders", 4, &[]).await;
    (broker, peer)
}

/// Runs a command that must succeed, and returns its output.
async fn run(broker: &OwnBroker, command: &str) -> String {
    let command = format!("{command} -b {}", broker.address);
    let ran = tokio::task::spawn_blocking(move || ketcd(&Vec::from_iter(command.split(' '))));
    let (code, output) = ran.await.unwrap();
    assert_eq!(code, 0, "{output}");
    output
}

async fn run_for_json(broker: &OwnBroker, command: &str) -> Value {
    serde_json::from_str(&run(broker, &format!("{command} -o json")).await).unwrap()
}

/// Sends a heartbeat, and returns the texts of the statuses.
async fn statuses(member: &mut Member, peer: &mut BrokerConn) -> String {
    let response = member.beat(peer).await;
    assert!(response.error.is_none(), "{response:?}");
    response.statuses.unwrap().into_iter().map(|status| status.detail).collect()
}

/// Sends heartbeats until each member has this many active and standby tasks.
async fn until_each_has(members: &mut [Member], peer: &mut BrokerConn, counts: (usize, usize)) {
    eventually("the members have their tasks", async || {
        for member in members.iter_mut() {
            statuses(member, peer).await;
        }
        let has_all =
            |it: &Member| (it.active().len(), it.tasks.standby.values().flatten().count()) == counts;
        members.iter().all(has_all).then_some(())
    })
    .await;
}

#[tokio::test]
async fn members_that_join_at_once_get_their_internal_topic_although_automatic_creation_is_off() {
    let data = harness::directory();
    let (broker, mut peer) = start(&data).await;
    let joins = (0..4).map(|_| async {
        let mut member = Member::new("app", stateful());
        let statuses = statuses(&mut member, &mut connect(&broker.address).await).await;
        assert!(!statuses.contains("failed"), "{statuses}");
        member
    });
    let mut members = futures_util::future::join_all(joins).await;

    until_each_has(&mut members, &mut peer, (1, 0)).await;
    let described = run(&broker, "topic describe app-log").await;
    assert!(described.contains("4 partitions") && described.contains("compact"), "{described}");
    broker.stop().await;
}

#[tokio::test]
async fn topic_that_cannot_be_created_is_explained_and_settings_of_the_broker_are_refused() {
    let data = harness::directory();
    let (broker, mut peer) = start(&data).await;
    let statuses = statuses(&mut Member::new("app", with_changelog("retention.ms", "soon")), &mut peer).await;
    assert!(
        statuses.contains("Creation failed: app-log (") && statuses.contains("retention.ms"),
        "{statuses}"
    );

    let adopts = with_changelog(ketcd::broker::admin::adoption::TOPIC_ID_CONFIG, "x");
    for part in [adopts, reading("__consumer_offsets"), reading("a b")] {
        assert_eq!(Member::new("other", part).beat(&mut peer).await.error, ErrorCode::StreamsInvalidTopology);
    }
    broker.stop().await;
}

/// Rule X9.
#[tokio::test]
async fn member_needs_to_see_all_topics_and_to_create_the_internal_ones() {
    let secured = SecureBroker::start(&NO_DELAYS).await;
    let mut admin = secured.admin().await;
    groups_are_served_to(&mut admin).await;
    create_topic(&mut admin, "orders", 4, &[]).await;
    secured.allow("ANONYMOUS", READ, GROUP, "app").await;
    secured.allow("ANONYMOUS", READ, TOPIC, "orders").await;
    let mut peer = secured.connect("PLAINTEXT", None).await.unwrap();
    let mut members = [Member::new("app", stateful())];
    assert_eq!(members[0].beat(&mut peer).await.error, ErrorCode::TopicAuthorizationFailed);

    secured.allow("ANONYMOUS", DESCRIBE, TOPIC, "app-log").await;
    let refusal = "Internal topics are missing: app-log; Unauthorized to CREATE on topics app-log.";
    assert_eq!(statuses(&mut members[0], &mut peer).await, refusal);
    secured.allow("ANONYMOUS", CREATE, TOPIC, "app-log").await;
    until_each_has(&mut members, &mut peer, (4, 0)).await;

    secured.deny("ANONYMOUS", DESCRIBE, TOPIC, "app-log").await;
    let describe = StreamsGroupDescribe { groups: vec!["app".into()], ..StreamsGroupDescribe::default() };
    let hidden = peer.call(&describe).await.unwrap().groups.remove(0);
    assert_eq!(
        (hidden.error, hidden.topology, hidden.members.len()),
        (ErrorCode::TopicAuthorizationFailed, None, 0)
    );
    secured.broker.stop().await;
}

#[tokio::test]
async fn feature_level_turns_the_protocol_off_and_on() {
    let data = harness::directory();
    let (broker, mut peer) = start(&data).await;
    let mut member = Member::new("app", reading("orders"));
    run(&broker, "cluster features streams.version=0").await;
    let refused = member.beat(&mut peer).await;
    assert_eq!(refused.error, ErrorCode::UnsupportedVersion);
    assert!(refused.message.unwrap().contains("ketcd cluster features streams.version=1"));

    run(&broker, "cluster features streams.version=1").await;
    until_each_has(std::slice::from_mut(&mut member), &mut peer, (4, 0)).await;

    member.next.epoch = -1;
    member.beat(&mut peer).await;
    run(&broker, "cluster features streams.version=0").await;
    assert_eq!(run_for_json(&broker, "group describe app").await[0]["state"], "Empty");
    run(&broker, "group delete app --yes").await;
    assert_eq!(run_for_json(&broker, "group list").await, json!([]));
    broker.stop().await;
}

#[tokio::test]
async fn deleted_changelog_comes_back_with_its_settings_although_a_producer_asks_for_it_first() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &NO_DELAYS[..2]).await;
    groups_are_served(&broker.address).await;
    let mut peer = connect(&broker.address).await;
    create_topic(&mut peer, "orders", 1, &[]).await;
    let mut part = stateful();
    part.changelogs[0].name = "app-counts-changelog".into();
    let mut members = [Member::new("app", part)];
    until_each_has(&mut members, &mut peer, (1, 0)).await;

    run(&broker, "topic delete app-counts-changelog --yes").await;
    let asked = MetadataRequestTopic::default().with_name(Some(topic_name("app-counts-changelog")));
    let metadata = peer.call(&MetadataRequest::default().with_topics(Some(vec![asked]))).await.unwrap();
    assert_eq!(metadata.topics[0].error_code, ErrorCode::UnknownTopicOrPartition.code());

    statuses(&mut members[0], &mut peer).await;
    assert!(run(&broker, "topic describe app-counts-changelog").await.contains("compact"));
    assert!(run(&broker, "group describe app").await.contains("an internal topic is missing"));
    broker.stop().await;
}

#[tokio::test]
async fn static_member_returns_to_its_tasks_after_a_restart_of_the_broker() {
    let data = harness::directory();
    let (broker, mut peer) = start(&data).await;
    let with_instance = |instance: &str| {
        let mut member = Member::new("app", reading("orders"));
        (member.next.instance, member.next.process) = (Some(instance.into()), Some(instance.into()));
        member
    };
    let mut members = ["one", "two"].map(with_instance);
    until_each_has(&mut members, &mut peer, (2, 0)).await;
    let epoch = std::mem::replace(&mut members[0].next.epoch, -2);
    assert_eq!(members[0].beat(&mut peer).await.epoch, -2);
    broker.stop().await;

    let broker = OwnBroker::start(data.path(), &NO_DELAYS).await;
    groups_are_served(&broker.address).await;
    let mut peer = connect(&broker.address).await;
    let mut again = with_instance("one");
    assert_eq!((again.beat(&mut peer).await.epoch, again.active()), (epoch, members[0].active()));
    assert_eq!(with_instance("two").beat(&mut peer).await.error, ErrorCode::UnreleasedInstanceId);
    broker.stop().await;
}

#[tokio::test]
async fn commands_show_the_partitions_that_tasks_read_with_their_lag_and_the_rebalances() {
    let data = harness::directory();
    let (broker, mut peer) = start(&data).await;
    create_topic(&mut peer, "users", 1, &[]).await;
    let part = Subtopology { source_topics: vec!["orders".into(), "users".into()], ..stateful() };
    let mut members = [Member::new("app", part.clone()), Member::new("app", part)];
    until_each_has(&mut members, &mut peer, (2, 0)).await;
    run(&broker, "config set --group app streams.num.standby.replicas=1").await;
    until_each_has(&mut members, &mut peer, (2, 2)).await;

    assert_eq!(run_for_json(&broker, "group list --type streams").await[0]["group"], "app");
    let group = run_for_json(&broker, "group describe app").await[0].take();
    let first = members.iter().find(|it| it.active().contains(&0)).unwrap();
    let shown =
        group["members"].as_array().unwrap().iter().find(|it| it["member"] == *first.next.member).unwrap();
    assert_eq!(shown["assignment"], json!({"orders": first.active(), "users": [0]}));
    assert_eq!(shown["standby"], json!({"orders": first.tasks.standby["0"]}));
    let table = run(&broker, "group describe app").await;
    assert!(
        table.contains("STANDBY") && table.contains("the number of standby replicas has changed"),
        "{table}"
    );

    let lag = run_for_json(&broker, "group lag").await[0].take();
    assert_eq!((&lag["group"], lag["partitions"].as_array().unwrap().len()), (&json!("app"), 5));
    broker.stop().await;
}
