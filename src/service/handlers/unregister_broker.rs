//! UnregisterBroker (key 64), v0. Removes a broker that will not return, so that it is no longer listed as fenced.
//!
//! - A live broker is refused: it would register again immediately. Its replicas must be reassigned first.

use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::with_outcome;
use crate::broker::errors::ApiError;
use crate::metadata::MetadataError;
use crate::protocol::error::ErrorCode;
use crate::types::BrokerId;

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
