//! WriteTxnMarkers (key 27), v1-2. A transaction coordinator ends transactions in partitions that this broker
//! leads.
//!
//! v2 contains the transaction version (KIP-1228). Kafka's admin client also sends this request, to abort a
//! transaction that hangs.

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::protocol::Request;
use ketcd_base::debug;
use ketcd_broker::Broker;
use ketcd_broker::auth::permissions::Permissions;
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
            let markers = request.markers.iter().map(|marker| write(&context.broker, marker, is_allowed));
            let response = WriteTxnMarkersResponse { markers: join_all(markers).await, ..Default::default() };
            encode::<Self>(&context, &response).map(Into::into)
        })))
    }
}

async fn write(broker: &Broker, marker: &TxnMarker, is_allowed: bool) -> (i64, PartitionErrors) {
    let end = end_of(marker);
    let topics = marker.partitions.topics().map(|(topic, indexes)| async move {
        let written = indexes.iter().map(|index| async move {
            let error = if !is_allowed {
                ErrorCode::ClusterAuthorizationFailed
            } else if let Err(cause) = broker.transactions.write_marker(topic, *index, end).await {
                debug!(%topic, index, error = %cause, "a marker is refused");
                cause.code
            } else {
                ErrorCode::None
            };
            PartitionError { index: *index, error }
        });
        (topic.clone(), join_all(written).await)
    });
    (marker.producer.id.get(), join_all(topics).await)
}
