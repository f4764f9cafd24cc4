//! The addresses that clients use to reach this broker: how they are registered, and how they change while
//! the broker runs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ketcd_base::net::{self, ConnectError};
use ketcd_base::types::{Failing, task};
use ketcd_base::{info, warn};
use ketcd_broker::context::BrokerContext;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_config::{AdvertisedListener, BrokerConfig};
use ketcd_metadata::image::Endpoint;
use ketcd_server::BoundListener;
use tokio_util::sync::CancellationToken;

/// Interval between two reads of the files in `advertised.listeners`. Kubernetes itself takes up to a minute
/// to update a mounted file.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Refused connections in a row after which an address is reported: a Service takes a moment to find a new
/// pod.
const REFUSALS_REPORTED: u64 = 4;

/// The endpoints for clients: the configured names, with the port that the system chose if none was set. A
/// listener that is not open has no endpoint.
pub fn endpoints(
    config: &BrokerConfig,
    advertised: &[AdvertisedListener],
    listeners: &[BoundListener],
) -> Vec<Endpoint> {
    let endpoint = |advertised: &AdvertisedListener| {
        let bound = listeners.iter().find(|bound| *bound.name == *advertised.name)?;
        let listener = config.listeners.iter().find(|listener| listener.name == advertised.name)?;
        Some(Endpoint {
            listener: advertised.name.clone(),
            host: advertised.host.clone(),
            port: if advertised.port == 0 { bound.address.port() } else { advertised.port },
            security_protocol: listener.security.protocol().name().to_owned(),
        })
    };
    advertised.iter().filter_map(endpoint).collect()
}

/// Polls the files in `advertised.listeners` and updates the registration when they change, until `stop`.
pub async fn follow_files(cx: Arc<BrokerContext>, listeners: Vec<BoundListener>, stop: CancellationToken) {
    if !cx.config.advertises_from_files() {
        return;
    }
    let mut registered = endpoints(cx.broker_config(), &cx.broker_config().advertised_listeners, &listeners);
    let mut failing = Failing::default();
    while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let Err(error) = update(&cx, &listeners, &mut registered).await else {
            failing.end();
            continue;
        };

        let error = format!("{error:#}");
        if failing.note(error.clone(), cx.clock.moment()) {
            warn!(target: "ketcd::node::last_error", %error, "advertised.listeners are unchanged");
        }
    }
}

async fn update(
    cx: &BrokerContext,
    listeners: &[BoundListener],
    registered: &mut Vec<Endpoint>,
) -> anyhow::Result<()> {
    let config = Arc::clone(&cx.config);
    let now = task::spawn_blocking(move || config.advertised_now()).await??;
    let now = endpoints(cx.broker_config(), &now, listeners);
    if now == *registered {
        return Ok(());
    }
    let metadata = &cx.metadata;
    metadata.set_endpoints(now.clone()).await.context("the new addresses could not be written to etcd")?;
    let text = now.iter().map(|one| format!("{}://{}:{}", one.listener, one.host, one.port));
    info!(advertised.listeners = text.collect::<Vec<_>>().join(","), "advertised.listeners changed");
    *registered = now;
    metadata.note_seen().await.context("the new addresses are not stored beyond the registration yet")?;
    Ok(())
}

/// Connects to the addresses of `advertised.listeners.checked` until all have accepted, and again when they
/// change, until `stop`. Only a refusal is reported: a firewall may keep the broker from an address that
/// clients reach.
pub async fn check(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let mut accepted = Vec::new();
    let mut refusals = 0;
    while !cx.broker_config().checked_listeners.is_empty() {
        let endpoints = checked_endpoints(&cx);
        if endpoints != accepted {
            let Some(failed) = stop.run_until_cancelled(first_failure(&endpoints)).await else { return };
            let refused = failed.as_ref().filter(|(_, error)| matches!(error, ConnectError::Refused(_)));
            refusals = if refused.is_some() { refusals + 1 } else { 0 };
            let reported = if refusals >= REFUSALS_REPORTED { refused } else { None };
            cx.health.set(ProblemKind::AddressRefused, reported.map(|(endpoint, _)| refusal(endpoint)));
            accepted = if failed.is_none() { endpoints.clone() } else { Vec::new() };
        }
        if stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return;
        }
    }
}

/// The endpoints to check, as they are registered now.
fn checked_endpoints(cx: &BrokerContext) -> Vec<Endpoint> {
    let image = cx.image();
    let checked = &cx.broker_config().checked_listeners;
    let endpoints = image.brokers.get(&cx.id()).into_iter().flat_map(|live| &live.endpoints);
    let is_checked = |listener: &str| checked.iter().any(|name| name.eq_ignore_ascii_case(listener));
    endpoints.filter(|endpoint| is_checked(&endpoint.listener)).cloned().collect()
}

async fn first_failure(endpoints: &[Endpoint]) -> Option<(&Endpoint, ConnectError)> {
    for endpoint in endpoints {
        if let Err(error) = net::probe(&format!("{}:{}", endpoint.host, endpoint.port), POLL_INTERVAL).await {
            return Some((endpoint, error));
        }
    }
    None
}

fn refusal(Endpoint { listener, host, port, .. }: &Endpoint) -> Problem {
    Message {
        fact: &format!("it advertises {listener}://{host}:{port}, where connections are refused"),
        consequence: "clients of that listener do not reach it",
        repair: "correct advertised.listeners. On Kubernetes, add the Service with this node port",
    }
    .of(ProblemKind::AddressRefused, 1)
}
