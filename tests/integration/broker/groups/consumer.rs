//! Consumer groups of the new protocol (KIP-848): requests, group configuration, and the feature
//! `group.version`.

use std::collections::BTreeMap;

use harness::client::{connect, text};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::describe_configs_request::DescribeConfigsResource;
use ketcd::client::messages::describe_configs_response::DescribeConfigsResult;
use ketcd::client::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ketcd::client::messages::{
    ApiVersionsRequest, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeConfigsRequest,
    GroupId, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};

use crate::broker::fixture::{OwnBroker, fresh_name, groups_are_served, options, shared, topic_with};
use crate::broker::member::{ConsumerMember, UNKNOWN_MEMBER_ID, commit, commit_request, committed};

const INVALID_GROUP_ID: i16 = 24;
const INVALID_CONFIG: i16 = 40;
const INVALID_REQUEST: i16 = 42;
const UNSUPPORTED_VERSION: i16 = 35;
const GROUP_ID_NOT_FOUND: i16 = 69;
const FENCED_MEMBER_EPOCH: i16 = 110;
const STALE_MEMBER_EPOCH: i16 = 113;

async fn ready() -> BrokerConn {
    groups_are_served(shared()).await;
    connect(shared()).await
}

async fn describe(peer: &mut BrokerConn, version: i16, group: &str) -> ConsumerGroupDescribeResponse {
    let request = ConsumerGroupDescribeRequest::default()
        .with_group_ids(vec![GroupId(text(group))])
        .with_include_authorized_operations(true);
    peer.call_at(&request, version).await.unwrap()
}

/// Sends heartbeats until the group is stable and each of `count` partitions has exactly one owner.
async fn settle(peer: &mut BrokerConn, members: &mut [&mut ConsumerMember], count: i32) {
    let group = members[0].group.to_string();
    eventually("the group settles", async || {
        for member in members.iter_mut() {
            let response = member.heartbeat().await;
            assert_eq!(response.error_code, 0, "{response:?}");
        }
        let mut all: Vec<i32> = members.iter().flat_map(|member| member.partitions()).collect();
        all.sort_unstable();
        let described = describe(peer, 1, &group).await;
        let stable = described.groups[0].group_state.as_str() == "Stable";
        let same = members.iter().all(|member| member.epoch == described.groups[0].group_epoch);
        stable && same && all == (0..count).collect::<Vec<_>>()
    })
    .await;
}

#[tokio::test]
async fn members_share_partitions_and_last_member_gets_all_after_the_other_leaves() {
    let mut peer = ready().await;
    let topic = topic_with(&mut peer, "shared-out", 6, &[]).await;
    let group = fresh_name("modern");
    let mut first = ConsumerMember::new(shared(), &group, &[&topic.name]).await;
    settle(&mut peer, &mut [&mut first], 6).await;
    let mut second = ConsumerMember::new(shared(), &group, &[&topic.name]).await;
    settle(&mut peer, &mut [&mut first, &mut second], 6).await;
    assert_eq!((first.partitions().len(), second.partitions().len()), (3, 3));

    for version in 0..=1 {
        let response = describe(&mut peer, version, &group).await;
        let described = &response.groups[0];
        assert_eq!((described.error_code, described.group_state.as_str()), (0, "Stable"));
        assert_eq!((described.group_epoch, described.assignment_epoch), (first.epoch, first.epoch));
        assert!(["uniform", "range"].contains(&described.assignor_name.as_str()));
        assert!(described.authorized_operations > 0);
        let members: BTreeMap<_, _> =
            described.members.iter().map(|member| (member.member_id.to_string(), member)).collect();
        assert_eq!(members.len(), 2);
        for mine in [&first, &second] {
            let member = members[mine.member.as_str()];
            assert_eq!((member.member_epoch, member.client_id.as_str()), (mine.epoch, "tests"));
            assert_eq!(member.client_host.as_str(), "/127.0.0.1");
            assert_eq!(member.subscribed_topic_names[0].as_str(), topic.name);
            assert_eq!(member.member_type, if version >= 1 { 1 } else { -1 });
            for assignment in [&member.assignment, &member.target_assignment] {
                let assigned = &assignment.topic_partitions[0];
                assert_eq!((assigned.topic_id, assigned.topic_name.as_str()), (topic.id, &*topic.name));
                assert_eq!(assigned.partitions, mine.partitions());
            }
        }
    }

    // Commits with the current, an older and a newer member epoch.
    let mut request = commit_request(&second.group, &topic.name, &[(0, 5)]);
    request.member_id = second.member.clone();
    request.generation_id_or_member_epoch = second.epoch;
    assert_eq!(peer.call_at(&request, 9).await.unwrap().topics[0].partitions[0].error_code, 0);
    request.generation_id_or_member_epoch = second.epoch - 1;
    let behind = peer.call_at(&request, 9).await.unwrap().topics[0].partitions[0].error_code;
    assert!([0, STALE_MEMBER_EPOCH].contains(&behind), "{behind}");
    request.generation_id_or_member_epoch = second.epoch + 1;
    let ahead = peer.call_at(&request, 9).await.unwrap().topics[0].partitions[0].error_code;
    assert_eq!(ahead, STALE_MEMBER_EPOCH);
    assert_ne!(commit(&mut peer, &group, &topic.name, 0, 6).await, 0, "only members can commit");
    assert_eq!(committed(&mut peer, &group, &topic.name, 0).await, 5);

    let known = second.epoch;
    second.epoch = known + 5;
    assert_eq!(second.heartbeat().await.error_code, FENCED_MEMBER_EPOCH);
    second.epoch = -1;
    let left = second.heartbeat().await;
    assert_eq!((left.error_code, left.member_epoch), (0, -1));
    second.epoch = known;
    assert_eq!(second.heartbeat().await.error_code, UNKNOWN_MEMBER_ID);
    settle(&mut peer, &mut [&mut first], 6).await;
}

#[tokio::test]
async fn broker_restart_keeps_members_and_their_partitions() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    groups_are_served(&broker.address).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic_with(&mut peer, "kept-modern", 4, &[]).await;
    let mut first = ConsumerMember::new(&broker.address, "kept", &[&topic.name]).await;
    let mut second = ConsumerMember::new(&broker.address, "kept", &[&topic.name]).await;
    settle(&mut peer, &mut [&mut first, &mut second], 4).await;
    let before = (first.epoch, first.partitions(), second.partitions());
    broker.stop().await;

    let broker = OwnBroker::start(data.path(), &[]).await;
    groups_are_served(&broker.address).await;
    for member in [&mut first, &mut second] {
        member.peer = connect(&broker.address).await;
        let response = member.heartbeat().await;
        assert_eq!((response.error_code, response.member_epoch), (0, before.0), "{response:?}");
    }
    assert_eq!((first.epoch, first.partitions(), second.partitions()), before);
    broker.stop().await;
}

#[tokio::test]
async fn invalid_heartbeat_fails_with_error_message() {
    ready().await;
    let mut member = ConsumerMember::new(shared(), &fresh_name("malformed"), &["some-topic"]).await;
    let good = member.request();
    let mut wrong = vec![
        good.clone().with_member_id(text("")),
        good.clone().with_group_id(GroupId(text(""))),
        good.clone().with_instance_id(Some(text(""))),
        good.clone().with_rack_id(Some(text(""))),
        good.clone().with_rebalance_timeout_ms(-1),
        good.clone().with_topic_partitions(None),
        good.clone().with_subscribed_topic_names(None),
        good.clone().with_member_epoch(-2),
        good.clone().with_member_epoch(-3),
    ];
    for request in wrong.drain(..) {
        let response = member.peer.call_at(&request, 1).await.unwrap();
        assert_eq!(response.error_code, INVALID_REQUEST, "{request:?}");
        assert!(response.error_message.is_some_and(|words| words.len() > 10));
    }
    let unknown = good.clone().with_server_assignor(Some(text("no-such-assignor")));
    assert_eq!(member.peer.call_at(&unknown, 1).await.unwrap().error_code, 112);
    // v0: the coordinator names the member.
    let response = member.peer.call_at(&good.with_member_id(text("")), 0).await.unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
    assert_eq!(response.member_id.unwrap().len(), 22, "a UUID as Kafka writes it");
}

#[tokio::test]
async fn describe_fails_for_missing_consumer_group() {
    let mut peer = ready().await;
    for version in 0..=1 {
        assert_eq!(describe(&mut peer, version, "").await.groups[0].error_code, INVALID_GROUP_ID);
        let missing = describe(&mut peer, version, "not-there").await;
        assert_eq!(missing.groups[0].error_code, GROUP_ID_NOT_FOUND);
        assert_eq!(missing.groups[0].authorized_operations, i32::MIN);
    }
}

#[tokio::test]
async fn api_versions_returns_feature_group_version() {
    let mut peer = ready().await;
    for version in 3..=4 {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("tests"))
            .with_client_software_version(text("1"));
        let response = peer.call_at(&request, version).await.unwrap();
        let feature = &response.finalized_features[0];
        assert_eq!(
            (feature.name.as_str(), feature.min_version_level, feature.max_version_level),
            ("group.version", 1, 1)
        );
        assert!(response.finalized_features_epoch >= 0);
        // Clients that use v3 cannot read a minimum level of 0.
        let supported: Vec<_> = response
            .supported_features
            .iter()
            .map(|it| (it.name.as_str(), it.min_version, it.max_version))
            .collect();
        assert_eq!(supported.contains(&("group.version", 0, 1)), version >= 4);
        assert!(supported.iter().all(|(_, least, _)| *least > 0 || version >= 4), "{supported:?}");
    }
}

async fn set(peer: &mut BrokerConn, group: &str, keys: &[(&str, Option<&str>)]) -> i16 {
    let configs = keys.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(if value.is_some() { 0 } else { 1 })
            .with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name(text(group))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    peer.call_at(&request, 1).await.unwrap().responses[0].error_code
}

async fn configs(peer: &mut BrokerConn, group: &str) -> DescribeConfigsResult {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name(text(group))
        .with_configuration_keys(None);
    let request =
        DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true);
    peer.call_at(&request, 4).await.unwrap().results.remove(0)
}

#[tokio::test]
async fn group_configuration_overrides_broker_defaults_within_broker_limits() {
    let data = harness::directory();
    let mut options = options(data.path(), &["dev.ephemeral=true"]);
    // The default limits are the subject.
    options.set.retain(|setting| !setting.starts_with("group."));
    let broker = OwnBroker::start_with(ketcd::config::load(&options).unwrap()).await;
    groups_are_served(&broker.address).await;
    let mut peer = connect(&broker.address).await;
    let group = fresh_name("configured");
    let value_of = |described: &DescribeConfigsResult, key: &str| {
        let row = described.configs.iter().find(|row| row.name.as_str() == key).unwrap();
        (row.value.as_ref().unwrap().to_string(), row.config_source)
    };
    let described = configs(&mut peer, &group).await;
    assert_eq!((described.error_code, described.configs.len()), (0, 22));
    assert_eq!(value_of(&described, "consumer.heartbeat.interval.ms"), ("5000".to_owned(), 5));
    assert_eq!(value_of(&described, "consumer.session.timeout.ms"), ("45000".to_owned(), 5));

    assert_eq!(set(&mut peer, &group, &[("consumer.heartbeat.interval.ms", Some("7000"))]).await, 0);
    let described = configs(&mut peer, &group).await;
    assert_eq!(value_of(&described, "consumer.heartbeat.interval.ms"), ("7000".to_owned(), 8));
    let row =
        described.configs.iter().find(|row| row.name.as_str() == "consumer.heartbeat.interval.ms").unwrap();
    let sources: Vec<_> = row.synonyms.iter().map(|one| (one.name.as_str(), one.source)).collect();
    assert_eq!(sources, [("consumer.heartbeat.interval.ms", 8), ("group.consumer.heartbeat.interval.ms", 5)]);
    for (key, value) in [
        ("consumer.heartbeat.interval.ms", "4999"),
        ("consumer.heartbeat.interval.ms", "15001"),
        ("consumer.session.timeout.ms", "44999"),
        ("consumer.session.timeout.ms", "60001"),
        ("consumer.assignment.interval.ms", "15001"),
        ("consumer.session.timeout.ms", "many"),
        ("retention.ms", "1"),
    ] {
        assert_eq!(set(&mut peer, &group, &[(key, Some(value))]).await, INVALID_CONFIG, "{key}={value}");
    }
    assert_eq!(set(&mut peer, "", &[("consumer.session.timeout.ms", Some("50000"))]).await, INVALID_REQUEST);

    // The change takes effect at once.
    let mut member = ConsumerMember::new(&broker.address, &group, &["some-topic"]).await;
    eventually("the member gets the group's heartbeat interval", async || {
        assert_eq!(member.heartbeat().await.error_code, 0);
        member.interval_ms == 7000
    })
    .await;

    let listed = async |peer: &mut BrokerConn| {
        let request = ListConfigResourcesRequest::default().with_resource_types(vec![32]);
        let response = peer.call_at(&request, 1).await.unwrap();
        assert!(response.config_resources.iter().all(|one| one.resource_type == 32));
        response.config_resources.iter().any(|one| one.resource_name.as_str() == group)
    };
    assert!(listed(&mut peer).await);
    assert_eq!(set(&mut peer, &group, &[("consumer.heartbeat.interval.ms", None)]).await, 0);
    assert!(!listed(&mut peer).await);
    assert_eq!(value_of(&configs(&mut peer, &group).await, "consumer.heartbeat.interval.ms").1, 5);
    broker.stop().await;
}

#[tokio::test]
async fn config_resources_are_listed_by_type() {
    let mut peer = ready().await;
    let ask = async |peer: &mut BrokerConn, version: i16, types: &[i8]| {
        let request = ListConfigResourcesRequest::default().with_resource_types(types.to_vec());
        peer.call_at(&request, version).await.unwrap()
    };
    assert!(ask(&mut peer, 0, &[]).await.config_resources.is_empty(), "no client metrics");
    let brokers = ask(&mut peer, 1, &[4]).await;
    assert_eq!(brokers.config_resources.len(), 1);
    assert_eq!(brokers.config_resources[0].resource_name.as_str(), "0");
    let all = ask(&mut peer, 1, &[]).await;
    assert!(all.config_resources.iter().any(|one| one.resource_type == 2));
    assert!(all.config_resources.iter().any(|one| one.resource_type == 4));
    for unknown in [0, 1, 3, 64, -1] {
        assert_eq!(ask(&mut peer, 1, &[2, unknown]).await.error_code, UNSUPPORTED_VERSION, "{unknown}");
    }
}
