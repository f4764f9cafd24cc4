//! Forwards a request of one broker to another that the first cannot reach: see [`ketcd_broker::relay`].

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use ketcd_base::types::BrokerId;
use ketcd_broker::relay;
use ketcd_client::inter_broker::RawRequest;
use ketcd_protocol::apis;
use smallvec::SmallVec;

use super::access::{Access, Operation};
use super::endpoint::RequestContext;
use super::reply::{CloseReason, Reply, Response};

/// The broker to which a request is forwarded. Any other request is handled here, whatever its client id.
#[inline]
pub fn destination(context: &RequestContext, api_key: i16) -> Option<BrokerId> {
    let to = relay::destination(context.client_id.as_ref()?)?;
    (to != context.broker.id() && may_forward(context, api_key)).then_some(to)
}

/// The destination sees the principal of this broker, so the sender must gain no permission by that
/// (rule X10).
fn may_forward(context: &RequestContext, api_key: i16) -> bool {
    let needed: &[Operation] = match ApiKey::try_from(api_key) {
        Ok(
            ApiKey::WriteTxnMarkers
            | ApiKey::InitializeShareGroupState
            | ApiKey::ReadShareGroupState
            | ApiKey::WriteShareGroupState
            | ApiKey::DeleteShareGroupState
            | ApiKey::ReadShareGroupStateSummary,
        ) => &[Operation::ClusterAction],
        // Earlier versions of this API belong to producers.
        Ok(ApiKey::AddPartitionsToTxn) if context.version >= 4 => &[Operation::ClusterAction],
        // These are dead letters. Who may alter the cluster can allow itself to write to any topic.
        Ok(ApiKey::Produce) => &[Operation::ClusterAction, Operation::Alter],
        _ => return false,
    };
    let access = Access::new(context, apis::name(api_key));
    needed.iter().all(|operation| access.cluster(*operation).is_ok())
}

pub fn forward(context: RequestContext, to: BrokerId, api_key: i16, body: Bytes) -> Reply {
    Reply::Pending(Box::pin(async move {
        let request =
            RawRequest { api_key, version: context.version, correlation_id: context.correlation_id, body };
        let frame = context.broker.peers.forward(to, &request).await.ok_or(CloseReason::BrokenLink)?;

        let length = u32::try_from(frame.len()).map_err(|_| CloseReason::BrokenLink)?;
        let chunks = SmallVec::from([Bytes::copy_from_slice(&length.to_be_bytes()), frame]);
        Ok(Response { chunks, ..Response::default() })
    }))
}
