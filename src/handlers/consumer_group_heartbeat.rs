//! ConsumerGroupHeartbeat (key 68), v0-1. Members of a KIP-848 group use this one request to join, stay in
//! the group, reconcile and leave.
//!
//! - v0: the coordinator generates the id of a new member. v1+: the member generates it (KIP-1082), and can
//!   subscribe to a pattern.
//! - A null field means "unchanged". A malformed request results in INVALID_REQUEST with a message.

use ketcd_base::types::ids::encode_uuid;
use ketcd_base::types::{MaybeFuture, random};
use ketcd_coordinator::group::command::{ConsumerHeartbeat, VisibleTopics};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::consumer_group::{ConsumerGroupHeartbeat, ConsumerGroupHeartbeatResponse};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire_groups::{ask_coordinator, client_host, client_id};

impl Api for ConsumerGroupHeartbeat {
    const VERSIONS: Versions = 0..=1;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let mut topics = self.topic_names.iter().flatten();
        let sees_topics = topics.try_for_each(|topic| access.topic(Operation::Describe, topic));
        let is_enabled = context.broker.broker_config().groups.consumer_protocol_enabled;
        // The coordinator checks this too, but a client must also learn it while its group has no
        // coordinator.
        let enabled = if is_enabled { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) };
        let allowed = enabled.and(access.group(Operation::Read, &self.group)).and(sees_topics);
        self.client_id = client_id(&context);
        self.client_host = client_host(&context);
        if context.version == 0 {
            self.fresh_member = encode_uuid(random::uuid()).into();
        }
        let group = self.group.clone();
        let visible = VisibleTopics::new(move |topic| access.sees_topic(topic));
        let heartbeat = ConsumerHeartbeat { request: self, visible };
        ask_coordinator(&context, allowed, &group, heartbeat, ConsumerGroupHeartbeatResponse::with_error)
    }
}
