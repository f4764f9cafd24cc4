//! Compares the Produce response with the output of the crate's encoder, for every version and random
//! content. (`tests/request_guard` compares the requests, which it generates from the guard's table.)

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::produce_response as theirs;
use kafka_protocol::messages::{BrokerId, ProduceResponse as TheirResponse, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use proptest::prelude::*;
use uuid::Uuid;

use crate::error::ErrorCode;
use crate::messages::produce::{
    BatchRecordError, CurrentLeader, NodeEndpoint, PartitionResponse, ProduceRequest, ProduceResponse,
    TopicResponse,
};

/// The same response in the crate's types.
fn to_crate_type(ours: &ProduceResponse, version: i16) -> TheirResponse {
    let topics = ours.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            let errors = it.record_errors.iter().map(|error| {
                theirs::BatchIndexAndErrorMessage::default()
                    .with_batch_index(error.batch_index)
                    .with_batch_index_error_message(error.message.clone())
            });
            let leader = theirs::LeaderIdAndEpoch::default()
                .with_leader_id(BrokerId(it.current_leader.leader_id))
                .with_leader_epoch(it.current_leader.leader_epoch);
            theirs::PartitionProduceResponse::default()
                .with_index(it.index)
                .with_error_code(it.error.code())
                .with_base_offset(it.base_offset)
                .with_log_append_time_ms(it.log_append_time_ms)
                .with_log_start_offset(it.log_start_offset)
                .with_record_errors(errors.collect())
                .with_error_message(it.error_message.clone())
                .with_current_leader(leader)
        });
        theirs::TopicProduceResponse::default()
            .with_name(TopicName(topic.name.clone()))
            .with_topic_id(topic.id)
            .with_partition_responses(partitions.collect())
    });
    let endpoints = ours.node_endpoints.iter().map(|it| {
        theirs::NodeEndpoint::default()
            .with_node_id(BrokerId(it.node_id))
            .with_host(it.host.clone())
            .with_port(it.port)
            .with_rack(it.rack.clone())
    });
    TheirResponse::default()
        .with_responses(topics.collect())
        .with_throttle_time_ms(ours.throttle_time_ms)
        .with_node_endpoints(if version >= 10 { endpoints.collect() } else { vec![] })
}

fn text() -> impl Strategy<Value = StrBytes> {
    prop_oneof![Just(String::new()), "[a-z]{1,12}", "[a-z]{120,260}"].prop_map(StrBytes::from_string)
}

fn small() -> impl Strategy<Value = i32> {
    prop_oneof![Just(-1i32), any::<i32>()]
}

prop_compose! {
    fn partition()(
        index in any::<i32>(), error in -1i16..134, offsets in any::<(i64, i64, i64)>(),
        record_errors in proptest::collection::vec((any::<i32>(), proptest::option::of(text())), 0..3),
        error_message in proptest::option::of(text()), leader in (small(), small()),
    ) -> PartitionResponse {
        PartitionResponse {
            index,
            error: ErrorCode::from_code(error).unwrap(),
            base_offset: offsets.0,
            log_append_time_ms: offsets.1,
            log_start_offset: offsets.2,
            record_errors: record_errors.into_iter()
                .map(|(batch_index, message)| BatchRecordError { batch_index, message }).collect(),
            error_message,
            current_leader: CurrentLeader { leader_id: leader.0, leader_epoch: leader.1 },
        }
    }
}

prop_compose! {
    fn topic()(
        name in text(),
        id in any::<u128>(),
        partitions in proptest::collection::vec(partition(), 0..4),
    ) -> TopicResponse {
        TopicResponse { name, id: Uuid::from_u128(id), partitions }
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
        throttle_time_ms in any::<i32>(), topics in proptest::collection::vec(topic(), 0..4),
        node_endpoints in proptest::collection::vec(endpoint(), 0..3),
    ) -> ProduceResponse {
        ProduceResponse { topics, throttle_time_ms, node_endpoints }
    }
}

proptest! {
    #![proptest_config(support::property(256))]

    #[test]
    fn every_version_is_byte_for_byte_what_the_crate_writes(response in response()) {
        for version in 3..=13 {
            let mut expected = BytesMut::new();
            to_crate_type(&response, version).encode(&mut expected, version).unwrap();
            let body = response.encode(version).concat();
            prop_assert_eq!(&body[..], &expected[..], "version {}", version);

            let head = if version >= 9 { vec![0, 0, 0, 77, 0] } else { vec![0, 0, 0, 77] };
            let length = u32::try_from(head.len() + body.len()).unwrap();
            let frame = [length.to_be_bytes().to_vec(), head, body.to_vec()].concat();
            prop_assert_eq!(response.encode_frame(version, 77).concat(), frame);
        }
    }

    #[test]
    fn request_decoder_never_panics(
        noise in proptest::collection::vec(any::<u8>(), 0..300),
        version in 3i16..14,
    ) {
        let _ = ProduceRequest::decode(&Bytes::from(noise), version);
    }
}

#[test]
fn records_of_a_request_are_slices_of_its_frame() {
    let body = Bytes::from(
        [
            &[0xff, 0xff, 0, 1, 0, 0, 0, 9, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1][..],
            &[0, 0, 0, 5, 0, 0, 0, 3, 7, 8, 9],
        ]
        .concat(),
    );
    let request = ProduceRequest::decode(&body, 3).unwrap();
    assert_eq!((request.transactional_id, request.acks, request.timeout_ms), (None, 1, 9));
    let partition = &request.topics[0].partitions[0];
    assert_eq!((&*request.topics[0].name, partition.index), ("t", 5));
    assert_eq!(partition.records.as_ref().unwrap().as_ptr(), body[body.len() - 3..].as_ptr());
}

#[test]
fn too_long_message_is_cut_at_a_character_boundary() {
    let error_message = Some(StrBytes::from_string("é".repeat(20_000)));
    let partition = PartitionResponse { error_message, ..PartitionResponse::default() };
    let topic = TopicResponse { partitions: vec![partition], ..TopicResponse::default() };
    let response = ProduceResponse { topics: vec![topic], ..ProduceResponse::default() };
    let body = response.encode(8).concat();
    assert_eq!(body.len(), 4 + 2 + 4 + 4 + 2 + 24 + 4 + 2 + 32_766 + 4);
}
