//! Tests the JSON of the values.

use ketcd_security::authorizer::{Operation, Permission};

use super::*;
use crate::features::{self, KETCD_VERSION};
use crate::keys::Record;

fn round_trips<T: Serialize + serde::de::DeserializeOwned + PartialEq + fmt::Debug>(value: T) {
    let record = Record::new(value);
    assert_eq!(Record::decode(&record.encode()), Ok(record));
}

fn entry(id: i32, epoch: i64) -> ReplicaEntry {
    ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(epoch) }
}

fn endpoint(listener: &str, port: u16) -> Endpoint {
    Endpoint { listener: listener.into(), host: "h".into(), port, security_protocol: "PLAINTEXT".into() }
}

fn topic() -> TopicValue {
    TopicValue {
        name: TopicName::new("t").unwrap(),
        created_ms: 5,
        assignment: vec![vec![BrokerId(1), BrokerId(2)], vec![BrokerId(2)], vec![BrokerId(1)]],
        epochs: [
            AssignmentEpochs { from: 0, brokers: vec![entry(1, 10), entry(2, 11)] },
            AssignmentEpochs { from: 2, brokers: vec![entry(1, 20)] },
        ]
        .into(),
        leader_epoch: LeaderEpoch(3),
        deleting: false,
        remaining: vec![BrokerId(2)],
        undo: None,
        mirror: None,
        was_mirror: false,
        promotion: None,
    }
}

/// A restore sorts the fields of a value, so that it is no longer read in the fast way.
#[test]
fn mark_with_numeric_keys_is_read_from_a_value_with_other_order_and_unknown_fields() {
    let mark = serde_json::json!({
        "source_cluster_id": "source", "source_topic_id": null, "synced_ms": 7,
        "lost": {"2": [{"start": 3, "end": 5}]},
        "stopped": {"1": {"cause": "truncated", "mirror_end": 9, "source_offset": 4}},
    });
    let mirror = TopicValue { mirror: serde_json::from_value(mark).unwrap(), ..topic() };
    round_trips(mirror.clone());

    let mut stored = serde_json::to_value(Record::new(mirror.clone())).unwrap();
    stored["later"] = true.into();
    assert_eq!(Record::<TopicValue>::decode(stored.to_string().as_bytes()).unwrap().value, mirror);
}

#[test]
fn values_survive_encoding() {
    round_trips(BrokerImage {
        incarnation: Uuid::from_u128(1),
        boot_id: "b".into(),
        host: "h".into(),
        endpoints: vec![endpoint("PLAINTEXT", 9092)],
        rack: Some("r".into()),
        node: Some("n".into()),
        directories: vec![Uuid::from_u128(2)],
        offline_directories: vec![Uuid::from_u128(2)],
        cordoned_directories: vec![Uuid::from_u128(2)],
        version: "0.1.0".into(),
        features: features::supported(),
        draining: true,
        stopping: true,
        waits_to_stop: true,
        recovers_logs: true,
        full_prefixes: [TopicName::new("shop.").unwrap()].into(),
        keeps_empty_keys: false,
        ..BrokerImage::default()
    });
    let endpoints = vec![endpoint("PLAINTEXT", 9092)];
    round_trips(BrokerMetaValue {
        cordoned: true,
        endpoints,
        rack: Some("r".into()),
        node: Some("n".into()),
    });
    round_trips(BrokerLastValue { incarnation: Uuid::from_u128(4), directories: Vec::new() });
    round_trips(AutoIdValue { incarnation: Uuid::from_u128(1), host: "h".into() });
    round_trips(CandidateValue { broker: BrokerId(1), broker_epoch: BrokerEpoch(9) });
    round_trips(topic());
    round_trips(TopicNameValue { id: "ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap() });
    let substitutes = [Substitute { id: BrokerId(2), replaces: BrokerId(5) }].into();
    round_trips(PartitionImage {
        displaced: Some(Box::new(OriginalAssignment {
            substitutes,
            replicas: vec![BrokerId(2), BrokerId(5)],
        })),
        leader: Some(entry(1, 10)),
        leader_epoch: LeaderEpoch(4),
        isr: vec![entry(1, 10)],
        elr: vec![entry(1, 10)],
        last_known_leader: Some(BrokerId(3)),
        replicas: vec![BrokerId(1), BrokerId(2)],
        adding: vec![BrokerId(2)],
        removing: vec![BrokerId(1)],
        recovering: true,
        unclean_epoch: None,
        reelected_epoch: None,
        manifest_in: Some(0),
        tier_offsets: Some(TierOffsets { copied_end: Offset::ZERO.advance(6), ..TierOffsets::default() }),
        cut_off: Some(CutOffLeader { id: BrokerId(2), next_epoch: LeaderEpoch(4) }),
        missed_trim: Some(Box::new(MissedTrim {
            before: Offset::ZERO.advance(8),
            leader_epoch: LeaderEpoch(4),
            by: vec![entry(2, 11)],
        })),
        why: "test".into(),
        partition_epoch: PartitionEpoch(0),
    });
    round_trips(ConfigValue { entries: [("retention.ms".to_owned(), "1".to_owned())].into() });
    round_trips(ProducerIdsValue { next: 3000, base: Some(1000) });
    let who = "User:a".to_owned();
    let what = "created topic t".to_owned();
    round_trips(AuditValue { at_ms: 1, broker: BrokerId(2), who, what, revision: 9 });
}

#[test]
fn registration_without_optional_fields_is_decoded() {
    let stored = br#"{"v":1,"incarnation":"00000000-0000-0000-0000-000000000001","boot_id":"b","host":"h",
    "endpoints":[],"directories":[],"version":"x"}"#;
    let record = Record::<BrokerImage>::decode(stored).unwrap();
    assert_eq!((record.value.rack, record.value.draining), (None, false));
}

#[test]
fn new_cluster_has_newest_levels_and_value_round_trips() {
    let mut value = ClusterValue::new("x".to_owned(), 5);
    assert_eq!(value.levels().get(KETCD_VERSION), features::newest().get(KETCD_VERSION));
    value.finalize([("later".to_owned(), 3), (KETCD_VERSION.to_owned(), 1)]);
    assert_eq!((value.layout, value.levels().get("later")), (1, Some(&3)));
    round_trips(value);
}

#[test]
fn rules_have_kafkas_words() {
    let entry = AclEntry {
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: Operation::DescribeConfigs,
        permission: Permission::Allow,
    };
    let value = AclsValue { entries: [entry].into() };
    let text = String::from_utf8(Record::new(value.clone()).encode()).unwrap();
    assert!(text.contains(r#""operation":"DESCRIBE_CONFIGS","permission":"ALLOW""#), "{text}");
    round_trips(value);
}

#[test]
fn partition_has_broker_epochs_from_time_of_its_creation() {
    let epoch = |broker, partition| topic().epoch_of(BrokerId(broker), partition).get();
    assert_eq!((epoch(1, 0), epoch(2, 1)), (10, 11));
    assert_eq!((epoch(1, 2), epoch(1, 9)), (20, 20));
    assert_eq!((epoch(2, 2), epoch(3, 0)), (0, 0));
}

#[test]
fn inter_broker_endpoint_is_named_listener_else_plaintext_else_first() {
    let mut broker = BrokerImage::of(BrokerId(1), BrokerEpoch(5));
    broker.endpoints = vec![endpoint("OUTSIDE", 1), endpoint("PLAINTEXT", 2), endpoint("INSIDE", 3)];
    let port = |broker: &BrokerImage, name| broker.inter_broker_endpoint(name).map(|found| found.port);
    assert_eq!(port(&broker, Some("inside")), Some(3));
    assert_eq!(port(&broker, Some("NOWHERE")), None, "clients' listeners are not for brokers");
    assert_eq!(port(&broker, None), Some(2));
    broker.endpoints.remove(1);
    assert_eq!(port(&broker, None), Some(1));
}
