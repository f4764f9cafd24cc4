//! Errors of a connection to a broker.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::net::ConnectError;

/// Why a request to a broker failed. The variants contain the address of the broker.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The host name cannot be resolved.
    #[error("{address}: the name cannot be resolved: {source}")]
    Unresolved {
        /// The configured address.
        address: Arc<str>,
        /// The resolver's error.
        source: io::Error,
    },
    /// The addresses that the name has now refuse the connection.
    #[error("{address}: connection refused")]
    Refused {
        /// The configured address.
        address: Arc<str>,
    },
    /// The connection attempt timed out.
    #[error("{address}: no connection within {after:?}")]
    ConnectTimeout {
        /// The configured address.
        address: Arc<str>,
        /// The timeout.
        after: Duration,
    },
    /// The broker closed the connection before it answered.
    #[error("{address}: the broker closed the connection {during}")]
    Closed {
        /// The configured address.
        address: Arc<str>,
        /// The operation in progress.
        during: &'static str,
    },
    /// No response within the timeout.
    #[error("{address}: no response to {api} within {after:?}")]
    Timeout {
        /// The configured address.
        address: Arc<str>,
        /// Name of the API that was called.
        api: &'static str,
        /// The timeout.
        after: Duration,
    },
    /// The TLS handshake failed.
    #[error("{address}: the TLS handshake failed: {source}")]
    Tls {
        /// The configured address.
        address: Arc<str>,
        /// The error of rustls.
        source: io::Error,
    },
    /// The broker refused the user.
    #[error("{address}: SASL authentication with {mechanism} failed: {reason}")]
    Login {
        /// The configured address.
        address: Arc<str>,
        /// The SASL mechanism.
        mechanism: &'static str,
        /// The broker's message.
        reason: String,
    },
    /// The response starts like a TLS record.
    #[error("{address}: responded with TLS, but the connection is plain text")]
    LooksLikeTls {
        /// The configured address.
        address: Arc<str>,
    },
    /// The response starts like HTTP.
    #[error("{address}: responded with HTTP, not with Kafka's protocol")]
    LooksLikeHttp {
        /// The configured address.
        address: Arc<str>,
    },
    /// The announced size of the response exceeds the limit.
    #[error("{address}: announced a response of {size} bytes, which is too large")]
    FrameTooLarge {
        /// The configured address.
        address: Arc<str>,
        /// The announced size, in bytes.
        size: usize,
    },
    /// The response does not belong to the request.
    #[error("{address}: responded to request {got} instead of {expected}")]
    WrongCorrelation {
        /// The configured address.
        address: Arc<str>,
        /// The id that was sent.
        expected: i32,
        /// The id in the response.
        got: i32,
    },
    /// The response cannot be decoded.
    #[error("{address}: the response to {api} version {version} cannot be decoded: {reason}")]
    Undecodable {
        /// The configured address.
        address: Arc<str>,
        api: &'static str,
        /// Version of the response.
        version: i16,
        /// The codec's error.
        reason: String,
    },
    /// The request cannot be encoded in a version that the broker supports.
    #[error("{api} version {version} cannot be encoded: {reason}")]
    Unencodable {
        api: &'static str,
        version: i16,
        /// The codec's error.
        reason: String,
    },
    /// The broker does not support the API in any version that this program supports.
    #[error("{address}: the broker does not support {api} in a version that this program supports")]
    NotServed {
        /// The configured address.
        address: Arc<str>,
        api: &'static str,
    },
    /// Any other socket error.
    #[error("{address}: {source}")]
    Io {
        /// The configured address.
        address: Arc<str>,
        /// The system's error.
        source: io::Error,
    },
}

impl ClientError {
    /// Whether there was no usable connection: no request was sent, or the connection is lost.
    pub const fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unresolved { .. }
                | Self::Refused { .. }
                | Self::ConnectTimeout { .. }
                | Self::Closed { .. }
                | Self::Timeout { .. }
                | Self::Io { .. }
                | Self::LooksLikeTls { .. }
                | Self::LooksLikeHttp { .. }
        )
    }

    pub(super) fn not_connected(address: &Arc<str>, error: ConnectError) -> Self {
        let address = Arc::clone(address);
        match error {
            ConnectError::Unresolved(why) => Self::Unresolved { address, source: io::Error::other(why) },
            ConnectError::Refused(_) => Self::Refused { address },
            ConnectError::Timeout(after) => Self::ConnectTimeout { address, after },
            ConnectError::Remembered(_) => Self::Io { address, source: io::Error::other(error) },
            ConnectError::Io(source) => Self::io(&address, source, "while connecting"),
        }
    }

    pub(super) fn io(address: &Arc<str>, source: io::Error, during: &'static str) -> Self {
        let address = Arc::clone(address);
        match source.kind() {
            _ if source.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()) => {
                Self::Tls { address, source }
            }
            io::ErrorKind::ConnectionReset
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::UnexpectedEof => Self::Closed { address, during },
            _ => Self::Io { address, source },
        }
    }
}
