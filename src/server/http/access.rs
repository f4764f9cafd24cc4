//! Access to the admin port: the plain results of probes and the web UI's files are public; the rest can need
//! a token (rule X16).

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use ketcd_base::net::loopback;
use ketcd_base::types::task;
use ketcd_security::Secret;
use ketcd_security::stream::{self, Stream};
use ketcd_security::tls::Tls;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The most open connections.
const CONNECTIONS_MAX: usize = 256;
/// Probes must not wait for clients that send nothing.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(2);
const AFTER_ERROR: Duration = Duration::from_millis(100);
const PROBES: [&str; 4] = ["/livez", "/healthz", "/readyz", "/startupz"];
/// The folder of the web UI's scripts and styles.
const WEB_UI_FILES: &str = "/page/";
/// The folder of the web UI's routes, which decide for themselves with an [`Admission`]: a login replaces the
/// token there.
const WEB_UI_ROUTES: &str = "/api/";

/// What the port knows of the client of a request to the web UI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The port needs no token.
    Open,
    Token,
    /// With the text for the client.
    Refused(&'static str),
}

/// Who may read what.
#[derive(Debug, Clone, Default)]
pub struct AdminAccess {
    /// Whether a token is needed for everything except `/metrics`, the plain results of probes and the files
    /// of the web UI.
    pub is_restricted: bool,
    /// Whether `/metrics` needs a token.
    pub restricts_metrics: bool,
    pub token: Option<Secret>,
    /// Opens `/metrics` alone.
    pub metrics_token: Option<Secret>,
    pub tls: Option<Arc<Tls<ServerConfig>>>,
    /// Host names of this broker, as clients know them.
    pub hosts: Vec<String>,
    /// Other names of the admin port. Unlike `hosts`, they may be in public domains, so only the whole name
    /// counts.
    pub aliases: Vec<String>,
}

impl AdminAccess {
    /// What a client without the token is told.
    const fn refusal(&self) -> &'static str {
        match self.token {
            Some(_) => "this needs the header Authorization: Bearer TOKEN, with the broker's admin.token",
            None => "the cluster has logins or ACLs: log in to the web UI, or set admin.token and send it",
        }
    }

    /// Whether the request is for this broker. A web page could make a browser send requests for another name
    /// that resolves to this address (DNS rebinding).
    fn is_for_this_host(&self, headers: &HeaderMap) -> bool {
        let Some(host) = headers.get(header::HOST).and_then(|value| value.to_str().ok()) else { return true };
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.split(']').next().unwrap_or_default(),
            None => host.split(':').next().unwrap_or_default(),
        };
        host.parse::<IpAddr>().is_ok()
            || host.eq_ignore_ascii_case("localhost")
            || self.hosts.iter().any(|own| is_name_of(host, own))
            || self.aliases.iter().any(|alias| host.eq_ignore_ascii_case(alias))
    }
}

fn has_token(expected: Option<&Secret>, headers: &HeaderMap) -> bool {
    let value = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let token = value.and_then(|value| value.strip_prefix("Bearer "));
    expected.zip(token).is_some_and(|(expected, token)| expected.equals(&token.trim().into()))
}

/// Whether `host` is another name of `own`: `broker-0.brokers` and `broker-0.brokers.kafka.svc.cluster.local`
/// of `broker-0.brokers.kafka.svc`. An attacker cannot register a domain with such a name.
fn is_name_of(host: &str, own: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let own = own.to_ascii_lowercase();
    let host = host.strip_suffix(".cluster.local").unwrap_or(&host);
    own.strip_prefix(host).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Whether a request has `admin.metrics.token`. Unlike the admin token, that shows the names of users.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HasMetricsToken(pub bool);

/// Refuses what a client may not read.
pub(crate) async fn check(
    State(access): State<Arc<AdminAccess>>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_probe = PROBES.contains(&request.uri().path());
    let is_metrics = request.uri().path() == "/metrics";
    let has_metrics_token = is_metrics && has_token(access.metrics_token.as_ref(), request.headers());
    let has_token = has_metrics_token || has_token(access.token.as_ref(), request.headers());
    if !is_probe && !has_token && !access.is_for_this_host(request.headers()) {
        let text = "the Host header names another machine: use this broker's address or advertised name, or \
            set admin.hosts";
        return (StatusCode::MISDIRECTED_REQUEST, text).into_response();
    }
    let is_restricted = if is_metrics { access.restricts_metrics } else { access.is_restricted };
    let admission = match (is_restricted, has_token) {
        (false, _) => Admission::Open,
        (true, true) => Admission::Token,
        (true, false) if is_metrics => Admission::Refused(
            "this needs the header Authorization: Bearer TOKEN, with the broker's admin.metrics.token or \
             admin.token",
        ),
        (true, false) => Admission::Refused(access.refusal()),
    };
    request.extensions_mut().insert(admission);
    request.extensions_mut().insert(HasMetricsToken(has_metrics_token));
    // The files of the web UI are public, because it is the web UI that asks for the token.
    let path = request.uri().path();
    let is_web_ui = path == "/" || path.starts_with(WEB_UI_FILES) || path.starts_with(WEB_UI_ROUTES);
    if is_web_ui {
        return next.run(request).await;
    }

    let Admission::Refused(text) = admission else { return next.run(request).await };
    if is_probe {
        let response = next.run(request).await;
        let word = if response.status().is_success() { "ok" } else { "failed" };
        return (response.status(), word).into_response();
    }
    (StatusCode::UNAUTHORIZED, text).into_response()
}

/// The listening sockets of the admin port.
pub(crate) struct Sockets {
    pub listener: TcpListener,
    /// A port on `127.0.0.1` is also open on `::1`, if the machine allows that.
    pub on_ipv6: Option<TcpListener>,
}

impl Sockets {
    async fn accept(&self) -> std::io::Result<(TcpStream, SocketAddr)> {
        let Some(on_ipv6) = &self.on_ipv6 else { return self.listener.accept().await };
        tokio::select! {
            accepted = self.listener.accept() => accepted,
            accepted = on_ipv6.accept() => {
                accepted.map(|(socket, client)| (socket, loopback::as_ipv4(client)))
            }
        }
    }
}

/// Serves connections until `stop`, and then lets them finish their response. TLS handshakes do not hold up
/// others. Above [`CONNECTIONS_MAX`] the oldest connection is closed: probes must get their response, and
/// logs need the other file descriptors.
pub(crate) async fn serve(
    sockets: Sockets,
    tls: Option<Arc<Tls<ServerConfig>>>,
    router: Router,
    stop: CancellationToken,
) {
    let connections = TaskTracker::new();
    let mut newest: VecDeque<DropGuard> = VecDeque::new();
    while let Some(accepted) = stop.run_until_cancelled(sockets.accept()).await {
        let Ok((socket, client)) = accepted else {
            // Most likely there are too many open files.
            tokio::time::sleep(AFTER_ERROR).await;
            continue;
        };
        let end = CancellationToken::new();
        newest.push_back(end.clone().drop_guard());
        if newest.len() > CONNECTIONS_MAX {
            newest.pop_front();
        }
        let connection = serve_one(socket, client, tls.clone(), router.clone(), stop.clone());
        task::spawn_tracked(&connections, async move {
            end.run_until_cancelled(connection).await;
        });
    }
    connections.close();
    connections.wait().await;
}

async fn serve_one(
    socket: TcpStream,
    client: SocketAddr,
    tls: Option<Arc<Tls<ServerConfig>>>,
    router: Router,
    stop: CancellationToken,
) {
    let Some(stream) = secure(socket, tls).await else { return };
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request| {
        request.extensions_mut().insert(ConnectInfo(client));
        router.call(request)
    });
    let mut connection = pin!(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    // An error only concerns the client's connection.
    if stop.run_until_cancelled(connection.as_mut()).await.is_none() {
        connection.as_mut().graceful_shutdown();
        let _ = connection.await;
    }
}

async fn secure(socket: TcpStream, tls: Option<Arc<Tls<ServerConfig>>>) -> Option<Stream> {
    let Some(tls) = tls else { return Some(stream::Plain(socket)) };
    let handshake = TlsAcceptor::from(tls.config()).accept(socket);
    let stream = tokio::time::timeout(HANDSHAKE_WITHIN, handshake).await.ok()?.ok()?;
    Some(stream::Tls(Box::new(stream.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_header_must_name_this_broker() {
        let access = AdminAccess {
            hosts: vec!["kafka-0.kafka".to_owned()],
            aliases: vec!["kafka.shop.example".to_owned()],
            ..AdminAccess::default()
        };
        let is_for_this = |host: &str| {
            let headers = HeaderMap::from_iter([(header::HOST, host.parse().unwrap())]);
            access.is_for_this_host(&headers)
        };
        for own in [
            "10.1.2.3:9192",
            "[::1]:9192",
            "localhost",
            "Kafka-0.kafka:9192",
            "kafka-0",
            "kafka-0.kafka.cluster.local",
            "Kafka.shop.example",
        ] {
            assert!(is_for_this(own), "{own}");
        }
        assert!(!is_for_this("evil.example") && !is_for_this("kafka-0.kafka.evil.example:9192"));
        assert!(!is_for_this("kafka.shop"), "a part of an alias is another public domain");
    }
}
