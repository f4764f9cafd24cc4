//! A store with etcd's v3 gRPC API that runs inside the broker's process, so that a single broker needs no
//! etcd server.
//!
//! `ketcd dev` and a broker with `etcd.endpoints = embedded` use it. It keeps its data in one file or in
//! memory. It has no peers and no TLS, and therefore refuses to listen on any address but loopback. It can
//! have one user with a password.
//!
//! It implements the part of the API that the broker and `etcdctl` use: KV, Watch, Lease, status, alarms,
//! defragmentation and the member list. It knows nothing of the broker's keys. The tests in
//! `tests/integration/metadata/` compare its behaviour with real etcd servers.
//!
//! The logic does no I/O: it is in [`store`], [`mvcc`], [`txn`], [`range`], [`lease`] and [`watcher`]. Three
//! modules connect it to the outside. [`service`] serves gRPC, [`writer`] writes the file on a thread that
//! may block, and [`expiry`] revokes the leases that have expired.
//!
//! Begin reading at [`EmbeddedEtcd`], and then read [`store`] and [`writer`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

mod backend;
mod check;
mod error;
mod expiry;
mod file;
mod key_range;
mod lease;
mod mvcc;
mod range;
mod record;
mod service;
mod store;
#[cfg(test)]
mod tests;
mod txn;
mod watcher;
mod writer;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::proto::{PbClusterServer, PbKvServer, PbLeaseServer, PbMaintenanceServer, PbWatchServer};
pub use file::FileError;
use futures_util::future::BoxFuture;
use ketcd_base::net::loopback;
use ketcd_base::types::{Clock, task};
use ketcd_base::{error, warn};
use ketcd_security::Secret;
use service::{AuthServer, CheckToken, Login, Service};
pub use store::Retention;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use writer::Writer;

/// The size of the accept queue on `::1`.
const BACKLOG: i32 = 128;
/// The etcd version of the API, returned by the status call.
pub const API_VERSION: &str = "3.5.21";
/// Name of the store's file in a data directory.
pub const FILE_NAME: &str = "metadata.redb";
/// Name of the file while its cluster is copied to another etcd. After an interruption no broker starts on
/// it, because the next copy would miss that broker's changes.
pub const COPYING_FILE_NAME: &str = "metadata.copying.redb";
/// Its name after the copy. Later changes are only in the other etcd, so no broker may use this file again.
pub const COPIED_FILE_NAME: &str = "metadata.copied.redb";
/// Maximum number of concurrent calls per connection.
const STREAMS_PER_CONNECTION: u32 = 10_000;

/// Maximum wait for unresponsive clients at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// How to start the store.
#[derive(Debug, Clone)]
pub struct EmbeddedOptions {
    /// The file; its directory must exist. `None` keeps all data in memory.
    pub path: Option<PathBuf>,
    /// Whether a change is acknowledged only after it is on disk. Without, it survives the end of the
    /// process, but a power failure can lose the newest changes or the whole file: for development and tests.
    pub fsync: bool,
    /// The address to serve. With port 0 the system chooses the port.
    pub listen: SocketAddr,
    /// Allows an address other than loopback.
    pub allow_remote: bool,
    /// Password of the only user. `None`: every client that can reach the port can change the metadata.
    pub password: Option<Secret>,
    /// The clock for leases.
    pub clock: Clock,
    /// Interval of progress notifications for idle watches that request them. etcd's default is 10 minutes.
    pub progress_interval: Duration,
    /// How much history is retained.
    pub retention: Retention,
}

impl Default for EmbeddedOptions {
    fn default() -> Self {
        Self {
            path: None,
            fsync: true,
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            allow_remote: false,
            password: None,
            clock: Clock::system(),
            progress_interval: Duration::from_secs(600),
            retention: Retention::default(),
        }
    }
}

/// Why the store did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address is not loopback, and `allow_remote` is not set.
    #[error(
        "the embedded etcd serves this machine only and has no authentication: {listen} is not a loopback \
         address"
    )]
    NotLoopback {
        /// The configured address.
        listen: SocketAddr,
    },
    /// The address cannot be bound.
    #[error("the embedded etcd cannot listen on {listen}")]
    Listen {
        /// The address.
        listen: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
    /// The file cannot be used.
    #[error("the embedded etcd cannot use its file")]
    File(#[from] FileError),
    /// The thread that opened the file panicked.
    #[error("the embedded etcd's thread ended while it opened its file")]
    Died,
}

/// A running store. Dropping it stops it in the background; [`EmbeddedEtcd::shutdown`] waits for that.
pub struct EmbeddedEtcd {
    address: SocketAddr,
    endpoint: Arc<str>,
    closing: DropGuard,
    tasks: TaskTracker,
    /// The writer.
    closed: task::Output<()>,
}

impl EmbeddedEtcd {
    /// Opens the file and starts to serve, on the current runtime. All acknowledged changes are restored, and
    /// all leases restart with their full TTL.
    pub fn start(options: EmbeddedOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let EmbeddedOptions { path, fsync, listen, clock, progress_interval, retention, .. } = options;
            if !listen.ip().is_loopback() && !options.allow_remote {
                return Err(StartError::NotLoopback { listen });
            }
            let cannot_listen = |source| StartError::Listen { listen, source };
            let listener = TcpListener::bind(listen).await.map_err(cannot_listen)?;
            let address = listener.local_addr().map_err(cannot_listen)?;

            let (commands, requests) = mpsc::channel(writer::QUEUE);
            let writer_clock = clock.clone();
            let opened =
                task::spawn_blocking(move || Writer::open(path, writer_clock, fsync, retention)).await;
            let (writer, identity, state) = opened.map_err(|_| StartError::Died)??;
            let closed = task::spawn_blocking(move || writer.run(requests));

            let closing = CancellationToken::new();
            let tasks = TaskTracker::new();
            let endpoint: Arc<str> = format!("http://{address}").into();
            let service = Service {
                state,
                commands,
                identity,
                clock,
                leases_changed: Arc::new(Notify::new()),
                progress_interval,
                login: options.password.map(|password| Arc::new(Login::new(password))),
                closing: closing.clone(),
                tasks: tasks.clone(),
                endpoint: Arc::clone(&endpoint),
            };
            task::spawn_tracked(&tasks, expiry::run(service.clone()));
            let on_ipv6 = loopback::listen_on_ipv6_too(address, BACKLOG).map(TcpListener::from_std);
            for listener in on_ipv6.and_then(Result::ok).into_iter().chain([listener]) {
                task::spawn_tracked(&tasks, serve(listener, service.clone(), closing.clone()));
            }
            Ok(Self { address, endpoint, closing: closing.drop_guard(), tasks, closed })
        })
    }

    /// The URL for clients, e.g. `http://127.0.0.1:2379`.
    pub fn endpoint(&self) -> String {
        self.endpoint.to_string()
    }

    /// The address it listens on.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ends all streams, completes running requests and closes the file. Waits at most two seconds for
    /// unresponsive clients.
    pub async fn shutdown(self) {
        let Self { closing, tasks, closed, .. } = self;
        drop(closing);
        tasks.close();
        let ended = async {
            tasks.wait().await;
            // The writer ends when the last service is dropped. An error means that its thread panicked.
            let _ = closed.await;
        };
        if tokio::time::timeout(SHUTDOWN_GRACE, ended).await.is_err() {
            warn!("embedded etcd: a client kept its connection open; the file is not closed yet");
        }
    }
}

async fn serve(listener: TcpListener, service: Service, closing: CancellationToken) {
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let login = CheckToken(service.login.clone());
    let served = Server::builder()
        .max_concurrent_streams(STREAMS_PER_CONNECTION)
        .add_service(AuthServer(service.clone()))
        .add_service(PbKvServer::with_interceptor(service.clone(), login.clone()))
        .add_service(PbWatchServer::with_interceptor(service.clone(), login.clone()))
        .add_service(PbLeaseServer::with_interceptor(service.clone(), login.clone()))
        .add_service(PbMaintenanceServer::with_interceptor(service.clone(), login.clone()))
        .add_service(PbClusterServer::with_interceptor(service.clone(), login.clone()))
        .serve_with_incoming_shutdown(incoming, closing.cancelled_owned())
        .await;
    if let Err(error) = served {
        error!(error = &error as &dyn std::error::Error, "embedded etcd: serving ended");
    }
}
