//! The options of the server, with Kafka's names and defaults if Kafka has them.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::Clock;
use ketcd_config::ConnectionLimits;
use ketcd_security::oauth::TokenVerifier;
use ketcd_security::principal::MappingRules;
use ketcd_security::tls::Tls;
use rustls::ServerConfig;
use tokio::sync::watch;

/// How the clients of a listener are identified. Default: they are anonymous.
#[derive(Debug, Clone, Default)]
pub struct ListenerSecurity {
    /// `None`: connections are not encrypted.
    pub tls: Option<Arc<Tls<ServerConfig>>>,
    /// How certificates of clients become principals.
    pub principals: MappingRules,
    /// Whether clients authenticate with SASL before other requests.
    pub needs_sasl: bool,
    /// Checks the tokens of OAUTHBEARER.
    pub tokens: Option<Arc<TokenVerifier>>,
}

#[derive(Debug, Clone)]
pub struct ListenerOptions {
    /// Its name in `listeners`, e.g. `PLAINTEXT`.
    pub name: Arc<str>,
    /// Host name or address to bind; empty for every interface.
    pub host: String,
    /// Port to bind; 0 lets the system choose.
    pub port: u16,
    /// If the host is `127.0.0.1`, the listener also listens on `::1`.
    pub loopback_ipv6: bool,
    /// How its clients are identified.
    pub identification: ListenerSecurity,
    /// Its connections are accepted beyond `max.connections` and `max.connection.creation.rate`: clients of
    /// other listeners cannot use up the connections that brokers need (Kafka's
    /// `ConnectionQuotas.protectedListener`).
    pub is_protected: bool,
}

impl ListenerOptions {
    /// A listener for anonymous clients without TLS.
    pub fn plaintext(name: &str, host: &str, port: u16) -> Self {
        let identification = ListenerSecurity::default();
        Self {
            name: name.into(),
            host: host.into(),
            port,
            loopback_ipv6: false,
            identification,
            is_protected: false,
        }
    }

    /// Whether the listener gets a socket on `::1` that its host does not name.
    pub(super) fn adds_ipv6_loopback(&self) -> bool {
        self.loopback_ipv6 && self.host == "127.0.0.1"
    }
}

#[derive(Debug, Clone)]
pub struct ServerOptions {
    pub listeners: Vec<ListenerOptions>,
    pub data_threads: usize,
    /// `socket.request.max.bytes`: the largest frame.
    pub request_bytes_max: usize,
    /// `queued.max.request.bytes`: memory limit for the frames of all connections. When it is reached,
    /// sockets are not read.
    pub queued_bytes_max: usize,
    /// Maximum number of requests in flight per connection. A request ends with the last byte of its
    /// response.
    pub requests_in_flight_max: usize,
    /// Maximum size of such requests and of unsent responses per connection. The request that exceeds the
    /// limit is still accepted.
    pub bytes_in_flight_max: usize,
    /// `connections.max.idle.ms`: a connection without traffic and without pending requests is closed after
    /// this time.
    pub idle_timeout: Duration,
    /// Time limit for the rest of a frame, plus one second for each MiB of it. While others wait for its
    /// memory, the limit is a third of that, plus one second per 10 MiB.
    pub frame_timeout: Duration,
    /// Maximum time in which a client reads nothing of a pending response. A consumer may process records for
    /// `max.poll.interval.ms` before it reads on. If its responses are in a part of the memory that is
    /// overdrawn, the limit is 1/30 of it.
    pub unread_timeout: Duration,
    /// The most connections that the process has files for, whatever `max.connections` is.
    pub connections_max: usize,
    /// The configured limits, which can change while the server runs.
    pub connection_limits: watch::Receiver<ConnectionLimits>,
    /// A burst may accept as many connections as the rate allows in this time.
    pub connections_burst: Duration,
    /// The size of the accept queue. After a restart all clients connect at once. Linux lowers it to
    /// `net.core.somaxconn`.
    pub backlog: i32,
    pub clock: Clock,
}

impl ServerOptions {
    /// The default options with `listeners`.
    pub fn new(listeners: Vec<ListenerOptions>) -> Self {
        Self {
            listeners,
            data_threads: 1,
            request_bytes_max: 100 << 20,
            queued_bytes_max: 512 << 20,
            requests_in_flight_max: 32,
            bytes_in_flight_max: 8 << 20,
            idle_timeout: Duration::from_secs(600),
            frame_timeout: Duration::from_secs(30),
            unread_timeout: Duration::from_secs(300),
            connections_max: 20_000,
            connection_limits: watch::channel(ConnectionLimits::default()).1,
            connections_burst: Duration::from_secs(11),
            backlog: 16_384,
            clock: Clock::system(),
        }
    }

    /// Time limit for the arrival of a frame of `length`.
    pub(super) fn frame_time(&self, length: usize, is_memory_short: bool) -> Duration {
        let mib = u32::try_from(length >> 20).unwrap_or(u32::MAX);
        if is_memory_short {
            self.frame_timeout / 3 + Duration::from_millis(100) * mib
        } else {
            self.frame_timeout.saturating_add(Duration::from_secs(1) * mib)
        }
    }

    /// Time limit for a client that reads nothing of a pending response.
    pub(super) fn unread_time(&self, is_memory_short: bool) -> Duration {
        if is_memory_short { self.unread_timeout / 30 } else { self.unread_timeout }
    }
}
