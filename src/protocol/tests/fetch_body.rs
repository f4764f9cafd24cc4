//! Compares the Fetch response with the output of the crate's encoder, for every version and random content.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response as theirs;
use kafka_protocol::messages::{BrokerId, FetchResponse as TheirResponse, ProducerId, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use proptest::prelude::*;
use uuid::Uuid;

use crate::error::ErrorCode;
use crate::messages::fetch_response::{
    AbortedTransaction, CurrentLeader, EpochEndOffset, FetchResponse, FetchedPartition, FetchedTopic,
    NodeEndpoint,
};

/// The same response in the crate's types, without fields that `version` does not have (the crate refuses to
/// encode them).
fn to_crate_type(ours: &FetchResponse, version: i16) -> TheirResponse {
    let topics = ours.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let mut out = theirs::PartitionData::default()
                .with_partition_index(partition.index)
                .with_error_code(partition.error.code())
                .with_high_watermark(partition.high_watermark)
                .with_last_stable_offset(partition.last_stable_offset)
                .with_log_start_offset(partition.log_start_offset)
                .with_records(Some(partition.records.concat().into()))
                .with_aborted_transactions(partition.aborted_transactions.as_ref().map(|all| {
                    all.iter()
                        .map(|it| {
                            theirs::AbortedTransaction::default()
                                .with_producer_id(ProducerId(it.producer_id))
                                .with_first_offset(it.first_offset)
                        })
                        .collect()
                }));
            if version >= 11 {
                out.preferred_read_replica = BrokerId(partition.preferred_read_replica);
            }
            let EpochEndOffset { epoch, end_offset } = partition.diverging_epoch;
            out.diverging_epoch =
                theirs::EpochEndOffset::default().with_epoch(epoch).with_end_offset(end_offset);
            let CurrentLeader { leader_id, leader_epoch } = partition.current_leader;
            out.current_leader = theirs::LeaderIdAndEpoch::default()
                .with_leader_id(BrokerId(leader_id))
                .with_leader_epoch(leader_epoch);
            out
        });
        theirs::FetchableTopicResponse::default()
            .with_topic(TopicName(topic.name.clone()))
            .with_topic_id(topic.id)
            .with_partitions(partitions.collect())
    });
    let endpoints = ours.node_endpoints.iter().map(|it| {
        theirs::NodeEndpoint::default()
            .with_node_id(BrokerId(it.node_id))
            .with_host(it.host.clone())
            .with_port(it.port)
            .with_rack(it.rack.clone())
    });
    let mut out = TheirResponse::default()
        .with_throttle_time_ms(ours.throttle_time_ms)
        .with_error_code(ours.error.code())
        .with_responses(topics.collect())
        .with_node_endpoints(if version >= 16 { endpoints.collect() } else { vec![] });
    if version >= 7 {
        out.session_id = ours.session_id;
    }
    out
}

fn text() -> impl Strategy<Value = StrBytes> {
    prop_oneof![Just(String::new()), "[a-z]{1,12}", "[a-z]{120,260}"].prop_map(StrBytes::from_string)
}

fn error() -> impl Strategy<Value = ErrorCode> {
    (-1i16..134).prop_map(|code| ErrorCode::from_code(code).unwrap())
}

fn number() -> impl Strategy<Value = i64> {
    prop_oneof![Just(-1i64), any::<i64>()]
}

fn small() -> impl Strategy<Value = i32> {
    prop_oneof![Just(-1i32), any::<i32>()]
}

fn records() -> impl Strategy<Value = Vec<Bytes>> {
    let piece = prop_oneof![Just(0usize), 1usize..20, 100usize..300, 16_370usize..16_400];
    proptest::collection::vec(piece.prop_map(|size| Bytes::from(vec![size as u8; size])), 0..4)
}

prop_compose! {
    fn partition()(
        index in any::<i32>(), error in error(), offsets in (number(), number(), number()),
        aborted in proptest::option::of(proptest::collection::vec((number(), number()), 0..3)),
        preferred in small(), diverging in (small(), number()), leader in (small(), small()),
        records in records(),
    ) -> FetchedPartition {
        FetchedPartition {
            index,
            error,
            high_watermark: offsets.0,
            last_stable_offset: offsets.1,
            log_start_offset: offsets.2,
            aborted_transactions: aborted.map(|all| {
                all.into_iter()
                    .map(|(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset })
                    .collect()
            }),
            preferred_read_replica: preferred,
            diverging_epoch: EpochEndOffset { epoch: diverging.0, end_offset: diverging.1 },
            current_leader: CurrentLeader { leader_id: leader.0, leader_epoch: leader.1 },
            records: records.into(),
 ..FetchedPartition::default()
        }
    }
}

prop_compose! {
    fn topic()(
        name in text(),
        id in any::<u128>(),
        partitions in proptest::collection::vec(partition(), 0..4),
    ) -> FetchedTopic {
        FetchedTopic { name, id: Uuid::from_u128(id), partitions }
    }
}

prop_compose! {
    fn endpoint()(
        node_id in any::<i32>(),
        host in text(),
        port in any::<i32>(),
        rack in proptest::option::of(text()),
    ) -> NodeEndpoint {
        NodeEndpoint { node_id, host, port, rack }
    }
}

prop_compose! {
    fn response()(
        throttle_time_ms in any::<i32>(), error in error(), session_id in any::<i32>(),
        topics in proptest::collection::vec(topic(), 0..4),
        node_endpoints in proptest::collection::vec(endpoint(), 0..3),
    ) -> FetchResponse {
        FetchResponse { throttle_time_ms, error, session_id, topics, node_endpoints }
    }
}

proptest! {
    #![proptest_config(support::property(256))]

    #[test]
    fn every_version_is_byte_for_byte_what_the_crate_writes(response in response()) {
        for version in 4..=18 {
            let mut expected = BytesMut::new();
            to_crate_type(&response, version).encode(&mut expected, version).unwrap();
            let body = response.encode(version).concat();
            prop_assert_eq!(&body, &expected.to_vec(), "version {}", version);
            let read = FetchResponse::decode(&expected.freeze(), version).unwrap();
            prop_assert_eq!(read.encode(version).concat(), body.clone(), "version {}", version);

            let frame = response.encode_frame(version, 77).concat();
            let head = if version >= 12 { vec![0, 0, 0, 77, 0] } else { vec![0, 0, 0, 77] };
            let length = u32::try_from(head.len() + body.len()).unwrap();
            prop_assert_eq!(frame, [length.to_be_bytes().to_vec(), head, body].concat());
        }
    }
}

proptest! {
    #![proptest_config(support::property(256))]

    #[test]
    fn decoder_never_panics_on_damaged_responses(
        response in response(),
        version in 4i16..=18,
        cut in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let whole = response.encode(version).concat();
        let at = cut.index(whole.len());
        let _ = FetchResponse::decode(&Bytes::from(whole[..at].to_vec()), version);
        let mut garbled = whole;
        garbled[at] = byte;
        let _ = FetchResponse::decode(&Bytes::from(garbled), version);
    }
}

#[test]
fn decoded_records_are_slices_of_the_frame() {
    let mut partition = FetchedPartition::new(3);
    partition.records.push(Bytes::from(vec![7u8; 1000]));
    partition.diverging_epoch = EpochEndOffset { epoch: 4, end_offset: 99 };
    let topic =
        FetchedTopic { id: Uuid::from_u128(1), partitions: vec![partition], ..FetchedTopic::default() };
    let response = FetchResponse { topics: vec![topic], session_id: 5, ..FetchResponse::default() };
    let frame = Bytes::from(response.encode(18).concat());
    let read = FetchResponse::decode(&frame, 18).unwrap();
    assert_eq!(read, response);
    let records = &read.topics[0].partitions[0].records[0];
    assert!(frame.as_ptr_range().contains(&records.as_ptr()));
}

#[test]
fn count_beyond_the_frame_is_refused() {
    let mut body = FetchResponse::default().encode(18).concat();
    body.truncate(10);
    body.extend([0xff, 0xff, 0xff, 0xff, 0x0f]);
    assert!(FetchResponse::decode(&Bytes::from(body), 18).is_err());
}

#[test]
fn encoding_does_not_copy_records() {
    let records = Bytes::from(vec![7u8; 1000]);
    let mut partition = FetchedPartition::new(0);
    partition.records.push(records.clone());
    let topic = FetchedTopic { partitions: vec![partition], ..FetchedTopic::default() };
    let response = FetchResponse { topics: vec![topic], ..FetchResponse::default() };
    let chunks = response.encode(12);
    assert_eq!(chunks.len(), 3);
    assert_eq!(chunks[1].as_ptr(), records.as_ptr());
}
