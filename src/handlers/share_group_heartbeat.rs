//! ShareGroupHeartbeat (key 76), v1. Members of a share group use this one request to join, stay in the group
//! and leave.

use ketcd_base::types::MaybeFuture;
use ketcd_protocol::messages::consumer_group::ConsumerGroupHeartbeatResponse;
use ketcd_protocol::messages::share_group::ShareGroupHeartbeat;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire_groups::{ask_coordinator, check_share_groups, client_host, client_id};

impl Api for ShareGroupHeartbeat {
    const VERSIONS: Versions = 1..=1;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        if let Err(error) = check_share_groups(&context) {
            let mut refused = ConsumerGroupHeartbeatResponse::with_error(error.code);
            refused.message = Some(error.message);
            return MaybeFuture::Ready(refused);
        }
        let mut topics = self.topic_names.iter().flatten();
        let sees_topics = topics.try_for_each(|topic| access.topic(Operation::Describe, topic));
        let allowed = access.group(Operation::Read, &self.group).and(sees_topics);
        self.client_id = client_id(&context);
        self.client_host = client_host(&context);
        let group = self.group.clone();
        ask_coordinator(&context, allowed, &group, self, Self::Response::with_error)
    }
}
