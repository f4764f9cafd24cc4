//! InitializeShareGroupState (key 83), v0; ReadShareGroupState (84), v0; WriteShareGroupState (85), v0-1;
//! DeleteShareGroupState (86), v0; ReadShareGroupStateSummary (87), v0-1. Brokers send them to the share
//! coordinator, so quotas do not apply to them.
//!
//! v1 contains the number of finished records (KIP-1226). The coordinator counts them itself.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ketcd_broker::requests::elements::each;
use ketcd_broker::share::state::StateRequest;
use ketcd_protocol::apis;
use ketcd_protocol::messages::share_state::{
    ByTopic, DeleteShareGroupState, InitializeShareGroupState, ReadShareGroupState,
    ReadShareGroupStateSummary, WriteShareGroupState,
};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{RawApi, RequestContext, Versions, decode, encode};
use super::dispatch::reply::{CloseReason, Reply};
use super::dispatch::wire::keep_first;

impl RawApi for InitializeShareGroupState {
    const KEY: i16 = <Self as Request>::KEY;
    const VERSIONS: Versions = 0..=0;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        decode(&context, body).map(|Self { group, topics }| respond(context, group, topics))
    }
}

impl RawApi for ReadShareGroupState {
    const KEY: i16 = <Self as Request>::KEY;
    const VERSIONS: Versions = 0..=0;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        decode(&context, body).map(|Self { group, topics }| respond(context, group, topics))
    }
}

impl RawApi for WriteShareGroupState {
    const KEY: i16 = <Self as Request>::KEY;
    const VERSIONS: Versions = 0..=1;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        decode(&context, body).map(|Self { group, topics }| respond(context, group, topics))
    }
}

impl RawApi for DeleteShareGroupState {
    const KEY: i16 = <Self as Request>::KEY;
    const VERSIONS: Versions = 0..=0;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        decode(&context, body).map(|Self { group, topics }| respond(context, group, topics))
    }
}

impl RawApi for ReadShareGroupStateSummary {
    const KEY: i16 = <Self as Request>::KEY;
    const VERSIONS: Versions = 0..=1;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        decode(&context, body).map(|Self { group, topics }| respond(context, group, topics))
    }
}

fn respond<Q: StateRequest>(context: RequestContext, group: Arc<str>, mut topics: ByTopic<Q>) -> Reply {
    let allowed = Access::new(&context, apis::name(Q::Request::KEY)).cluster(Operation::ClusterAction);
    keep_first(&mut topics, |(topic, _)| *topic);
    Reply::Pending(Box::pin(async move {
        let mut responses = Vec::new();
        for (topic, mut requests) in topics {
            keep_first(&mut requests, Q::index);
            let replies = match allowed {
                Ok(()) => {
                    let coordinator = &context.broker.coordinators.share;
                    each(&requests, |one| one.ask(coordinator, &group, topic)).await
                }
                Err(error) => requests.iter().map(|one| one.refused(error)).collect(),
            };
            responses.push((topic, replies));
        }
        encode::<Q::Request>(&context, &Q::response(responses)).map(Into::into)
    }))
}
