//! A Kafka client that sends single requests, so that a test sees every answer.

mod metadata;
mod producer;
mod records;
pub mod share_member;
mod topics;
mod transactions;
mod uniform_topic;

use ketcd::client::messages::TopicName;
use ketcd::client::{BrokerConn, ClientError, StrBytes};
use ketcd::protocol::error::ErrorCode;
use ketcd::types::Clock;
pub use metadata::{
    PartitionView, View, ask, ask_on, elected, in_sync, leader_of, until, until_all, until_in_sync, view,
};
pub use producer::{NumberedRecord, Producer, fetch_numbered, producer_id, read_all};
pub use records::{
    ConsumedRecord, batch, batch_at, build, fetch, fetch_partition, fetch_request, list_offset, produce,
    produce_request, produce_values, records_of, values_of,
};
pub use topics::{
    BROKER, GROUP, TOPIC, alter_config, assigned_topic, create_on, create_topic, new_topic, request_topic,
    try_create_topic,
};
pub use transactions::begin_transaction;
pub use uniform_topic::UniformTopic;

use crate::TIMEOUT;

/// A connection to a broker that must be there.
pub async fn connect(address: &str) -> BrokerConn {
    try_connect(address).await.expect("the broker serves")
}

pub async fn try_connect(address: &str) -> Result<BrokerConn, ClientError> {
    BrokerConn::connect(address, "tests", TIMEOUT).await
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn named(topic: &str) -> TopicName {
    TopicName(text(topic))
}

pub fn code(raw: i16) -> ErrorCode {
    ErrorCode::from_code(raw).expect("a Kafka error code")
}

pub fn now_ms() -> i64 {
    Clock::system().now_ms()
}
