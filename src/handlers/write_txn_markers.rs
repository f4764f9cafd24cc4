//! WriteTxnMarkers (key 27), v1-2. A transaction coordinator ends transactions in partitions that this broker
//! leads.
//!
//! v2 contains the transaction version (KIP-1228). Kafka's admin client also sends this request, to abort a
//! transaction that hangs.

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ketcd_base::debug;
use ketcd_broker::Broker;
use ketcd_broker::auth::permissions::Permissions;
use ketcd_broker::requests::elements::each;
use ketcd_broker::transactions::markers::end_of;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::partition_errors::{PartitionError, PartitionErrors};
use ketcd_protocol::messages::transactions::{TxnMarker, WriteTxnMarkers, WriteTxnMarkersResponse};
use ketcd_security::authorizer::Operation;

use super::dispatch::endpoint::{RawApi, RequestContext, Versions, decode, encode};
use super::dispatch::reply::{CloseReason, Reply};

/// This is a raw API, because quotas do not apply to brokers.
impl RawApi for WriteTxnMarkers {
    const KEY: i16 = <Self as Request>::KEY;
    const VERSIONS: Versions = 1..=2;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request: Self = decode(&context, body)?;
        let may_write = |permissions: &Permissions| {
            permissions.whole_cluster(Operation::Alter) || permissions.cluster(Operation::ClusterAction)
        };
        let permissions = context.permissions();
        let is_allowed = permissions.as_ref().is_none_or(may_write);
        permissions.iter().for_each(|permissions| context.log_denied("WriteTxnMarkers", permissions));
        Ok(Reply::Pending(Box::pin(async move {
            let markers = write_all(&context.broker, &request.markers, is_allowed).await;
            let response = WriteTxnMarkersResponse { markers, ..Default::default() };
            encode::<Self>(&context, &response).map(Into::into)
        })))
    }
}

/// Returns the result of each partition, by producer id and topic.
async fn write_all(broker: &Broker, markers: &[TxnMarker], is_allowed: bool) -> Vec<(i64, PartitionErrors)> {
    let mut writes = Vec::new();
    for marker in markers {
        writes.extend(marker.partitions.iter().map(|(topic, index)| (marker, topic, index)));
    }
    let results = each(writes, |(marker, topic, index)| async move {
        let error = if is_allowed {
            write(broker, marker, topic, index).await
        } else {
            ErrorCode::ClusterAuthorizationFailed
        };
        PartitionError { index, error }
    });

    let mut results = results.await.into_iter();
    let mut by_producer = Vec::with_capacity(markers.len());
    for marker in markers {
        let topics = marker.partitions.topics();
        let topics =
            topics.map(|(topic, indexes)| (topic.clone(), results.by_ref().take(indexes.len()).collect()));
        by_producer.push((marker.producer.id.get(), topics.collect()));
    }
    by_producer
}

async fn write(broker: &Broker, marker: &TxnMarker, topic: &str, index: i32) -> ErrorCode {
    let Err(cause) = broker.transactions.write_marker(topic, index, end_of(marker)).await else {
        return ErrorCode::None;
    };
    debug!(%topic, index, error = %cause, "a marker is refused");
    cause.code
}
