//! The gRPC channel to one endpoint of etcd, over the connections of [`net`].

use std::time::Duration;

use etcd_client::{Channel, Client, ConnectOptions, Error};
use hyper::header::HeaderValue;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use ketcd_base::net;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use super::call_error::CallError;
use super::tls;
use crate::options::ConnectionOptions;

/// Time between HTTP/2 pings. Not below 5 s: etcd closes connections that ping more often
/// (`--grpc-keepalive-min-time`). Pings only detect dead connections; the deadlines of calls detect a frozen
/// server.
const PING_INTERVAL: Duration = Duration::from_secs(6);
/// The key of a read that only shows how etcd responds.
pub(super) const UNUSED_KEY: &str = "/ketcd";

/// The `host:port` of an endpoint; `None` if it is malformed.
pub(crate) fn address(endpoint: &str) -> Option<String> {
    Some(net::address_of_url(&endpoint.parse().ok()?))
}

/// A channel that connects with its first call. `timeout` applies to connecting and to pings.
pub(crate) fn open(endpoint: &str, options: &ConnectionOptions, timeout: Duration) -> Result<Channel, Error> {
    let url: Uri = url(endpoint, options.tls.is_some()).parse()?;
    let is_encrypted = url.scheme_str() == Some("https");
    let mut endpoint = Endpoint::from(url)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(timeout)
        .keep_alive_while_idle(false);
    if is_encrypted {
        endpoint =
            endpoint.tls_config(options.tls.as_ref().map(tls::read).transpose()?.unwrap_or_default())?;
    }
    let connect = move |url: Uri| async move {
        net::connect(&net::address_of_url(&url), timeout)
            .await
            .map(|connection| TokioIo::new(connection.socket))
    };
    Ok(Channel::Tonic(endpoint.connect_with_connector_lazy(tower::service_fn(connect))))
}

/// A client that sends `token` with its calls. The crate's own login would belong to one connection.
pub(super) async fn client(mut channel: Channel, token: Option<HeaderValue>) -> Result<Client, CallError> {
    if let Some(mut token) = token {
        token.set_sensitive(true);
        let add_token = move |mut request: Request<tonic::body::Body>| {
            request.headers_mut().insert("token", token.clone());
            request
        };
        channel = Channel::Custom(BoxCloneSyncService::new(channel.map_request(add_token)));
    }

    let options = ConnectOptions::new().with_require_leader(true);
    Client::from_channel(channel, Some(options)).await.map_err(|error| CallError::of(error, true))
}

/// Reads an unused key.
pub(super) async fn read(channel: Channel, token: Option<HeaderValue>) -> Result<(), CallError> {
    let response = client(channel, token).await?.get(UNUSED_KEY, None).await;
    response.map(drop).map_err(|error| CallError::of(error, true))
}

/// Waits until the member serves a read, or refuses it to this user.
pub(super) async fn responds(channel: Channel, token: Option<HeaderValue>) -> Result<(), CallError> {
    match read(channel, token).await {
        // The embedded etcd calls a missing token invalid.
        Err(error @ CallError::Transient { .. }) if !error.needs_login() => Err(error),
        _ => Ok(()),
    }
}

/// The endpoint with its scheme.
pub(super) fn url(endpoint: &str, has_tls: bool) -> String {
    if endpoint.starts_with("http://") || endpoint.starts_with("https://") {
        endpoint.to_owned()
    } else {
        format!("{}://{endpoint}", if has_tls { "https" } else { "http" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_without_a_scheme_is_encrypted_if_tls_is_set() {
        assert_eq!(url("a:1", false), "http://a:1");
        assert_eq!(url("a:1", true), "https://a:1");
        assert_eq!(url("https://a:1", false), "https://a:1");
    }

    #[test]
    fn each_form_of_an_endpoint_has_an_address() {
        for (endpoint, expected) in [("a:1", "a:1"), ("http://[::1]:1/", "[::1]:1"), ("https://a", "a:443")] {
            assert_eq!(address(endpoint).unwrap(), expected);
        }
    }
}
