//! The expected responses to the requests of `sample::transactions`.

use bytes::Bytes;
use ketcd::client::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    ListTransactionsRequest, TxnOffsetCommitRequest,
};
use ketcd::protocol::apis;
use ketcd::protocol::messages::transactions::{TxnOffsetCommit, WriteTxnMarkers};

use crate::broker::registry::body;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const INVALID_PRODUCER_ID_MAPPING: i16 = 49;
const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;

/// The first error code of a response.
pub fn error_code(key: i16, v: i16, id: i32, response: Bytes) -> i16 {
    match apis::name(key) {
        "AddPartitionsToTxn" if v < 4 => {
            let response = body::<AddPartitionsToTxnRequest>(v, id, response);
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        }
        "AddPartitionsToTxn" => {
            let response = body::<AddPartitionsToTxnRequest>(v, id, response);
            response.results_by_transaction[0].topic_results[0].results_by_partition[0].partition_error_code
        }
        "AddOffsetsToTxn" => body::<AddOffsetsToTxnRequest>(v, id, response).error_code,
        "EndTxn" => body::<EndTxnRequest>(v, id, response).error_code,
        "WriteTxnMarkers" => body::<WriteTxnMarkers>(v, id, response).markers[0].1[0].1[0].error.code(),
        "TxnOffsetCommit" if v >= 6 => {
            body::<TxnOffsetCommit>(v, id, response).topics[0].partitions[0].error.code()
        }
        "TxnOffsetCommit" => {
            body::<TxnOffsetCommitRequest>(v, id, response).topics[0].partitions[0].error_code
        }
        "DescribeTransactions" => {
            body::<DescribeTransactionsRequest>(v, id, response).transaction_states[0].error_code
        }
        _ => body::<ListTransactionsRequest>(v, id, response).error_code,
    }
}

/// The error code that a sample request gets.
pub fn expected(key: i16, topic_exists: bool) -> i16 {
    match apis::name(key) {
        "AddPartitionsToTxn" | "WriteTxnMarkers" | "TxnOffsetCommit" if !topic_exists => {
            UNKNOWN_TOPIC_OR_PARTITION
        }
        "AddPartitionsToTxn" | "AddOffsetsToTxn" | "EndTxn" | "TxnOffsetCommit" => {
            INVALID_PRODUCER_ID_MAPPING
        }
        "DescribeTransactions" => TRANSACTIONAL_ID_NOT_FOUND,
        _ => 0,
    }
}
