//! Decides who may see records in the web UI.
//!
//! The browser sends its session in a header, not as a cookie: a cookie would also go to the other ports of the host.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, DefaultBodyLimit, FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use tracing::{info, warn};

use super::sessions::{Attempt, Session};
use super::{Failure, WebState};
use crate::broker::auth::users;
use crate::cli::prelude::*;
use crate::config::BrokerConfig;
use crate::handlers::sasl_authenticate::has_password;
use crate::security::authorizer::Operation;
use crate::security::sasl::Mechanism;
use crate::security::sasl::login::Login;
use crate::security::{Principal, Secret};
use crate::types::random;

const SESSION_HEADER: &str = "ketcd-session";
const LOGIN_BYTES_MAX: usize = 4 << 10;

pub fn routes() -> Router<Arc<WebState>> {
    let session = get(describe).post(log_in).delete(log_out);
    Router::new().route("/session", session).layer(DefaultBodyLimit::max(LOGIN_BYTES_MAX))
}

/// What a visitor needs to see records.
#[derive(Debug, Serialize)]
#[serde(tag = "records", rename_all = "snake_case")]
enum RecordAccess {
    Open,
    /// A login; with the user, once it is done.
    Login {
        user: Option<String>,
    },
    Unavailable {
        reason: &'static str,
    },
}

/// Who has sent a request.
pub struct Visitor {
    address: IpAddr,
    session: Secret,
}

impl<S: Sync> FromRequestParts<S> for Visitor {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        let client = parts.extensions.get::<ConnectInfo<SocketAddr>>();
        let session = parts.headers.get(SESSION_HEADER).and_then(|value| value.to_str().ok());
        Ok(Self {
            address: client.ok_or(StatusCode::INTERNAL_SERVER_ERROR)?.ip().to_canonical(),
            session: session.unwrap_or_default().into(),
        })
    }
}

impl Visitor {
    /// Fails unless the visitor may read the records of `topic`. The current ACLs apply.
    pub fn may_read(&self, web: &WebState, topic: &str) -> Result<(), Failure> {
        let refusal = match self.access(web)? {
            RecordAccess::Open => return Ok(()),
            RecordAccess::Unavailable { reason } => reason.to_owned(),
            RecordAccess::Login { user: None } => "log in to see records".to_owned(),
            RecordAccess::Login { user: Some(user) } => {
                let permissions =
                    web.broker()?.auth.permissions(&Login::of(Principal::user(&user)), self.address);
                if permissions.is_none_or(|permissions| permissions.topic(Operation::Read, topic)) {
                    return Ok(());
                }
                format!("the ACLs do not allow user {user:?} to read topic {topic:?}")
            }
        };
        Err(Failure::new(StatusCode::FORBIDDEN, refusal))
    }

    fn access(&self, web: &WebState) -> Result<RecordAccess, Failure> {
        let broker = web.broker()?;
        let keys = broker.broker_config();
        if keys.admin_records_open && !keys.is_secured() {
            return Ok(RecordAccess::Open);
        }
        if let Some(reason) = why_no_login(keys, self.address) {
            return Ok(RecordAccess::Unavailable { reason });
        }
        let sessions = web.sessions.lock();
        // A session ends when its user is deleted or gets another password.
        let session = sessions
            .get(&self.session, broker.cx.clock.elapsed())
            .filter(|session| session.credential == users::plain_verifier(&broker.image(), &session.user));
        Ok(RecordAccess::Login { user: session.map(|session| session.user.clone()) })
    }
}

fn why_no_login(keys: &BrokerConfig, from: IpAddr) -> Option<&'static str> {
    let sasl = keys.listeners.iter().filter_map(|listener| listener.security.sasl.as_ref());
    let has_passwords = sasl.flat_map(|sasl| &sasl.mechanisms).any(|it| *it != Mechanism::OauthBearer);
    if keys.authenticates() && !has_passwords {
        Some(
            "records are not shown here: clients of this cluster authenticate with certificates or OAuth, and the web UI needs a password",
        )
    } else if !keys.admin_tls && !from.is_loopback() {
        Some(
            "records are not shown over this connection: a login needs admin.tls=true, or a tunnel to the broker's loopback address",
        )
    } else {
        None
    }
}

async fn describe(State(web): State<Arc<WebState>>, visitor: Visitor) -> Result<Json<RecordAccess>, Failure> {
    visitor.access(&web).map(Json)
}

#[derive(Deserialize)]
struct Form {
    user: String,
    password: String,
}

async fn log_in(
    State(web): State<Arc<WebState>>,
    visitor: Visitor,
    Json(Form { user, password }): Json<Form>,
) -> Result<Json<serde_json::Value>, Failure> {
    let (broker, address) = (web.broker()?, visitor.address);
    let keys = broker.broker_config();
    if let Some(reason) = why_no_login(keys, address) {
        return Err(Failure::new(StatusCode::FORBIDDEN, reason));
    }
    let attempt = Attempt { address, user: user.clone(), at: broker.cx.clock.elapsed() };
    if !web.sessions.lock().admits(&attempt) {
        return Err(Failure::new(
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
        return Err(Failure::new(StatusCode::FORBIDDEN, "wrong user or password"));
    }
    info!(client = %address, user, "logged in to the web UI");
    let id = format!("{}{}", random::uuid().simple(), random::uuid().simple());
    web.sessions.lock().begin(&attempt, Session { id: id.as_str().into(), user, credential });
    Ok(Json(json!({ "session": id })))
}

async fn log_out(State(web): State<Arc<WebState>>, visitor: Visitor) -> Result<Json<RecordAccess>, Failure> {
    web.sessions.lock().end(&visitor.session);
    visitor.access(&web).map(Json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::config::load_options;
    use crate::config::{self, LoadOptions, Mode};

    fn why_not(set: &[(&str, &str)], from: [u8; 4]) -> Option<&'static str> {
        let set = set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let options = LoadOptions { env: [].into(), ..load_options(Mode::Dev, None, set) };
        why_no_login(config::load(&options).unwrap().broker(), from.into())
    }

    #[test]
    fn password_is_not_asked_for_over_an_open_network() {
        assert_eq!(why_not(&[], [127, 0, 0, 1]), None);
        assert!(why_not(&[], [10, 0, 0, 1]).unwrap().contains("admin.tls=true"));
    }
}
