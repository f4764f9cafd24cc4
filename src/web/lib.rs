//! The web UI, which a broker serves on its admin port.
//!
//! [`router`] returns the routes of the UI. They get their answers from [`ketcd_operations`], as the commands
//! do, so they return the same JSON that the commands print. An error becomes an [`HttpFailure`], with an
//! HTTP status for each kind of error.
//!
//! | module | subject |
//! |---|---|
//! | [`api`], [`records`], [`starts`] | the routes that read; searching records, and where that begins |
//! | [`actions`], [`destructive`] | the routes that change something; the routes that can delete data |
//! | [`login`], [`sessions`] | logging in and out, and the sessions of users |
//! | [`visitor`], [`permitted`] | what the sender of a request may see, and which actions it may take |
//! | [`clusters`] | the threads and connections that serve the requests |
//! | [`static_files`] | the files for the browser, which are compiled into the program |
//!
//! Begin reading at [`api`], and then read [`visitor`]. The browser's code is in `files/`, and begins at
//! `main.js`.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

mod actions;
mod api;
mod clusters;
mod destructive;
mod login;
mod permitted;
mod records;
mod sessions;
mod starts;
mod static_files;
mod visitor;

use std::sync::{Arc, OnceLock};

use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use clusters::Clusters;
use ketcd_broker::Broker;
use ketcd_config::BrokerConfig;
use ketcd_operations::prelude::*;
use ketcd_schemas::{Decoder, RegistrySettings};
use parking_lot::Mutex;
use sessions::Sessions;

/// Sent with every response, so that a browser runs only the web UI's scripts, turns no text into markup, and
/// gives nothing to other sites.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
];

/// The state of the web UI in one broker.
pub struct WebState {
    /// Empty while the broker starts.
    broker: Arc<OnceLock<Arc<Broker>>>,
    clusters: Arc<Clusters>,
    sessions: Mutex<Sessions>,
    /// Made for the first records, with `schema.registry.url`.
    decoder: OnceLock<Option<Result<Arc<Decoder>, String>>>,
}

/// The routes of the web UI. They respond with 503 until `broker` is set.
pub fn router(broker: Arc<OnceLock<Arc<Broker>>>) -> Router {
    let state = Arc::new(WebState {
        broker,
        clusters: Arc::default(),
        sessions: Mutex::default(),
        decoder: OnceLock::new(),
    });
    let api = api::routes()
        .merge(actions::routes())
        .merge(destructive::routes())
        .merge(login::routes())
        .layer(middleware::from_fn(same_origin_only));
    let all = Router::new().nest("/api", api).merge(static_files::routes());
    all.with_state(state).layer(middleware::map_response(with_headers))
}

impl WebState {
    fn broker(&self) -> Result<&Arc<Broker>, HttpFailure> {
        self.broker
            .get()
            .ok_or_else(|| HttpFailure::new(StatusCode::SERVICE_UNAVAILABLE, "the broker is starting"))
    }

    /// Settings that are wrong do not stop the broker: they only concern the view of records, which says so.
    fn decoder(&self, keys: &BrokerConfig) -> Outcome<Option<Arc<Decoder>>> {
        let decoder = self.decoder.get_or_init(|| {
            let login = keys.schema_registry_login.clone();
            let ca_file = keys.schema_registry_ca.clone();
            let settings = RegistrySettings { url: keys.schema_registry_url.clone()?, login, ca_file };
            Some(Decoder::new(&settings).map(Arc::new))
        });
        let wrong = |why| {
            Error::new(ErrorKind::Temporary, format!("records are not decoded: schema.registry.*: {why}"))
        };
        decoder.clone().transpose().map_err(wrong)
    }
}

/// Another site cannot read the responses, but could make a browser send requests. In a browser without this
/// header it cannot send the JSON that each action needs, because no response allows that (CORS).
async fn same_origin_only(request: Request, next: Next) -> Response {
    match request.headers().get("sec-fetch-site").map(HeaderValue::as_bytes) {
        None | Some(b"same-origin" | b"none") => next.run(request).await,
        Some(_) => {
            HttpFailure::new(StatusCode::FORBIDDEN, "the request comes from another site").into_response()
        }
    }
}

async fn with_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The response of a route that has failed.
#[derive(Debug, Serialize)]
pub struct HttpFailure {
    #[serde(skip)]
    status: StatusCode,
    error: String,
    help: Vec<String>,
    /// Whether an action may have happened although it has failed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_in_doubt: bool,
}

impl HttpFailure {
    fn new(status: StatusCode, error: impl Into<String>) -> Self {
        Self { status, error: error.into(), help: Vec::new(), is_in_doubt: false }
    }
}

impl From<Error> for HttpFailure {
    fn from(error: Error) -> Self {
        let denials = [
            ErrorCode::TopicAuthorizationFailed,
            ErrorCode::GroupAuthorizationFailed,
            ErrorCode::ClusterAuthorizationFailed,
        ];
        let status = match error.kind {
            _ if denials.into_iter().any(|code| error.is(code)) => StatusCode::FORBIDDEN,
            ErrorKind::InvalidInput => StatusCode::BAD_REQUEST,
            ErrorKind::Unreachable | ErrorKind::Temporary => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            ErrorKind::Failed | ErrorKind::InvalidConfig | ErrorKind::Differs | ErrorKind::OutputClosed => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
        };
        let is_in_doubt = error.may_have_had_effect();
        // The web UI has neither the options nor the connections of the command line.
        let applies = |remedy: &String| {
            error.kind != ErrorKind::Unreachable && !remedy.split(' ').any(|word| word.starts_with('-'))
        };
        let help = error.remedies.into_iter().filter(applies).collect();
        Self { status, error: error.cause, help, is_in_doubt }
    }
}

impl IntoResponse for HttpFailure {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}
