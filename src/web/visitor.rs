//! Decides what the sender of a request may see and do.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use ketcd_broker::Broker;
use ketcd_broker::auth::permissions::Permissions;
use ketcd_broker::auth::users;
use ketcd_config::BrokerConfig;
use ketcd_operations::prelude::*;
use ketcd_security::authorizer::{CLUSTER, Operation, ResourceType};
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::login::Login;
use ketcd_security::{Principal, Secret};
use ketcd_server::http::access::Admission;

use super::{HttpFailure, WebState};

/// The browser sends its session in a header, not as a cookie: a cookie would also go to the other ports of
/// the host.
const SESSION_HEADER: &str = "ketcd-session";

/// What a visitor needs to see records.
#[derive(Debug, Serialize)]
#[serde(tag = "records", rename_all = "snake_case")]
pub enum RecordAccess {
    Open,
    /// A login; with the user, once it is done.
    Login {
        user: Option<String>,
    },
    Unavailable {
        reason: &'static str,
    },
}

/// The sender of a request who has a session, the token, or a port that needs neither.
pub struct Visitor {
    pub web: Arc<WebState>,
    pub broker: Arc<Broker>,
    pub address: IpAddr,
    pub session: Secret,
    /// Who has logged in. Then that user's ACLs apply, with or without the token.
    pub user: Option<String>,
    admission: Admission,
}

impl FromRequestParts<Arc<WebState>> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, web: &Arc<WebState>) -> Result<Self, Response> {
        let known =
            parts.extensions.get::<ConnectInfo<SocketAddr>>().zip(parts.extensions.get::<Admission>());
        let (client, admission) = known.ok_or_else(|| StatusCode::INTERNAL_SERVER_ERROR.into_response())?;
        let address = client.ip().to_canonical();
        let session = parts.headers.get(SESSION_HEADER).and_then(|value| value.to_str().ok());
        let session = session.unwrap_or_default().into();
        let user = web.broker().ok().and_then(|broker| user_of(web, broker, &session, address));
        if let Admission::Refused(text) = admission
            && user.is_none()
        {
            return Err((StatusCode::UNAUTHORIZED, *text).into_response());
        }
        let broker = Arc::clone(web.broker().map_err(HttpFailure::into_response)?);
        Ok(Self { web: Arc::clone(web), broker, address, session, user, admission: *admission })
    }
}

/// A session ends when its user is deleted or gets another password.
fn user_of(web: &WebState, broker: &Broker, session: &Secret, address: IpAddr) -> Option<String> {
    let sessions = web.sessions.lock();
    let session = sessions.get(session, broker.cx.clock.moment())?;
    let is_valid = session.credential == users::plain_verifier(&broker.image(), &session.user);
    (is_valid && why_no_login(broker.broker_config(), address).is_none()).then(|| session.user.clone())
}

impl Visitor {
    /// For whom requests are sent.
    pub fn login(&self) -> Login {
        self.user.as_deref().map_or_else(Login::of_this_broker, |user| Login::of(Principal::user(user)))
    }

    /// `None` if the visitor may do everything.
    pub fn permissions(&self) -> Option<Permissions> {
        self.broker.auth.permissions(&self.login(), self.address)
    }

    /// Fails if the current ACLs do not allow it to the user who has logged in.
    pub fn may(&self, operation: Operation, kind: ResourceType, name: &str) -> Result<(), HttpFailure> {
        if self.permissions().is_none_or(|permissions| permissions.allows(operation, kind, name)) {
            return Ok(());
        }
        let user = self.user.as_deref().unwrap_or_default();
        let wanted = format!("{operation} {kind}").to_lowercase();
        let wanted = match kind {
            ResourceType::Cluster => format!("see this: it needs the {operation} permission on the cluster"),
            _ if operation == Operation::DescribeConfigs => {
                format!("see this: it needs the {operation} permission on topic {name:?}")
            }
            _ => format!("{wanted} {name:?}"),
        };
        Err(HttpFailure::new(
            StatusCode::FORBIDDEN,
            format!("the ACLs do not allow user {user:?} to {wanted}"),
        ))
    }

    /// Whether there can be a topic for which the ACLs allow `operation`.
    pub fn may_for_some_topic(&self, operation: Operation) -> bool {
        self.permissions().is_none_or(|permissions| permissions.allows_some(operation, ResourceType::Topic))
    }

    /// Fails unless the ACLs let the visitor see what other users do.
    pub fn may_see_users(&self) -> Result<(), HttpFailure> {
        self.may(Operation::Describe, ResourceType::Cluster, CLUSTER)?;
        self.may_see_brokers()
    }

    pub fn may_see_brokers(&self) -> Result<(), HttpFailure> {
        self.may(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER)
    }

    /// Fails unless the visitor has logged in, or nobody needs to for records. The token does not open
    /// `what`.
    pub fn is_known(&self, what: &str) -> Result<(), HttpFailure> {
        match self.record_access() {
            RecordAccess::Open => Ok(()),
            RecordAccess::Unavailable { reason } if self.user.is_none() => {
                Err(HttpFailure::new(StatusCode::FORBIDDEN, reason.to_owned()))
            }
            _ => self.has_logged_in(what),
        }
    }

    /// Fails unless the visitor may change something, as far as the ACLs allow it.
    pub fn may_act(&self) -> Result<(), HttpFailure> {
        if !self.broker.broker_config().admin_actions_enable {
            return Err(HttpFailure::new(
                StatusCode::FORBIDDEN,
                "the web UI changes nothing unless admin.actions.enable is set",
            ));
        }
        match self.admission {
            Admission::Open => self.is_known("change something"),
            _ => self.has_logged_in("change something"),
        }
    }

    /// Fails unless the visitor may also delete something or change a setting, as far as the ACLs allow it.
    pub fn may_destroy(&self) -> Result<(), HttpFailure> {
        self.may_act()?;
        if self.broker.broker_config().admin_actions_destructive_enable {
            return Ok(());
        }
        Err(HttpFailure::new(
            StatusCode::FORBIDDEN,
            "the web UI deletes nothing and changes no setting unless \
             admin.actions.destructive.enable is set",
        ))
    }

    fn has_logged_in(&self, to: &str) -> Result<(), HttpFailure> {
        if self.user.is_some() {
            return Ok(());
        }
        let reason = why_no_login(self.broker.broker_config(), self.address);
        Err(HttpFailure::new(
            StatusCode::FORBIDDEN,
            reason.map_or_else(|| format!("log in to {to}"), str::to_owned),
        ))
    }

    pub fn record_access(&self) -> RecordAccess {
        let keys = self.broker.broker_config();
        match why_no_records(keys, self.address) {
            _ if keys.admin_records_open && !keys.is_secured() => RecordAccess::Open,
            Some(reason) => RecordAccess::Unavailable { reason },
            None => RecordAccess::Login { user: self.user.clone() },
        }
    }
}

/// A cluster without authentication and ACLs can also show its records without a login.
fn why_no_records(keys: &BrokerConfig, from: IpAddr) -> Option<&'static str> {
    let reason = why_no_login(keys, from)?;
    if keys.is_secured() {
        return Some(reason);
    }
    Some(
        "a login needs admin.tls=true or a tunnel; admin.records.open=true (KETCD_ADMIN_RECORDS_OPEN) shows \
         the records to everybody",
    )
}

pub fn why_no_login(keys: &BrokerConfig, from: IpAddr) -> Option<&'static str> {
    let sasl = keys.listeners.iter().filter_map(|listener| listener.security.sasl.as_ref());
    let has_passwords = sasl.flat_map(|sasl| &sasl.mechanisms).any(|it| *it != Mechanism::OauthBearer);
    if keys.authenticates() && !has_passwords {
        Some(
            "there is no login here: clients of this cluster authenticate with certificates or OAuth, and \
             the web UI needs a password",
        )
    } else if !keys.admin_tls && !from.is_loopback() {
        Some(
            "there is no login over this connection: it needs admin.tls=true, or a tunnel to the broker's \
             loopback address",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use ketcd_config::{self as config, LoadOptions, Mode};

    use super::*;

    fn defaults() -> config::Config {
        let defaults = LoadOptions::from_process(Mode::Dev, Arc::new(ketcd_base::sys::files::read::text));
        config::load(&LoadOptions { env: [].into(), file: None, ..defaults }).unwrap()
    }

    #[test]
    fn password_is_not_asked_for_over_an_open_network() {
        assert_eq!(why_no_login(defaults().broker(), [127, 0, 0, 1].into()), None);
        assert!(why_no_login(defaults().broker(), [10, 0, 0, 1].into()).unwrap().contains("admin.tls=true"));
    }

    #[test]
    fn cluster_without_logins_names_the_variable_that_opens_its_records() {
        let reason = why_no_records(defaults().broker(), [10, 0, 0, 1].into());
        assert!(reason.unwrap().contains("KETCD_ADMIN_RECORDS_OPEN"));
    }
}
