//! WriteTxnMarkers (key 27), v1-2. A transaction coordinator ends transactions in partitions that this broker
//! leads.
//!
//! v2 contains the transaction version (KIP-1228). Kafka's admin client also sends this request, to abort a
//! transaction that hangs.

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ketcd_broker::auth::permissions::Permissions;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::transactions::{
    MarkerResult, MarkerResults, TxnMarker, WriteTxnMarkers, WriteTxnMarkersResponse,
};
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
            let results = if is_allowed {
                context.broker.transactions.write_markers_here(&request.markers).await
            } else {
                request.markers.iter().map(denied).collect()
            };
            let markers =
                request.markers.iter().map(|marker| marker.producer.id.get()).zip(results).collect();
            let response = WriteTxnMarkersResponse { markers, ..Default::default() };
            encode::<Self>(&context, &response).map(Into::into)
        })))
    }
}

fn denied(marker: &TxnMarker) -> MarkerResults {
    let result = |&index| MarkerResult { index, error: ErrorCode::ClusterAuthorizationFailed, open: None };
    let topics = marker.partitions.topics();
    topics.map(|(topic, indexes)| (topic.clone(), indexes.iter().map(result).collect())).collect()
}
