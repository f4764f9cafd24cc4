//! The admin port: the web UI, health, metrics and version over HTTP. It is bound to loopback by default
//! (rule X16).

pub mod access;

use std::borrow::Cow;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use axum::{Router, middleware};
use futures_util::future::BoxFuture;
use ketcd_base::net::loopback;
use ketcd_base::telemetry::exposition::Format;
use ketcd_base::telemetry::metrics::{self, KafkaNames};
use ketcd_base::types::task;
use ketcd_base::types::text::printable;
use ketcd_protocol::apis;
use ketcd_protocol::error::ErrorCode;
use ketcd_security::tls::Tls;
use rustls::ServerConfig;
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use self::access::{AdminAccess, HasMetricsToken, Sockets};
use super::listener::{self, ServerError};

/// The probes of Kubernetes and similar systems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// `/livez`, `/healthz`: whether the process works. Never depends on etcd.
    Live,
    /// `/readyz`: whether clients may connect.
    Ready,
    /// `/startupz`: whether the start is complete.
    Startup,
}

/// The result of one health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// Its name, e.g. `listeners`.
    pub name: Cow<'static, str>,
    pub state: CheckState,
    /// Details; shown with `?verbose`, and always if the check failed.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckState {
    /// Passed.
    Ok,
    /// Passed, with a problem that an operator should know.
    Warning,
    /// The probe fails.
    Failed,
}

impl Check {
    /// A check that passed or failed.
    pub fn new(name: impl Into<Cow<'static, str>>, ok: bool, detail: impl Into<String>) -> Self {
        let state = if ok { CheckState::Ok } else { CheckState::Failed };
        Self { name: name.into(), state, detail: detail.into() }
    }

    /// A passed check with a problem that an operator should know.
    pub fn warning(name: impl Into<Cow<'static, str>>, detail: impl Into<String>) -> Self {
        Self { name: name.into(), state: CheckState::Warning, detail: detail.into() }
    }
}

/// The response of `/version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VersionInfo {
    /// Version of ketcd.
    pub version: String,
    /// `node.id`, once known.
    pub node_id: Option<i32>,
    /// Cluster id, once known.
    pub cluster_id: Option<String>,
}

/// The data of the admin port, provided by the broker.
pub trait AdminSource: Send + Sync + 'static {
    /// Runs the checks of `probe`. It passes if no check failed.
    fn checks(&self, probe: Probe) -> BoxFuture<'_, Vec<Check>>;

    /// Updates metrics that have to be collected from other systems. The scrape waits for it.
    fn before_metrics(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Whether clients log in. The metrics then name users only to a reader with a token.
    fn has_logins(&self) -> bool {
        true
    }

    /// The version of this broker.
    fn version(&self) -> VersionInfo;
}

/// Checks that take longer count as failed.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(5);

/// Size of the accept queue.
const BACKLOG: i32 = 128;

/// The admin port, served on the runtime that started it.
#[derive(Debug)]
pub struct AdminServer {
    address: SocketAddr,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl AdminServer {
    /// Listens on `address` and serves data from `source`, and with the routes of `web_ui`. Must be called on
    /// a runtime.
    pub fn start(
        address: SocketAddr,
        source: Arc<dyn AdminSource>,
        web_ui: Router,
        access: AdminAccess,
    ) -> Result<Self, ServerError> {
        let tls = access.tls.clone();
        Self::serve("admin.listen", address, tls, router(source, web_ui, access))
    }

    /// Listens on `address` and serves only `routes`, to everyone, for a process that is no broker. Errors
    /// name the `option` from which the address comes.
    pub fn start_open(option: &str, address: SocketAddr, routes: Router) -> Result<Self, ServerError> {
        Self::serve(option, address, None, routes)
    }

    fn serve(
        name: &str,
        address: SocketAddr,
        tls: Option<Arc<Tls<ServerConfig>>>,
        routes: Router,
    ) -> Result<Self, ServerError> {
        let refused = |(address, error)| listener::refused(&name.into(), address, error);
        let listener = listener::open(address, BACKLOG).map_err(refused)?;
        let address = listener.local_addr().map_err(|error| refused((address, error)))?;
        let listener = TcpListener::from_std(listener).map_err(|error| refused((address, error)))?;
        let on_ipv6 = loopback::listen_on_ipv6_too(address, BACKLOG).map(TcpListener::from_std);
        let sockets = Sockets { listener, on_ipv6: on_ipv6.and_then(Result::ok) };

        let stop = CancellationToken::new();
        let task = task::spawn(access::serve(sockets, tls, routes, stop.clone()));
        Ok(Self { address, stop, task })
    }

    /// The address it listens on.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops listening. Open connections have `grace` to end.
    pub async fn stop(mut self, grace: Duration) {
        self.stop.cancel();
        if tokio::time::timeout(grace, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn router(source: Arc<dyn AdminSource>, web_ui: Router, access: AdminAccess) -> Router {
    let probe = |kind| {
        get(move |State(source): Source, RawQuery(query): RawQuery| async move {
            probe(source, kind, query.as_deref()).await
        })
    };
    Router::new()
        .route("/livez", probe(Probe::Live))
        .route("/healthz", probe(Probe::Live))
        .route("/readyz", probe(Probe::Ready))
        .route("/startupz", probe(Probe::Startup))
        .route("/metrics", get(metrics_text))
        .route("/version", get(|State(source): Source| async move { Json(source.version()) }))
        .with_state(source)
        .merge(web_ui)
        .layer(middleware::from_fn_with_state(Arc::new(access), access::check))
}

type Source = State<Arc<dyn AdminSource>>;

/// Responds in the format of Kubernetes components: `ok`, or one line per check.
async fn probe(source: Arc<dyn AdminSource>, probe: Probe, query: Option<&str>) -> Response {
    let checks = tokio::time::timeout(CHECKS_TIMEOUT, source.checks(probe)).await.unwrap_or_else(|_| {
        vec![Check::new("checks", false, format!("no result within {} s", CHECKS_TIMEOUT.as_secs()))]
    });
    let well = checks.iter().all(|check| check.state != CheckState::Failed);
    let verbose =
        query.is_some_and(|query| query.split('&').any(|part| part.split('=').next() == Some("verbose")));
    let status = if well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    if well && !verbose {
        return (status, "ok").into_response();
    }
    (status, lines(&checks, well)).into_response()
}

fn lines(checks: &[Check], well: bool) -> String {
    let mut text = String::new();
    for check in checks {
        let (mark, word) = match check.state {
            CheckState::Ok => ('+', "ok"),
            CheckState::Warning => ('!', "warning"),
            CheckState::Failed => ('-', "failed"),
        };
        let detail =
            if check.detail.is_empty() { String::new() } else { format!(": {}", printable(&check.detail)) };
        let _ = writeln!(text, "[{mark}]{} {word}{detail}", check.name);
    }
    text.push_str(if well { "check passed\n" } else { "check failed\n" });
    text
}

async fn metrics_text(
    State(source): Source,
    Extension(HasMetricsToken(has_metrics_token)): Extension<HasMetricsToken>,
    headers: HeaderMap,
) -> Response {
    // A scrape may take a core for a while, so they take turns.
    static SCRAPES: Semaphore = Semaphore::const_new(2);
    let turn = SCRAPES.acquire().await;

    source.before_metrics().await;
    let accepts = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let format = if accepts.contains("application/openmetrics-text") {
        Format::OpenMetrics
    } else {
        Format::Prometheus
    };

    let shows_users = has_metrics_token || !source.has_logins();
    let names = KafkaNames {
        api: apis::name,
        error: |code| ErrorCode::from_code(code).map_or("UNKNOWN", ErrorCode::name),
    };

    // The coordinators complete their writes on this thread, so commits would wait for the rendering.
    let rendered = task::spawn_blocking(move || {
        let _turn = turn;
        metrics::render(format, names, shows_users)
    });
    match rendered.await {
        Ok(Ok(text)) => ([(header::CONTENT_TYPE, format.content_type())], text).into_response(),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "a metric cannot be written").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_probe_lists_every_check_with_its_reason() {
        let checks = [
            Check::new("listeners", true, ""),
            Check::warning("disk", "nearly full"),
            Check::new("lease", false, "ended 3 s ago"),
        ];
        let expected =
            "[+]listeners ok\n[!]disk warning: nearly full\n[-]lease failed: ended 3 s ago\ncheck failed\n";
        assert_eq!(lines(&checks, false), expected);
    }
}
