//! Classifies failed calls to etcd: the error is transient, an operator must act, or the request is invalid.

use std::io;
use std::time::Duration;

use etcd_client::Error;
use tonic::{Code, Status};

use crate::error::MetadataError;

/// Part of etcd's message for a lease that does not exist.
const LEASE_GONE: &str = "lease not found";
/// Part of etcd's message when a client authenticates although authentication is disabled.
pub(super) const AUTH_DISABLED: &str = "authentication is not enabled";
/// Part of etcd's message for an unauthenticated request.
const AUTH_REQUIRED: &str = "user name is empty";
/// Part of etcd's message for an auth token that has expired, or that this member does not know.
const TOKEN_INVALID: &str = "invalid auth token";
/// Part of etcd's message for an auth token from before a change of users or roles.
const TOKEN_OLD: &str = "auth store is old";
/// The same message from the calls that pass on the error of etcd's auth store unchanged.
const TOKEN_OLD_IN_STORE: &str = "revision in header is old";

/// Why a call failed. Retries, waits and responses to clients follow from this classification alone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A transient error of one server or of the network: the server is unreachable, frozen, overloaded,
    /// without a leader or not a voting member, or the auth token has expired. The next endpoint or a later
    /// attempt may succeed.
    #[error("{why}")]
    Transient {
        why: String,
        /// Whether the request certainly changed nothing.
        changed_nothing: bool,
    },
    /// etcd's NOSPACE alarm. Later attempts succeed, but no other endpoint helps.
    #[error("etcd is out of space")]
    NoSpace,
    /// The lease has ended. An attempt with a new one may succeed.
    #[error("the lease has ended")]
    LeaseGone,
    /// An operator must act: the password is wrong, or the user has no permission.
    #[error("{0}")]
    Operator(String),
    /// The request is wrong: no endpoint ever accepts it.
    #[error("{0}")]
    Request(String),
}

impl CallError {
    /// Classifies an error of the client. `not_sent`: the request was not sent.
    ///
    /// The messages matter too, because the codes of some of them depend on etcd's version.
    pub fn of(error: Error, not_sent: bool) -> Self {
        let status = match error {
            Error::GRpcStatus(status) => status,
            // The crate returns this error if the lease does not exist, and the same one if the stream ended.
            Error::LeaseKeepAliveError(why) if why.contains(LEASE_GONE) => return Self::LeaseGone,
            other => return Self::Transient { why: other.to_string(), changed_nothing: not_sent },
        };
        let why = explain(&status);
        let says = |texts: &[&str]| texts.iter().any(|text| status.message().contains(text));
        if says(&["database space exceeded"]) {
            return Self::NoSpace;
        }
        if says(&[LEASE_GONE]) {
            return Self::LeaseGone;
        }
        if says(&["authentication failed", AUTH_DISABLED, AUTH_REQUIRED]) {
            return Self::Operator(why);
        }
        if says(&["not supported for learner", "too many requests", TOKEN_OLD]) {
            return Self::Transient { why, changed_nothing: true };
        }
        match status.code() {
            // The state of this server or of the auth token does not permit the request now.
            Code::FailedPrecondition | Code::Unauthenticated => {
                Self::Transient { why, changed_nothing: true }
            }
            Code::PermissionDenied | Code::Unimplemented => Self::Operator(why),
            // The server ends the connection (GOAWAY), for example because of too many pings.
            _ if says(&["h2 protocol error"]) => Self::Transient { why, changed_nothing: not_sent },
            Code::InvalidArgument
            | Code::OutOfRange
            | Code::ResourceExhausted
            | Code::NotFound
            | Code::AlreadyExists => Self::Request(why),
            _ => Self::Transient { changed_nothing: not_sent || connect_failed(&status), why },
        }
    }

    /// `what` got no response in time, and may still take effect.
    pub(crate) fn timed_out(what: &str) -> Self {
        Self::Transient { why: format!("{what} timed out"), changed_nothing: false }
    }

    pub(super) fn not_sent(why: impl Into<String>) -> Self {
        Self::Transient { why: why.into(), changed_nothing: true }
    }

    /// Whether etcd refuses the auth token, or has enabled authentication since the last login.
    pub(crate) fn needs_login(&self) -> bool {
        asks_for_login(&self.to_string())
    }

    /// Whether the requested revision is compacted.
    pub fn is_compacted(&self) -> bool {
        matches!(self, Self::Request(why) if why.contains("compacted"))
    }

    /// Whether the error gives no sign that the server is running.
    pub fn is_unresponsive(&self) -> bool {
        matches!(self, Self::Transient { why, .. } if !why.contains("etcdserver:"))
    }

    /// Whether the response exceeded the client's limit.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Request(why) if why.contains("too large") || why.contains("larger than max"))
    }

    /// The error of the operation `what`, which changed nothing.
    pub fn about(self, what: &str) -> MetadataError {
        let what = what.to_owned();
        match self {
            Self::Transient { .. } | Self::LeaseGone => {
                MetadataError::Unreachable { why: self.to_string(), since: Duration::ZERO }
            }
            Self::NoSpace => MetadataError::NoSpace,
            Self::Operator(why) => MetadataError::Refused { what, why },
            Self::Request(why) => MetadataError::Invalid { what, why },
        }
    }
}

impl From<CallError> for MetadataError {
    fn from(error: CallError) -> Self {
        error.about("a request")
    }
}

/// Whether a message of etcd refuses the auth token, or a call without one.
pub(super) fn asks_for_login(message: &str) -> bool {
    [TOKEN_INVALID, TOKEN_OLD, TOKEN_OLD_IN_STORE, AUTH_REQUIRED].iter().any(|text| message.contains(text))
}

/// The causes of a status, the innermost one last.
fn causes(status: &Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(std::error::Error::source(status), |&error| error.source())
}

/// Whether no connection was established, so that the request was not sent.
fn connect_failed(status: &Status) -> bool {
    let is_refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    causes(status).any(|error| {
        error.is::<tonic::ConnectError>() || error.downcast_ref::<io::Error>().is_some_and(is_refused)
    })
}

/// The status with its innermost cause, e.g. `connection refused`, which the message of the status omits.
fn explain(status: &Status) -> String {
    match causes(status).last().map(|cause| cause.to_string()) {
        Some(cause) if !status.message().contains(&cause) => format!("{}: {cause}", status.message()),
        _ => status.message().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(code: Code, text: &str) -> CallError {
        CallError::of(Error::GRpcStatus(Status::new(code, text)), false)
    }

    #[test]
    fn errors_of_etcd_are_classified() {
        for (code, text, expected) in [
            (Code::Unavailable, "etcdserver: leader changed", "passing, outcome unknown"),
            (Code::Unavailable, "etcdserver: request timed out", "passing, outcome unknown"),
            (Code::Unknown, "x", "passing, outcome unknown"),
            (Code::ResourceExhausted, "h2 protocol error: too many pings", "passing, outcome unknown"),
            // Until etcd 3.5 the code was UNAVAILABLE.
            (Code::FailedPrecondition, "etcdserver: rpc not supported for learner", "passing"),
            (Code::Unavailable, "etcdserver: rpc not supported for learner", "passing"),
            (Code::FailedPrecondition, "etcdserver: not leader", "passing"),
            (Code::ResourceExhausted, "etcdserver: too many requests", "passing"),
            (Code::Unknown, "etcdserver: too many requests", "passing"),
            (Code::Unauthenticated, "etcdserver: invalid auth token", "passing"),
            (Code::InvalidArgument, "etcdserver: revision of auth store is old", "passing"),
            (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded", "no space"),
            (Code::NotFound, "etcdserver: requested lease not found", "lease gone"),
            (
                Code::InvalidArgument,
                "etcdserver: authentication failed, invalid user ID or password",
                "operator",
            ),
            (Code::FailedPrecondition, "etcdserver: authentication is not enabled", "operator"),
            (Code::PermissionDenied, "etcdserver: permission denied", "operator"),
            (Code::InvalidArgument, "etcdserver: request is too large", "request"),
        ] {
            let found = match of(code, text) {
                CallError::Transient { changed_nothing: false, .. } => "passing, outcome unknown",
                CallError::Transient { changed_nothing: true, .. } => "passing",
                CallError::NoSpace => "no space",
                CallError::LeaseGone => "lease gone",
                CallError::Operator(_) => "operator",
                CallError::Request(_) => "request",
            };
            assert_eq!(found, expected, "{code:?} {text}");
        }
    }

    #[test]
    fn reasons_of_refused_reads_are_recognized() {
        assert!(
            of(Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted").is_compacted()
        );
        assert!(of(Code::ResourceExhausted, "trying to send message larger than max").is_too_large());
        assert!(of(Code::OutOfRange, "decoded message length too large").is_too_large());
    }
}
