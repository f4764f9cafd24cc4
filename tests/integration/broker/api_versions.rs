//! ApiVersions: the first request of every client.

use bytes::{Buf, Bytes};
use harness::client::text;
use ketcd::client::messages::{ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, ResponseHeader};
use ketcd::client::{Decodable, encode_frame};
use ketcd::handlers::REGISTRY;
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::api_versions::ApiVersions;

use crate::broker::fixture::{peer, shared};
use crate::broker::wire;

const INVALID_REQUEST: i16 = 42;
const UNSUPPORTED_VERSION: i16 = 35;

async fn ask(version: i16, name: &str, software_version: &str) -> Bytes {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(name))
        .with_client_software_version(text(software_version));
    let request = if version < 3 { ApiVersionsRequest::default() } else { request };
    let frame = encode_frame(&request, version, 9, "tests").unwrap();
    wire::exchange(&mut wire::open(shared()).await, &frame).await.answer()
}

/// This response always has header version 0, so that old clients can read it.
fn read(mut answer: Bytes, version: i16) -> ApiVersionsResponse {
    assert_eq!(ResponseHeader::decode(&mut answer, 0).unwrap().correlation_id, 9);
    let response = ApiVersionsResponse::decode(&mut answer, version).unwrap();
    assert!(!answer.has_remaining());
    response
}

#[tokio::test]
async fn response_matches_the_registry() {
    for version in 0..=4 {
        let response = read(ask(version, "tests", "1.0").await, version);
        let ranges: Vec<_> =
            response.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect();
        let served: Vec<_> = REGISTRY.iter().map(|it| (it.key, it.advertised_min, it.max)).collect();
        assert_eq!((response.error_code, ranges), (0, served), "v{version}");
    }
}

#[tokio::test]
async fn produce_version_0_is_advertised_but_not_served() {
    let peer = peer().await;
    assert_eq!(peer.versions()[&0], (0, 13));
    let mut socket = wire::open(shared()).await;
    let outcome = wire::exchange(&mut socket, &wire::request(0, 2, 1, &[0, 1, 0, 0, 0, 1, 0, 0, 0, 0])).await;
    assert_eq!(outcome, wire::Outcome::Closed);
}

#[tokio::test]
async fn unsupported_version_gets_error_and_ranges_in_version_0() {
    for version in [6, 99, i16::MAX, -1] {
        let mut socket = wire::open(shared()).await;
        // From version 3 on the header ends with tagged fields.
        let tags: &[u8] = if version >= 3 { &[0] } else { &[] };
        let response = wire::exchange(&mut socket, &wire::request(18, version, 9, tags)).await.answer();
        let response = read(response, 0);
        assert_eq!(response.error_code, UNSUPPORTED_VERSION, "v{version}");
        let range: Vec<_> =
            response.api_keys.iter().map(|it| (it.api_key, it.min_version, it.max_version)).collect();
        assert_eq!(range, [(18, 0, 5)]);
        // The client retries on the same connection.
        let again = wire::exchange(&mut socket, &wire::request(18, 0, 9, &[])).await.answer();
        assert_eq!(read(again, 0).error_code, 0);
    }
}

#[tokio::test]
async fn invalid_software_name_is_refused() {
    for (name, version) in
        [("", "1"), ("a", ""), ("-a", "1"), ("a b", "1"), ("a", "1\n2"), ("\u{1b}[31m", "1")]
    {
        for request_version in [3, 4] {
            let response = read(ask(request_version, name, version).await, request_version);
            assert_eq!(response.error_code, INVALID_REQUEST, "{name:?} {version:?}");
        }
    }
    assert_eq!(read(ask(4, "apache-kafka-java", "4.3.1").await, 4).error_code, 0);
}

#[tokio::test]
async fn client_that_means_another_cluster_or_broker_must_bootstrap_again() {
    let mut peer = peer().await;
    let cluster = peer.call(&MetadataRequest::default()).await.unwrap().cluster_id.unwrap();
    for (cluster_id, node_id, expected) in [
        (None, -1, ErrorCode::None),
        (Some(cluster.as_str()), 0, ErrorCode::None),
        (Some(cluster.as_str()), 1, ErrorCode::RebootstrapRequired),
        (Some("other"), 0, ErrorCode::RebootstrapRequired),
        (Some(cluster.as_str()), -1, ErrorCode::InvalidRequest),
        (None, 0, ErrorCode::InvalidRequest),
    ] {
        let software_name = "tests".into();
        let software_version = "1".into();
        let request =
            ApiVersions { software_name, software_version, cluster_id: cluster_id.map(Into::into), node_id };
        assert_eq!(peer.call_at(&request, 5).await.unwrap().error, expected, "{request:?}");
    }
}
