//! Why a connection was closed, and the log line about it.

use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::CloseLabel;
use ketcd_base::{debug, error, warn};
use ketcd_handlers::{CloseReason, Connection};
use ketcd_protocol::apis;

use super::lifecycle::ServerState;
use super::pending::Panicked;

/// The reason why a connection ends, and its log line.
#[derive(Debug, Clone)]
pub(super) struct CloseEvent {
    pub(super) because: CloseLabel,
    /// The event; `None` if it is not logged.
    what: Option<String>,
    /// Advice for the operator.
    hint: &'static str,
}

impl CloseEvent {
    pub(super) const fn quiet(because: CloseLabel) -> Self {
        Self { because, what: None, hint: "" }
    }

    pub(super) const fn logged(because: CloseLabel, what: String, hint: &'static str) -> Self {
        Self { because, what: Some(what), hint }
    }

    pub(super) fn asked_by_handler(reason: &CloseReason) -> Self {
        let (because, hint) = match reason {
            // The link has its own line in the log.
            CloseReason::BrokenLink => return Self::quiet(CloseLabel::BrokenLink),
            CloseReason::Malformed(_) => (CloseLabel::BadRequest, "check the client's version and settings"),
            CloseReason::TooLarge { .. } => (
                CloseLabel::BadRequest,
                "name fewer topics or partitions in one request, or raise queued.max.request.bytes",
            ),
            CloseReason::ResponsesUnread { .. } => (
                CloseLabel::Stalled,
                "look for clients that do not read their responses, or raise queued.max.request.bytes",
            ),
            CloseReason::Unsupported { .. } => {
                (CloseLabel::BadRequest, "use a client that asks for ApiVersions first")
            }
            CloseReason::Unencodable { .. } => {
                (CloseLabel::Panic, "this is a defect of ketcd: please report it")
            }
            CloseReason::NotAuthenticated { .. } => (
                CloseLabel::NotAuthenticated,
                "this listener requires SASL: set security.protocol and the credentials in the client",
            ),
            CloseReason::MechanismNotEnabled { .. } => (
                CloseLabel::NotAuthenticated,
                "choose another mechanism in the client, or add it to sasl.enabled.mechanisms",
            ),
            CloseReason::AuthenticationFailed { .. } => {
                (CloseLabel::NotAuthenticated, "check the user and the password of that client")
            }
            CloseReason::SilentProduceFailed(_) => {
                (CloseLabel::SilentProduceFailed, "use acks=1 or acks=all to receive errors")
            }
        };
        Self::logged(because, reason.to_string(), hint)
    }

    pub(super) fn panicked(panicked: &Panicked) -> Self {
        events::HANDLER_PANICS.count();
        let what = format!("the handler of {} panicked: {}", apis::name(panicked.api_key), panicked.message);
        Self::logged(CloseLabel::Panic, what, "this is a defect of ketcd: please report it")
    }

    /// Logs the event, unless it is silent or the peer has just caused one with the same hint.
    pub(super) fn log(&self, shared: &ServerState, connection: &Connection) {
        let listener = &connection.listener;
        let peer = connection.peer;
        let Some(what) = &self.what else {
            debug!(%listener, %peer, reason = self.because.name(), "connection closed");
            return;
        };
        let now = shared.options.clock.moment();
        let Some(kept_back) = shared.close_log.admit((peer.ip(), self.hint), now) else { return };
        if self.because == CloseLabel::Panic {
            error!(%listener, %peer, reason = what, kept_back, help = self.hint, "closed a connection");
        } else {
            warn!(%listener, %peer, reason = what, kept_back, help = self.hint, "closed a connection");
        }
    }
}
