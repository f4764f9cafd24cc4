//! Why a connection was closed, and the log line about it.

use super::lifecycle::ServerState;
use super::pipeline::Panicked;
use crate::handlers::{CloseReason, Connection};
use crate::protocol::codec::apis;
use crate::telemetry::events;
use crate::telemetry::labels::ClosedBecause;

/// The reason why a connection ends, and its log line.
#[derive(Debug, Clone)]
pub(super) struct Ending {
    pub(super) because: ClosedBecause,
    /// The event; `None` if it is not logged.
    what: Option<String>,
    /// Advice for the operator.
    cure: &'static str,
}

impl Ending {
    pub(super) const fn quiet(because: ClosedBecause) -> Self {
        Self { because, what: None, cure: "" }
    }

    pub(super) const fn logged(because: ClosedBecause, what: String, cure: &'static str) -> Self {
        Self { because, what: Some(what), cure }
    }

    pub(super) fn asked_by_handler(reason: &CloseReason) -> Self {
        let (because, cure) = match reason {
            CloseReason::Malformed(_) => {
                (ClosedBecause::BadRequest, "check the client's version and settings")
            }
            CloseReason::Unsupported { .. } => {
                (ClosedBecause::BadRequest, "use a client that asks for ApiVersions first")
            }
            CloseReason::Unencodable { .. } => {
                (ClosedBecause::Panic, "this is a defect of ketcd: please report it")
            }
            CloseReason::NotAuthenticated { .. } => (
                ClosedBecause::NotAuthenticated,
                "this listener requires SASL: set security.protocol and the credentials in the client",
            ),
            CloseReason::MechanismNotEnabled { .. } => (
                ClosedBecause::NotAuthenticated,
                "choose another mechanism in the client, or add it to sasl.enabled.mechanisms",
            ),
            CloseReason::AuthenticationFailed { .. } => {
                (ClosedBecause::NotAuthenticated, "check the user and the password of that client")
            }
            CloseReason::SilentProduceFailed(_) => {
                (ClosedBecause::SilentProduceFailed, "use acks=1 or acks=all to receive errors")
            }
        };
        Self::logged(because, reason.to_string(), cure)
    }

    pub(super) fn panicked(panicked: &Panicked) -> Self {
        events::HANDLER_PANICS.count();
        let what = format!("the handler of {} panicked: {}", apis::name(panicked.api_key), panicked.message);
        Self::logged(ClosedBecause::Panic, what, "this is a defect of ketcd: please report it")
    }

    /// Logs the event, unless it is silent or the peer has just caused one with the same hint.
    pub(super) fn log(&self, shared: &ServerState, about: &Connection) {
        let (listener, peer) = (&about.listener, about.peer);
        let Some(what) = &self.what else {
            tracing::debug!(%listener, %peer, reason = self.because.name(), "connection closed");
            return;
        };
        let now = shared.options.clock.elapsed();
        let Some(kept_back) = shared.close_log.admit((peer.ip(), self.cure), now) else { return };
        if self.because == ClosedBecause::Panic {
            tracing::error!(%listener, %peer, reason = what, kept_back, help = self.cure, "closed a connection");
        } else {
            tracing::warn!(%listener, %peer, reason = what, kept_back, help = self.cure, "closed a connection");
        }
    }
}
