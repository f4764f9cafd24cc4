//! UnregisterBroker (key 64), v0. Removes a broker that will not return, so that it is no longer listed as
//! fenced.
//!
//! - A live broker is refused: it would register again immediately. Its replicas must be reassigned first.

use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ketcd_base::types::BrokerId;
use ketcd_broker::errors::ApiError;
use ketcd_metadata::MetadataError;
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::with_outcome;

impl AsyncApi for UnregisterBrokerRequest {
    const VERSIONS: Versions = 0..=0;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let unregistered = async {
            access.cluster(Operation::Alter)?;
            let unregistered =
                context.broker.admin.unregister(BrokerId(self.broker_id.0), &context.who()).await;
            unregistered.map_err(|error| match error {
                MetadataError::NotFound { .. } => ApiError::new(ErrorCode::BrokerIdNotRegistered, error),
                error => error.into(),
            })
        };
        with_outcome!(UnregisterBrokerResponse::default(), unregistered.await)
    }
}
