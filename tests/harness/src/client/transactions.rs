//! Transactions.

use ketcd::client::BrokerConn;
use ketcd::client::messages::{
    FindCoordinatorRequest, InitProducerIdRequest, InitProducerIdResponse, TransactionalId,
};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;

use super::{build, code, now_ms, produce_request, text};
use crate::eventually;

/// Begins a transaction with one record, whose value is the transactional id.
pub async fn begin_transaction(
    peer: &mut BrokerConn,
    topic: &str,
    id: &str,
    timeout_ms: i32,
) -> InitProducerIdResponse {
    let find = FindCoordinatorRequest::default().with_key_type(1).with_coordinator_keys(vec![text(id)]);
    let transactional_id = Some(TransactionalId(text(id)));
    let init = InitProducerIdRequest::default()
        .with_transactional_id(transactional_id.clone())
        .with_transaction_timeout_ms(timeout_ms);
    let producer = eventually("a producer id", async || {
        peer.call_at(&find, 4).await.unwrap();
        let response = peer.call_at(&init, 4).await.unwrap();
        assert!(response.error_code == 0 || code(response.error_code).retriable(), "{response:?}");
        if response.error_code == 0 { Ok(response) } else { Err(format!("{response:?}")) }
    })
    .await;
    let builder = BatchBuilder::new().producer(producer.producer_id.0, producer.producer_epoch, 0);
    let records = build(builder.attributes(ATTRIBUTE_TRANSACTIONAL), &[(now_ms(), id)]);
    let request = produce_request(topic, 0, -1, Some(records)).with_transactional_id(transactional_id);
    let response = peer.call_at(&request, 12).await.unwrap();
    assert_eq!(code(response.responses[0].partition_responses[0].error_code), ErrorCode::None);
    producer
}
