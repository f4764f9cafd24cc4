//! ApiVersions, the first request of every client.

use std::sync::Arc;

use crate::codec::message::{api, message, with_error};
use crate::error::ErrorCode;

message! {
    pub struct ApiVersions {
        pub software_name: Arc<str> [3+],
        pub software_version: Arc<str> [3+],
        /// The cluster and the broker that the client means to reach, if it knows them (KIP-1242).
        pub cluster_id: Option<Arc<str>> [5+],
        pub node_id: i32 [5+] = -1,
    }

    pub struct ApiVersionsResponse {
        pub error: ErrorCode,
        pub apis: Vec<ServedApi>,
        pub throttle_time_ms: i32 [1+],
        pub supported_features: Vec<FeatureLevels> [3+, tag 0],
        pub finalized_features_epoch: i64 [3+, tag 1] = -1,
        /// Kafka has the highest level first here. Both are the same.
        pub finalized_features: Vec<FeatureLevels> [3+, tag 2],
        /// Tells ketcd's own commands that this broker cannot change the metadata at present.
        pub lacks_etcd: bool [3+, tag 10000],
    }

    pub struct ServedApi {
        pub key: i16,
        pub min: i16,
        pub max: i16,
    }

    pub struct FeatureLevels {
        pub name: Arc<str>,
        pub min: i16,
        pub max: i16,
    }
}

api!(18: ApiVersions -> ApiVersionsResponse);
with_error!(ApiVersionsResponse);
