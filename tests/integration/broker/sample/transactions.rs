//! Valid requests of the transaction APIs, of a producer that the coordinator does not know.

use std::sync::Arc;

use bytes::Bytes;
use harness::client::{named, text};
use ketcd::client::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ketcd::client::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ketcd::client::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest, GroupId,
    ListTransactionsRequest, ProducerId, TransactionalId, TxnOffsetCommitRequest,
};
use ketcd::client::{Request, encode_frame};
use ketcd::protocol::apis;
use ketcd::protocol::messages::transactions::{Partitions, TxnMarker, WriteTxnMarkers};
use ketcd::protocol::messages::transactions::{TxnCommitPartition, TxnCommitTopic, TxnOffsetCommit};
use ketcd::types;
use ketcd::types::TopicId;

use crate::broker::sample::Subject;

/// The APIs whose requests this module builds.
pub const APIS: &[&str] = &[
    "AddPartitionsToTxn",
    "AddOffsetsToTxn",
    "EndTxn",
    "WriteTxnMarkers",
    "TxnOffsetCommit",
    "DescribeTransactions",
    "ListTransactions",
];

/// The producer of the records in [`Subject::topic`].
const PRODUCER: ProducerId = ProducerId(4711);
const EPOCH: i16 = 3;

/// The complete frame of a valid request.
pub fn frame(key: i16, version: i16, correlation_id: i32, subject: &Subject) -> Bytes {
    let name = subject.topic.name.as_str();
    let id = TransactionalId(text(name));
    match apis::name(key) {
        "AddPartitionsToTxn" => {
            let topic = AddPartitionsToTxnTopic::default().with_name(named(name)).with_partitions(vec![0]);
            let request = AddPartitionsToTxnRequest::default();
            let request = if version >= 4 {
                let transaction = AddPartitionsToTxnTransaction::default()
                    .with_transactional_id(id)
                    .with_producer_id(PRODUCER)
                    .with_producer_epoch(EPOCH)
                    .with_topics(vec![topic]);
                request.with_transactions(vec![transaction])
            } else {
                request
                    .with_v3_and_below_transactional_id(id)
                    .with_v3_and_below_producer_id(PRODUCER)
                    .with_v3_and_below_producer_epoch(EPOCH)
                    .with_v3_and_below_topics(vec![topic])
            };
            encoded(&request, version, correlation_id)
        }
        "AddOffsetsToTxn" => {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(id)
                .with_producer_id(PRODUCER)
                .with_producer_epoch(EPOCH)
                .with_group_id(GroupId(text(name)));
            encoded(&request, version, correlation_id)
        }
        "EndTxn" => {
            let request = EndTxnRequest::default()
                .with_transactional_id(id)
                .with_producer_id(PRODUCER)
                .with_producer_epoch(EPOCH)
                .with_committed(true);
            encoded(&request, version, correlation_id)
        }
        "WriteTxnMarkers" => {
            let marker = TxnMarker {
                producer: types::Producer {
                    id: types::ProducerId(PRODUCER.0),
                    epoch: types::ProducerEpoch(EPOCH),
                },
                commits: true,
                partitions: Partitions([(Arc::from(name), [0].into())].into()),
                coordinator_epoch: 1,
                ..TxnMarker::default()
            };
            encoded(&WriteTxnMarkers { markers: vec![marker] }, version, correlation_id)
        }
        "TxnOffsetCommit" if version >= 6 => {
            let topic = TxnCommitTopic {
                id: TopicId::new(subject.topic.id).unwrap_or(TopicId::ZERO),
                partitions: vec![TxnCommitPartition { offset: 2, ..TxnCommitPartition::default() }],
                ..TxnCommitTopic::default()
            };
            let mut request =
                TxnOffsetCommit { id: id.as_str().into(), group: name.into(), ..TxnOffsetCommit::default() };
            (request.producer.id.0, request.producer.epoch.0, request.topics) =
                (PRODUCER.0, EPOCH, vec![topic]);
            encoded(&request, version, correlation_id)
        }
        "TxnOffsetCommit" => {
            let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(2);
            let topic = TxnOffsetCommitRequestTopic::default()
                .with_name(named(name))
                .with_partitions(vec![partition]);
            let request = TxnOffsetCommitRequest::default()
                .with_transactional_id(id)
                .with_group_id(GroupId(text(name)))
                .with_producer_id(PRODUCER)
                .with_producer_epoch(EPOCH)
                .with_topics(vec![topic]);
            encoded(&request, version, correlation_id)
        }
        "DescribeTransactions" => {
            let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id]);
            encoded(&request, version, correlation_id)
        }
        _ => encoded(&ListTransactionsRequest::default(), version, correlation_id),
    }
}

pub fn encoded<R: Request>(request: &R, version: i16, correlation_id: i32) -> Bytes {
    encode_frame(request, version, correlation_id, "sample").unwrap()
}
