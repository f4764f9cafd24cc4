//! Runs the codec crate on the body of each API.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Decodable, Encodable, Request};
use ketcd::protocol::messages::api_versions::ApiVersions;
use ketcd::protocol::messages::classic_group::{
    DeleteGroups, DescribeGroups, Heartbeat, JoinGroup, LeaveGroup, SyncGroup,
};
use ketcd::protocol::messages::consumer_group::{ConsumerGroupDescribe, ConsumerGroupHeartbeat};
use ketcd::protocol::messages::fetch_request::FetchRequest;
use ketcd::protocol::messages::list_offsets::ListOffsetsRequest;
use ketcd::protocol::messages::log_dirs::DescribeLogDirsRequest;
use ketcd::protocol::messages::offsets::{OffsetCommit, OffsetDelete, OffsetFetchRequest};
use ketcd::protocol::messages::produce::ProduceRequest;
use ketcd::protocol::messages::share_fetch::{ShareAcknowledge, ShareFetch};
use ketcd::protocol::messages::share_group::{
    AlterShareGroupOffsets, DeleteShareGroupOffsets, DescribeShareGroupOffsets, ShareGroupDescribe,
    ShareGroupHeartbeat,
};
use ketcd::protocol::messages::share_state::{
    DeleteShareGroupState, InitializeShareGroupState, ReadShareGroupState, ReadShareGroupStateSummary,
    WriteShareGroupState,
};
use ketcd::protocol::messages::streams_group::{StreamsGroupDescribe, StreamsGroupHeartbeat};
use ketcd::protocol::messages::transactions::{
    AddOffsetsToTxn, AddPartitionsToTxn, DescribeTransactions, EndTxn, InitProducerId, TxnOffsetCommit,
    WriteTxnMarkers,
};
use uuid::Uuid;

/// The result of decoding a body and encoding it again.
pub struct RoundTrip {
    /// Bytes that the decoder did not read.
    pub left: usize,
    pub encoded: Vec<u8>,
}

struct Codec {
    key: i16,
    round_trip: fn(i16, &Bytes) -> Result<RoundTrip, String>,
    decode: fn(i16, &Bytes) -> bool,
}

const fn codec<R: Request>() -> Codec {
    Codec { key: R::KEY, round_trip: round_trip_of::<R>, decode: decode_of::<R> }
}

fn round_trip_of<R: Decodable + Encodable>(version: i16, body: &Bytes) -> Result<RoundTrip, String> {
    let mut body = body.clone();
    let request = R::decode(&mut body, version).map_err(|error| format!("decode: {error}"))?;
    let mut encoded = BytesMut::new();
    request.encode(&mut encoded, version).map_err(|error| format!("encode: {error}"))?;
    Ok(RoundTrip { left: body.len(), encoded: encoded.to_vec() })
}

fn decode_of<R: Decodable>(version: i16, body: &Bytes) -> bool {
    R::decode(&mut body.clone(), version).is_ok()
}

/// A request that ketcd declares. The crate must agree on the versions that it has.
const fn declared<Ours: Request + PartialEq + Debug, Theirs: Request>() -> Codec {
    Codec {
        key: Ours::KEY,
        round_trip: |version, body| {
            if version > Theirs::VERSIONS.max {
                return own_round_trip::<Ours>(version, body);
            }
            let (_, encoded) = decoded_and_encoded::<Ours>(version, body)?;
            let theirs = round_trip_of::<Theirs>(version, &encoded)?;
            assert_eq!((theirs.left, &theirs.encoded[..]), (0, &encoded[..]));
            round_trip_of::<Theirs>(version, body)
        },
        decode: decode_of::<Ours>,
    }
}

/// A request that the crate lacks.
const fn only_ours<Ours: Request + PartialEq + Debug>() -> Codec {
    Codec { key: Ours::KEY, round_trip: own_round_trip::<Ours>, decode: decode_of::<Ours> }
}

/// Compares the decoded requests, because ketcd keeps neither unknown tags nor the order of sets.
fn own_round_trip<Ours: Request + PartialEq + Debug>(
    version: i16,
    body: &Bytes,
) -> Result<RoundTrip, String> {
    let (ours, mut encoded) = decoded_and_encoded::<Ours>(version, body)?;
    assert_eq!(Ours::decode(&mut encoded, version).unwrap(), ours);
    Ok(RoundTrip { left: 0, encoded: body.to_vec() })
}

fn decoded_and_encoded<R: Request>(version: i16, body: &Bytes) -> Result<(R, Bytes), String> {
    let request = R::decode(&mut body.clone(), version).map_err(|error| format!("decode: {error}"))?;
    let mut encoded = BytesMut::new();
    request.encode(&mut encoded, version).map_err(|error| format!("encode: {error}"))?;
    Ok((request, encoded.freeze()))
}

fn of(key: i16) -> &'static Codec {
    CODECS.iter().find(|codec| codec.key == key).expect("every API has its line")
}

pub fn keys() -> Vec<i16> {
    CODECS.iter().map(|codec| codec.key).collect()
}

pub fn round_trip(key: i16, version: i16, body: &[u8]) -> Result<RoundTrip, String> {
    (of(key).round_trip)(version, &Bytes::copy_from_slice(body))
}

pub fn decode(key: i16, version: i16, body: &Bytes) -> bool {
    (of(key).decode)(version, body)
}

/// Asserts that ketcd's decoder of Produce or Fetch returns the same as the crate.
pub fn compare_with_ours(key: i16, version: i16, body: &Bytes) {
    match key {
        0 => compare_produce(version, body),
        1 => compare_fetch(version, body),
        _ => panic!("no decoder of ours for key {key}"),
    }
}

fn compare_produce(version: i16, body: &Bytes) {
    let theirs = m::ProduceRequest::decode(&mut body.clone(), version).unwrap();
    let ours = ProduceRequest::decode(body, version).unwrap();
    assert_eq!(ours.transactional_id, theirs.transactional_id.map(|id| id.0));
    assert_eq!((ours.acks, ours.timeout_ms), (theirs.acks, theirs.timeout_ms));
    assert_eq!(ours.topics.len(), theirs.topic_data.len());
    for (ours, theirs) in ours.topics.iter().zip(theirs.topic_data) {
        assert_eq!((&ours.name, ours.id), (&theirs.name.0, theirs.topic_id));
        let ours: Vec<_> = ours.partitions.iter().map(|it| (it.index, it.records.clone())).collect();
        let theirs: Vec<_> = theirs.partition_data.into_iter().map(|it| (it.index, it.records)).collect();
        assert_eq!(ours, theirs);
    }
}

fn compare_fetch(version: i16, body: &Bytes) {
    let theirs = m::FetchRequest::decode(&mut body.clone(), version).unwrap();
    let ours = FetchRequest::decode(body, version).unwrap();
    assert_eq!(ours.cluster_id, theirs.cluster_id);
    assert_eq!(ours.replica_id, theirs.replica_id.0);
    assert_eq!(
        (ours.replica_state.replica_id, ours.replica_state.replica_epoch),
        (theirs.replica_state.replica_id.0, theirs.replica_state.replica_epoch)
    );
    assert_eq!(
        (ours.max_wait_ms, ours.min_bytes, ours.max_bytes),
        (theirs.max_wait_ms, theirs.min_bytes, theirs.max_bytes)
    );
    assert_eq!(ours.isolation_level, theirs.isolation_level);
    assert_eq!((ours.session_id, ours.session_epoch), (theirs.session_id, theirs.session_epoch));
    assert_eq!(ours.rack_id, theirs.rack_id);
    assert_eq!(ours.topics.len(), theirs.topics.len());
    for (ours, theirs) in ours.topics.iter().zip(&theirs.topics) {
        assert_eq!((&ours.name, ours.id), (&theirs.topic.0, theirs.topic_id));
        assert_eq!(ours.partitions.len(), theirs.partitions.len());
        for (ours, theirs) in ours.partitions.iter().zip(&theirs.partitions) {
            assert_eq!(
                (ours.index, ours.fetch_offset, ours.max_bytes),
                (theirs.partition, theirs.fetch_offset, theirs.partition_max_bytes)
            );
            assert_eq!(
                (ours.current_leader_epoch, ours.last_fetched_epoch),
                (theirs.current_leader_epoch, theirs.last_fetched_epoch)
            );
            assert_eq!(
                (ours.log_start_offset, ours.high_watermark),
                (theirs.log_start_offset, theirs.high_watermark)
            );
            assert_eq!(ours.replica_directory_id, theirs.replica_directory_id);
        }
    }
    let ours: Vec<(&str, Uuid, &[i32])> =
        ours.forgotten_topics.iter().map(|it| (&*it.name, it.id, it.partitions.as_slice())).collect();
    let theirs: Vec<(&str, Uuid, &[i32])> = theirs
        .forgotten_topics_data
        .iter()
        .map(|it| (&*it.topic.0, it.topic_id, it.partitions.as_slice()))
        .collect();
    assert_eq!(ours, theirs);
}

/// One line for each API, in the order of keys.
static CODECS: &[Codec] = &[
    codec::<m::ProduceRequest>(),
    codec::<m::FetchRequest>(),
    declared::<ListOffsetsRequest, m::ListOffsetsRequest>(),
    codec::<m::MetadataRequest>(),
    declared::<OffsetCommit, m::OffsetCommitRequest>(),
    declared::<OffsetFetchRequest, m::OffsetFetchRequest>(),
    codec::<m::FindCoordinatorRequest>(),
    declared::<JoinGroup, m::JoinGroupRequest>(),
    declared::<Heartbeat, m::HeartbeatRequest>(),
    declared::<LeaveGroup, m::LeaveGroupRequest>(),
    declared::<SyncGroup, m::SyncGroupRequest>(),
    declared::<DescribeGroups, m::DescribeGroupsRequest>(),
    codec::<m::ListGroupsRequest>(),
    codec::<m::SaslHandshakeRequest>(),
    declared::<ApiVersions, m::ApiVersionsRequest>(),
    codec::<m::CreateTopicsRequest>(),
    codec::<m::DeleteTopicsRequest>(),
    codec::<m::DeleteRecordsRequest>(),
    declared::<InitProducerId, m::InitProducerIdRequest>(),
    codec::<m::OffsetForLeaderEpochRequest>(),
    declared::<AddPartitionsToTxn, m::AddPartitionsToTxnRequest>(),
    declared::<AddOffsetsToTxn, m::AddOffsetsToTxnRequest>(),
    declared::<EndTxn, m::EndTxnRequest>(),
    declared::<WriteTxnMarkers, m::WriteTxnMarkersRequest>(),
    declared::<TxnOffsetCommit, m::TxnOffsetCommitRequest>(),
    codec::<m::DescribeAclsRequest>(),
    codec::<m::CreateAclsRequest>(),
    codec::<m::DeleteAclsRequest>(),
    codec::<m::DescribeConfigsRequest>(),
    codec::<m::AlterConfigsRequest>(),
    codec::<m::AlterReplicaLogDirsRequest>(),
    declared::<DescribeLogDirsRequest, m::DescribeLogDirsRequest>(),
    codec::<m::SaslAuthenticateRequest>(),
    codec::<m::CreatePartitionsRequest>(),
    codec::<m::CreateDelegationTokenRequest>(),
    codec::<m::RenewDelegationTokenRequest>(),
    codec::<m::ExpireDelegationTokenRequest>(),
    codec::<m::DescribeDelegationTokenRequest>(),
    declared::<DeleteGroups, m::DeleteGroupsRequest>(),
    codec::<m::ElectLeadersRequest>(),
    codec::<m::IncrementalAlterConfigsRequest>(),
    codec::<m::AlterPartitionReassignmentsRequest>(),
    codec::<m::ListPartitionReassignmentsRequest>(),
    declared::<OffsetDelete, m::OffsetDeleteRequest>(),
    codec::<m::DescribeClientQuotasRequest>(),
    codec::<m::AlterClientQuotasRequest>(),
    codec::<m::DescribeUserScramCredentialsRequest>(),
    codec::<m::AlterUserScramCredentialsRequest>(),
    codec::<m::UpdateFeaturesRequest>(),
    codec::<m::DescribeClusterRequest>(),
    codec::<m::DescribeProducersRequest>(),
    codec::<m::UnregisterBrokerRequest>(),
    declared::<DescribeTransactions, m::DescribeTransactionsRequest>(),
    codec::<m::ListTransactionsRequest>(),
    declared::<ConsumerGroupHeartbeat, m::ConsumerGroupHeartbeatRequest>(),
    declared::<ConsumerGroupDescribe, m::ConsumerGroupDescribeRequest>(),
    codec::<m::ListConfigResourcesRequest>(),
    codec::<m::DescribeTopicPartitionsRequest>(),
    declared::<ShareGroupHeartbeat, m::ShareGroupHeartbeatRequest>(),
    declared::<ShareGroupDescribe, m::ShareGroupDescribeRequest>(),
    declared::<ShareFetch, m::ShareFetchRequest>(),
    declared::<ShareAcknowledge, m::ShareAcknowledgeRequest>(),
    declared::<InitializeShareGroupState, m::InitializeShareGroupStateRequest>(),
    declared::<ReadShareGroupState, m::ReadShareGroupStateRequest>(),
    declared::<WriteShareGroupState, m::WriteShareGroupStateRequest>(),
    declared::<DeleteShareGroupState, m::DeleteShareGroupStateRequest>(),
    declared::<ReadShareGroupStateSummary, m::ReadShareGroupStateSummaryRequest>(),
    only_ours::<StreamsGroupHeartbeat>(),
    only_ours::<StreamsGroupDescribe>(),
    declared::<DescribeShareGroupOffsets, m::DescribeShareGroupOffsetsRequest>(),
    declared::<AlterShareGroupOffsets, m::AlterShareGroupOffsetsRequest>(),
    declared::<DeleteShareGroupOffsets, m::DeleteShareGroupOffsetsRequest>(),
];
