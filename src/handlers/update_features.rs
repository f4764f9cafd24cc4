//! UpdateFeatures (key 57), v0-2. Finalizes levels of features for the whole cluster (KIP-584, KIP-778). Any
//! broker accepts it.
//!
//! - All levels are finalized or none. An error in one of them is the error of the whole response, as in
//!   Kafka since 4.0 (KIP-1022).
//! - v0 only contains whether a downgrade is allowed.

use std::collections::BTreeSet;

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ketcd_broker::errors::ApiError;
use ketcd_metadata::features::{Direction, Update};
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};

impl AsyncApi for UpdateFeaturesRequest {
    const VERSIONS: Versions = 0..=2;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let response = UpdateFeaturesResponse::default();
        match update(&context, &access, &self).await {
            // From v2 on success has no results.
            Ok(()) if context.version >= 2 => response,
            Ok(()) => {
                let names = self.feature_updates.into_iter().map(|update| update.feature);
                let results = names.map(|name| UpdatableFeatureResult::default().with_feature(name));
                response.with_results(results.collect())
            }
            Err(error) => response.with_error_code(error.code.code()).with_error_message(error.text()),
        }
    }
}

async fn update(
    context: &RequestContext,
    access: &Access,
    request: &UpdateFeaturesRequest,
) -> Result<(), ApiError> {
    access.cluster(Operation::Alter)?;
    let names: BTreeSet<&str> =
        request.feature_updates.iter().map(|update| update.feature.as_str()).collect();
    if names.is_empty() || names.len() < request.feature_updates.len() {
        return Err(ApiError::invalid("name at least one feature, and each only once"));
    }
    let updates = request.feature_updates.iter().map(|update| read(context.version, update));
    let updates = updates.collect::<Result<Vec<Update>, ApiError>>()?;
    Ok(context.broker.admin.update_features(updates, request.validate_only, &context.who()).await?)
}

/// Reads one update. The upgrade types are numbered as in Kafka's `FeatureUpdate.UpgradeType`.
fn read(version: i16, update: &FeatureUpdateKey) -> Result<Update, ApiError> {
    let direction = match (version, update.upgrade_type) {
        (0, _) if update.allow_downgrade => Direction::Downgrade,
        (0, _) | (_, 1) => Direction::Upgrade,
        (_, 2) => Direction::Downgrade,
        (_, 3) => Direction::UnsafeDowngrade,
        (_, unknown) => {
            let why = format!("{}: there is no upgrade type {unknown}", update.feature);
            return Err(ApiError::new(ErrorCode::InvalidUpdateVersion, why));
        }
    };
    Ok(Update { feature: update.feature.to_string(), level: update.max_version_level, direction })
}
