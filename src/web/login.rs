//! The route at which a user logs in and out.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, DefaultBodyLimit, Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use ketcd_base::types::random;
use ketcd_base::{info, warn};
use ketcd_broker::admin::topics::is_internal;
use ketcd_broker::auth::users;
use ketcd_handlers::sasl_authenticate::has_password;
use ketcd_operations::prelude::*;
use ketcd_security::sasl::Mechanism;
use serde::Deserialize;
use serde_json::json;

use super::permitted::Action;
use super::sessions::{Attempt, Session};
use super::visitor::{RecordAccess, Visitor, why_no_login};
use super::{HttpFailure, WebState};

const LOGIN_BYTES_MAX: usize = 4 << 10;

pub fn routes() -> Router<Arc<WebState>> {
    let session = get(describe).post(log_in).delete(log_out);
    Router::new().route("/session", session).layer(DefaultBodyLimit::max(LOGIN_BYTES_MAX))
}

/// What the page offers to a visitor.
#[derive(Serialize)]
struct Access {
    #[serde(flatten)]
    records: RecordAccess,
    logged_in_as: Option<String>,
    /// Whether a login would show or allow more.
    offers_login: bool,
    /// The actions that the visitor may take for the [`Subject`].
    actions: Vec<Action>,
    /// Whether the visitor may see the brokers and the health.
    overview: bool,
    /// Whether ACLs may hide topics and groups from the visitor.
    has_acls: bool,
}

/// The topic or the group that the page shows.
#[derive(Default, Deserialize)]
struct Subject {
    topic: Option<String>,
    group: Option<String>,
}

async fn describe(visitor: Visitor, Query(Subject { topic, group }): Query<Subject>) -> Json<Access> {
    let keys = visitor.broker.broker_config();
    let gives_more = visitor.is_known("").is_err() || keys.admin_actions_enable && visitor.may_act().is_err();
    let (candidates, name) = match (topic, group) {
        (Some(topic), _) if is_internal(&topic) => (&[Action::AlterTopic][..], topic),
        (Some(topic), _) => (&Action::OF_TOPIC[..], topic),
        (_, Some(group)) => (&Action::OF_GROUP[..], group),
        _ => (&[Action::Create][..], String::new()),
    };
    Json(Access {
        records: visitor.record_access(),
        offers_login: gives_more && why_no_login(keys, visitor.address).is_none(),
        actions: candidates.iter().copied().filter(|it| it.check(&visitor, &name).is_ok()).collect(),
        overview: visitor.may_see_brokers().is_ok(),
        has_acls: visitor.permissions().is_some(),
        logged_in_as: visitor.user,
    })
}

#[derive(Deserialize)]
struct Form {
    user: String,
    password: String,
}

async fn log_in(
    State(web): State<Arc<WebState>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    Json(Form { user, password }): Json<Form>,
) -> Result<Json<serde_json::Value>, HttpFailure> {
    let broker = web.broker()?;
    let address = client.ip().to_canonical();
    let keys = broker.broker_config();
    if let Some(reason) = why_no_login(keys, address) {
        return Err(HttpFailure::new(StatusCode::FORBIDDEN, reason));
    }
    let attempt = Attempt { address, user: user.clone(), at: broker.cx.clock.moment() };
    if !web.sessions.lock().admits(&attempt) {
        return Err(HttpFailure::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too many failed logins: try again in a minute",
        ));
    }
    // ORDER: a password that changes during the check must end the session.
    let credential = users::plain_verifier(&broker.image(), &user);
    let mut listeners = keys.listeners.iter().filter_map(|listener| listener.security.sasl.as_ref());
    let sasl = listeners
        .find(|sasl| sasl.mechanisms.contains(&Mechanism::Plain) && sasl.plain_users.contains_key(&user));
    if !has_password(broker, sasl, &user, password.into()).await {
        // The user name is not logged, because people sometimes type their password into that field.
        warn!(client = %address, "a login to the web UI has failed: wrong user or password");
        return Err(HttpFailure::new(StatusCode::FORBIDDEN, "wrong user or password"));
    }
    info!(client = %address, user, "logged in to the web UI");
    let id = format!("{}{}", random::uuid().simple(), random::uuid().simple());
    web.sessions.lock().begin(&attempt, Session { id: id.as_str().into(), user, credential });
    Ok(Json(json!({ "session": id })))
}

async fn log_out(mut visitor: Visitor) -> Json<Access> {
    visitor.web.sessions.lock().end(&visitor.session);
    visitor.user = None;
    describe(visitor, Query::default()).await
}
