//! Starting and stopping the server.

use std::fmt;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ketcd_base::net::loopback;
use ketcd_base::sys;
use ketcd_base::telemetry::line_limit::LineLimit;
use ketcd_base::telemetry::metrics::{Scrape, ScrapeRegistration, on_scrape, report};
use ketcd_base::types::throttle::Throttle;
use ketcd_base::{error, warn};
use ketcd_config::ConnectionLimits;
use ketcd_handlers::Service;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::acceptor;
use super::admission::Admission;
use super::budget::Budget;
use super::listener::{BoundListener, ServerError, bind, listen};
use super::options::ServerOptions;
use super::runtimes::DataRuntimes;

/// Time that connections have to react after the end of the grace period.
const STRAGGLERS: Duration = Duration::from_millis(500);

/// Time limit for the end of the threads.
const THREADS_END: Duration = Duration::from_secs(5);

/// State shared by all connections of a server.
pub(super) struct ServerState {
    pub(super) service: Arc<dyn Service>,
    pub(super) options: ServerOptions,
    pub(super) budget: Arc<Budget>,
    pub(super) admission: Arc<Admission>,
    pub(super) close_log: LineLimit<(IpAddr, &'static str)>,
    /// Accepted connections, for `max.connection.creation.rate`.
    pub(super) accepted: Mutex<Throttle>,
    stopping: AtomicBool,
    grace_ms: AtomicU64,
}

impl ServerState {
    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Time limit for pending responses once the server stops.
    pub(super) fn grace(&self) -> Duration {
        Duration::from_millis(self.grace_ms.load(Ordering::Relaxed))
    }
}

/// A running server. Dropping it closes every connection immediately; see [`Server::shutdown`].
pub struct Server {
    shared: Arc<ServerState>,
    runtimes: Arc<DataRuntimes>,
    acceptor: JoinHandle<()>,
    stop_accepting: CancellationToken,
    listeners: Vec<BoundListener>,
    /// The addresses of all listening sockets.
    addresses: Vec<SocketAddr>,
    _scrape: ScrapeRegistration,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("listeners", &self.listeners).finish_non_exhaustive()
    }
}

/// The result of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stopped {
    /// Number of connections that were closed before all their responses were sent.
    pub cut_off: usize,
}

/// Listeners that are bound but not served yet. A broker must know its ports before it registers, and must
/// register before it serves. Until [`BoundServer::listen`] clients are refused and try another broker
/// immediately; after it they wait in the accept queue.
pub struct BoundServer {
    options: ServerOptions,
    listeners: Vec<BoundListener>,
    /// The sockets of each listener, in the order of the options.
    sockets: Vec<Vec<TcpListener>>,
}

impl BoundServer {
    /// Binds every listener.
    ///
    /// Fails with the reason and advice if a listener cannot be bound.
    pub fn bind(options: ServerOptions) -> Result<Self, ServerError> {
        if options.listeners.is_empty() {
            return Err(ServerError::NoListener);
        }
        let bound: Result<Vec<_>, ServerError> = options.listeners.iter().map(bind).collect();
        let (listeners, sockets) = bound?.into_iter().unzip();
        Ok(Self { options, listeners, sockets })
    }

    /// The listeners, in the order of the options.
    pub fn listeners(&self) -> &[BoundListener] {
        &self.listeners
    }

    /// Replaces [`ServerOptions::connection_limits`]: the dynamic configuration is known only after the
    /// registration.
    pub fn with_connection_limits(mut self, limits: tokio::sync::watch::Receiver<ConnectionLimits>) -> Self {
        self.options.connection_limits = limits;
        self
    }

    /// Starts to accept connections. [`BoundServer::serve`] must follow soon.
    pub fn listen(&self) -> Result<(), ServerError> {
        let mut listeners = self.options.listeners.iter().zip(&self.sockets);
        listeners.try_for_each(|(listener, sockets)| listen(listener, sockets, self.options.backlog))
    }

    /// Starts the data threads and serves `service`.
    ///
    /// Fails if a socket cannot listen, or if a thread cannot be started. Everything is stopped then.
    pub fn serve(self, service: Arc<dyn Service>) -> Result<Server, ServerError> {
        self.listen()?;
        let Self { options, listeners, mut sockets } = self;
        // ORDER: another listener may have been configured with such an address, and must get it first.
        for ((listener, bound), sockets) in options.listeners.iter().zip(&listeners).zip(&mut sockets) {
            if listener.adds_ipv6_loopback() {
                sockets.extend(loopback::listen_on_ipv6_too(bound.address, options.backlog));
            }
        }

        let runtimes = Arc::new(DataRuntimes::start(&options)?);
        let budget = Arc::new(Budget::new(options.queued_bytes_max, options.request_bytes_max));
        let shared = Arc::new(ServerState {
            service,
            budget: budget.clone(),
            admission: Arc::new(Admission::new(options.connections_max, options.connection_limits.clone())),
            close_log: LineLimit::default(),
            accepted: Mutex::default(),
            stopping: AtomicBool::new(false),
            grace_ms: AtomicU64::new(0),
            options,
        });
        let addresses = sockets.iter().flatten().filter_map(|socket| socket.local_addr().ok()).collect();
        let stop_accepting = CancellationToken::new();
        let acceptor = acceptor::start(sockets, shared.clone(), runtimes.clone(), stop_accepting.clone())
            .inspect_err(|_| runtimes.end())?;
        let scrape = on_scrape(move |scrape| report_budget(scrape, &budget));
        Ok(Server { shared, runtimes, acceptor, stop_accepting, listeners, addresses, _scrape: scrape })
    }
}

impl Server {
    /// Binds every listener, starts the data threads and serves `service`.
    pub fn start(options: ServerOptions, service: Arc<dyn Service>) -> Result<Self, ServerError> {
        BoundServer::bind(options)?.serve(service)
    }

    /// The listeners, in the order of the options.
    pub fn listeners(&self) -> &[BoundListener] {
        &self.listeners
    }

    /// Number of open connections.
    pub fn connections(&self) -> usize {
        self.shared.admission.open()
    }

    /// Used bytes of the request budget.
    pub fn queued_bytes(&self) -> usize {
        self.shared.budget.used_bytes()
    }

    /// Number of connections whose next request waits for memory.
    pub fn waiting_for_memory(&self) -> usize {
        self.shared.budget.waiting()
    }

    /// Whether every data thread runs a new task within `timeout`: the liveness check of the data path.
    pub async fn responds_within(&self, timeout: Duration) -> bool {
        self.runtimes.without_response(timeout).await.is_empty()
    }

    /// To be called when a disk hangs. Replaces the data threads that wait for it, and closes all
    /// connections: a request that waits for the disk holds up the later ones of its connection. Clients
    /// connect again, and find the new leaders.
    pub async fn leave_blocked_threads(&self) {
        let threads = self.runtimes.replace_blocked().await.map_err(|error| error.to_string());
        let connections = sys::socket::shut_down_accepted(&self.addresses).map_err(|error| error.to_string());
        match (threads, connections) {
            (Ok(threads), Ok(connections)) => {
                warn!(
                    threads,
                    connections,
                    "because a disk hangs, blocked data threads are replaced and all connections closed"
                );
            }
            (Err(cause), _) | (_, Err(cause)) => {
                error!(cause, "connections stay blocked by a disk that hangs")
            }
        }
    }

    /// Stops listening, sends the responses of received requests within `grace`, closes every connection and
    /// ends the threads. Long-waiting requests (fetches) end at their own deadline or with the grace period:
    /// wake them before.
    pub async fn shutdown(&self, grace: Duration) -> Stopped {
        self.stop_accepting.cancel();
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        self.shared.grace_ms.store(grace_ms, Ordering::Relaxed);
        self.shared.stopping.store(true, Ordering::Release);
        self.runtimes.stop_connections();
        let patience = grace.saturating_add(STRAGGLERS);
        let in_time = tokio::time::timeout(patience, self.shared.admission.none_open()).await.is_ok();
        let cut_off = if in_time { 0 } else { self.connections() };
        self.runtimes.end();
        let threads_end = async {
            while !(self.runtimes.have_ended() && self.acceptor.is_finished()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        if tokio::time::timeout(THREADS_END, threads_end).await.is_err() {
            warn!("a data thread is blocked and did not end");
        }
        Stopped { cut_off }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop_accepting.cancel();
        self.shared.stopping.store(true, Ordering::Release);
        self.runtimes.end();
    }
}

fn report_budget(scrape: &mut Scrape<'_>, budget: &Budget) {
    report! { scrape =>
        /// Memory that request frames hold now (kafka.network:type=SocketServer,name=MemoryPoolUsed)
        gauge ketcd_server_request_memory_bytes = budget.used_bytes();
        /// The value of queued.max.request.bytes: the most memory that request frames may hold
        gauge ketcd_server_request_memory_limit_bytes = budget.total_bytes();
        /// Connections whose next request waits for memory
        gauge ketcd_server_request_memory_waiting = budget.waiting();
    }
}
