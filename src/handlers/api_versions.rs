//! ApiVersions (key 18), v0-5. Lists the APIs that this broker serves, from the registry.
//!
//! - v3+ has the client's software name and version (KIP-511); an invalid one gets INVALID_REQUEST.
//! - v3+ lists the features (KIP-584) of [`ketcd_metadata::features`]. Supported features with a minimum
//!   level of 0 are only listed from v4 on: older clients cannot read them (KAFKA-17011).
//! - v5 names the cluster and the broker that the client means to reach; another one answers
//!   REBOOTSTRAP_REQUIRED (KIP-1242).
//! - Between SaslHandshake and the end of the login, the answer is ILLEGAL_SASL_STATE.
//! - An unknown version gets a v0 body with UNSUPPORTED_VERSION and the versions of ApiVersions (KIP-511);
//!   responses always have header v0.

use std::sync::atomic::Ordering;

use kafka_protocol::protocol::Request;
use ketcd_base::types::MaybeFuture;
use ketcd_client::SOFTWARE_NAME;
use ketcd_metadata::features::{FEATURES, Feature, Levels};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::api_versions::{ApiVersions, ApiVersionsResponse, FeatureLevels, ServedApi};

use super::dispatch::access::Access;
use super::dispatch::endpoint::{Api, RequestContext, Versions, encode};
use super::dispatch::reply::{Reply, Response};
use super::{REGISTRY, find};

pub const KEY: i16 = <ApiVersions as Request>::KEY;

impl Api for ApiVersions {
    const VERSIONS: Versions = 0..=5;

    fn handle(self, context: RequestContext, _: Access) -> MaybeFuture<Self::Response> {
        context.connection.is_librdkafka.store(is_librdkafka(&self), Ordering::Relaxed);
        let checked = check(&context, &self);
        if checked.is_ok() {
            context.connection.client.set_software(&self.software_name, &self.software_version);
        }
        context.count_request(0);

        let described = checked.map(|()| describe(&context, &self));
        MaybeFuture::Ready(described.unwrap_or_else(ApiVersionsResponse::with_error))
    }
}

fn is_librdkafka(request: &ApiVersions) -> bool {
    request.software_name.starts_with("confluent-kafka")
        || request.software_name.contains("rdkafka")
        || request.software_version.contains("rdkafka")
}

fn check(context: &RequestContext, request: &ApiVersions) -> Result<(), ErrorCode> {
    if context.connection.login.is_in_first_exchange() {
        return Err(ErrorCode::IllegalSaslState);
    }
    if context.version >= 3
        && !(is_software_word(&request.software_name) && is_software_word(&request.software_version))
    {
        return Err(ErrorCode::InvalidRequest);
    }
    let broker = &context.broker;
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (Some(_), -1) => Err(ErrorCode::InvalidRequest),
        (Some(cluster), node) if *cluster == *broker.image().cluster_id && node == broker.id().get() => {
            Ok(())
        }
        (Some(_), _) => Err(ErrorCode::RebootstrapRequired),
    }
}

fn describe(context: &RequestContext, request: &ApiVersions) -> ApiVersionsResponse {
    let image = context.broker.image();
    // Clients can read a minimum level of 0 from v4 on.
    let supported = FEATURES.iter().filter(|feature| context.version >= 4 || feature.supported.min > 0);
    let finalized = FEATURES
        .iter()
        .map(|feature| levels(feature, Levels { min: image.level(feature), max: image.level(feature) }));
    let apis = REGISTRY.iter().map(|it| ServedApi { key: it.key, min: it.advertised_min, max: it.max });
    ApiVersionsResponse {
        apis: apis.collect(),
        supported_features: supported.map(|feature| levels(feature, feature.supported)).collect(),
        // Grows with every change of the cluster's metadata, like Kafka's metadata offset.
        finalized_features_epoch: image.revision,
        finalized_features: finalized.filter(|levels| levels.max > 0).collect(),
        lacks_etcd: *request.software_name == *SOFTWARE_NAME && !context.broker.cx.is_etcd_reachable(),
        ..ApiVersionsResponse::default()
    }
}

fn levels(feature: &Feature, range: Levels) -> FeatureLevels {
    let Levels { min, max } = range;
    FeatureLevels { name: feature.name.into(), min, max }
}

/// Kafka's rule for software names and versions (`ApiVersionsRequest.isValid`): letters, digits, `-` and `.`,
/// both ends alphanumeric.
fn is_software_word(word: &str) -> bool {
    let inner = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.');
    let ends = [word.bytes().next(), word.bytes().last()];
    inner && ends.iter().all(|end| end.is_some_and(|byte| byte.is_ascii_alphanumeric()))
}

/// The response to an unsupported version: a v0 body with the error. It lists only ApiVersions, as Kafka
/// does.
pub fn unsupported_version(context: &RequestContext) -> Reply {
    let apis = find(KEY).map(|it| ServedApi { key: KEY, min: it.min, max: it.max }).into_iter().collect();
    let body = ApiVersionsResponse { apis, ..ApiVersionsResponse::with_error(ErrorCode::UnsupportedVersion) };
    let context = RequestContext { version: 0, ..context.clone() };
    Reply::Ready(encode::<ApiVersions>(&context, &body).map(Response::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_follow_kafkas_rule() {
        for good in ["librdkafka", "apache-kafka-java", "4.3.1", "a"] {
            assert!(is_software_word(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a b", "a\n", "ü"] {
            assert!(!is_software_word(bad), "{bad:?}");
        }
    }
}
