//! Records survive encoding and decoding; invalid bytes give an error with their position.

use ketcd_protocol::codec::reader::DecodeError;
use proptest::prelude::*;
use uuid::Uuid;

use crate::group::records::*;
use crate::runtime::LogRecord as _;

fn name() -> impl Strategy<Value = Name> {
    prop_oneof![Just(String::new()), "[a-z.*_-]{1,9}", "\\PC{0,80}"].prop_map(Name::from)
}

fn id() -> impl Strategy<Value = TopicId> {
    any::<[u8; 16]>().prop_map(|bytes| TopicId::new(Uuid::from_bytes(bytes)).unwrap_or(TopicId::ZERO))
}

fn bytes() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..300).prop_map(Bytes::from)
}

fn several<T: std::fmt::Debug>(one: impl Strategy<Value = T>) -> impl Strategy<Value = Vec<T>> {
    prop::collection::vec(one, 0..4)
}

fn offset_value() -> impl Strategy<Value = OffsetCommitValue> {
    let expires = prop::option::of(0..i64::MAX);
    (any::<i64>(), any::<i32>(), name(), any::<i64>(), expires, id()).prop_map(
        |(offset, leader_epoch, metadata, commit_timestamp, expires, topic_id)| OffsetCommitValue {
            offset,
            leader_epoch,
            metadata,
            commit_timestamp,
            expire_timestamp: expires.unwrap_or(-1),
            topic_id,
            ..Default::default()
        },
    )
}

fn group_value() -> impl Strategy<Value = GroupValue> {
    let timeouts = (0..i32::MAX, any::<i32>());
    let member = (name(), prop::option::of(name()), name(), name(), timeouts, bytes(), bytes()).prop_map(
        |(member, instance, client_id, client_host, timeouts, subscription, assignment)| GroupMemberValue {
            member,
            instance,
            client_id,
            client_host,
            rebalance_timeout_ms: timeouts.0,
            session_timeout_ms: timeouts.1,
            subscription,
            assignment,
        },
    );
    let named = prop::option::of(name());
    (name(), any::<i32>(), named, prop::option::of(name()), any::<i64>(), several(member)).prop_map(
        |(protocol_type, generation, protocol, leader, current_state_timestamp, members)| GroupValue {
            protocol_type,
            generation,
            protocol,
            leader,
            current_state_timestamp,
            members,
        },
    )
}

fn member_value() -> impl Strategy<Value = ConsumerMemberValue> {
    let protocol = (name(), bytes()).prop_map(|(name, metadata)| Protocol { name, metadata });
    let classic = (any::<i32>(), several(protocol))
        .prop_map(|(session_timeout_ms, protocols)| ClassicMemberValue { session_timeout_ms, protocols });
    let names = (prop::option::of(name()), prop::option::of(name()), name(), name());
    let subscription = (several(name()), prop::option::of(name()), prop::option::of(name()));
    (names, subscription, any::<i32>(), prop::option::of(classic)).prop_map(
        |(names, subscription, rebalance_timeout_ms, classic)| ConsumerMemberValue {
            instance: names.0,
            rack: names.1,
            client_id: names.2,
            client_host: names.3,
            topic_names: subscription.0,
            topic_regex: subscription.1,
            rebalance_timeout_ms,
            server_assignor: subscription.2,
            classic,
        },
    )
}

fn owned() -> impl Strategy<Value = OwnedPartitions> {
    (id(), several(any::<(i32, i32)>()), any::<bool>()).prop_map(|(topic, pairs, with_epochs)| {
        let (partitions, epochs): (Vec<i32>, Vec<i32>) = pairs.into_iter().unzip();
        OwnedPartitions { topic, partitions, assignment_epochs: if with_epochs { epochs } else { vec![] } }
    })
}

fn target() -> impl Strategy<Value = Partitions> {
    several((id(), several(any::<i32>()))).prop_map(|topics| {
        topics.into_iter().map(|(topic, partitions)| (topic, partitions.into_iter().collect())).collect()
    })
}

fn consumer_record() -> impl Strategy<Value = ConsumerRecord> {
    let current = (any::<(i32, i32, i8)>(), several(owned()), several(owned())).prop_map(
        |((epoch, previous_epoch, state), assigned, pending_revocation)| CurrentAssignmentValue {
            epoch,
            previous_epoch,
            state,
            assigned,
            pending_revocation,
        },
    );
    let regex = (several(name()), any::<(i64, i64)>())
        .prop_map(|(topics, (version, timestamp))| RegularExpressionValue { topics, version, timestamp });
    prop_oneof![
        any::<Option<(i32, i64)>>().prop_map(|value| ConsumerRecord::Group(
            value.map(|(epoch, metadata_hash)| ConsumerGroupValue { epoch, metadata_hash })
        )),
        Just(ConsumerRecord::PartitionMetadata),
        (name(), prop::option::of(member_value()))
            .prop_map(|(name, value)| ConsumerRecord::Member(name, value)),
        any::<Option<(i32, i64)>>().prop_map(|value| ConsumerRecord::TargetEpoch(
            value.map(|(epoch, timestamp)| TargetAssignmentEpochValue { epoch, timestamp })
        )),
        (name(), prop::option::of(target())).prop_map(|(name, value)| ConsumerRecord::Target(name, value)),
        (name(), prop::option::of(current)).prop_map(|(name, value)| ConsumerRecord::Current(name, value)),
        (name(), prop::option::of(regex)).prop_map(|(name, value)| ConsumerRecord::Pattern(name, value)),
    ]
}

fn record() -> impl Strategy<Value = Record> {
    prop_oneof![
        (name(), name(), any::<i32>(), prop::option::of(offset_value())).prop_map(
            |(group, topic, partition, value)| Record::OffsetCommit { group, topic, partition, value }
        ),
        (name(), prop::option::of(group_value())).prop_map(|(group, value)| Record::Group { group, value }),
        (name(), consumer_record()).prop_map(|(group, record)| Record::Consumer { group, record }),
    ]
}

proptest! {
    #![proptest_config(support::property(256))]

    #[test]
    fn records_survive_encoding_and_decoding(record in record()) {
        let (key, value) = record.encode();
        prop_assert_eq!(Record::decode(&key, value.as_deref()), Ok(Some(record)));
    }

    #[test]
    fn random_bytes_are_decoded_or_refused(
        kind in 0i16..=16,
        version in 0i16..=4,
        rest in prop::collection::vec(any::<u8>(), 0..64),
    ) {
        let key = [&kind.to_be_bytes(), rest.as_slice()].concat();
        let value = [&version.to_be_bytes(), rest.as_slice()].concat();
        drop(Record::decode(&key, Some(&value)));
        let good_key = [&kind.to_be_bytes()[..], &[0, 1, b'g', 0, 1, b't', 0, 0, 0, 0]].concat();
        drop(Record::decode(&good_key, Some(&value)));
    }
}

#[test]
fn count_beyond_the_remaining_bytes_is_refused_before_allocation() {
    let (key, _) = Record::Group { group: "g".into(), value: None }.encode();
    // Version 3, protocol type "", generation 0, no protocol, no leader, timestamp 0, 2,147,483,647 members.
    let mut value = vec![0, 3, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];
    value.extend([0; 8]);
    value.extend([0x7f, 0xff, 0xff, 0xff]);
    let error = Record::decode(&key, Some(&value)).unwrap_err();
    assert_eq!(error.to_string(), "members has length 2147483647, 0 bytes remain");
}

#[test]
fn null_is_refused_for_a_required_name() {
    let error = Record::decode(&[0, 2, 0xff, 0xff], None).unwrap_err();
    assert_eq!(error.to_string(), "group is null");
}

#[test]
fn newer_version_is_skipped() {
    let (key, _) = Record::Group { group: "g".into(), value: None }.encode();
    assert_eq!(Record::decode(&key, Some(&[0, 5, 1, 2, 3])), Ok(None));
    assert_eq!(Record::decode(&key, Some(&[0xff, 0xff])), Ok(None));
}

#[test]
fn epoch_count_must_match_partition_count() {
    let owned = OwnedPartitions { partitions: vec![1, 2], assignment_epochs: vec![1], ..Default::default() };
    let value = CurrentAssignmentValue { assigned: vec![owned], ..Default::default() };
    let record = ConsumerRecord::Current("m".into(), Some(value));
    let record = Record::Consumer { group: "g".into(), record };
    let (key, value) = record.encode();
    let error = Record::decode(&key, value.as_deref()).unwrap_err();
    assert_eq!(error, DecodeError::Malformed { field: "assignment_epochs" });
}

#[test]
fn null_in_a_tagged_field_is_decoded() {
    // A member as a broker of Apache Kafka 4.3.1 writes it, with `ClassicMemberMetadata` null: the marker in
    // the tagged field is 0.
    let key = b"\x00\x05\x00\x01g\x00\x01m";
    let value =
        b"\x00\x00\x00\x00\x08rdkafka\x0b/127.0.0.1\x02\x07orders\x01\x00\x04\x93\xe0\x00\x01\x00\x01\x00";
    let decoded = Record::decode(key, Some(value)).unwrap();
    let Some(Record::Consumer { record: ConsumerRecord::Member(_, Some(value)), .. }) = decoded else {
        panic!("a member of a consumer group");
    };
    assert_eq!((value.client_id.as_ref(), value.classic), ("rdkafka", None));
}
