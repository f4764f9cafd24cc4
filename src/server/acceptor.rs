//! Accepts connections and assigns each to the data runtime with the fewest connections.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use ketcd_base::net::loopback;
use ketcd_base::sys;
use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::CloseLabel;
use ketcd_base::types::{Moment, task};
use ketcd_base::warn;
use ketcd_broker::fetch::FetchPace;
use ketcd_handlers::Connection;
use tokio_util::sync::CancellationToken;

use super::admission::TooMany;
use super::close_reason::CloseEvent;
use super::connection::{ConnectionTask, Placement};
use super::identify;
use super::lifecycle::ServerState;
use super::listener::ServerError;
use super::options::{ListenerOptions, ServerOptions};
use super::runtimes::DataRuntimes;

/// Pause after an accept error such as EMFILE: the connection stays in the queue, so another accept would
/// fail at once.
const ERROR_BACKOFF: Duration = Duration::from_millis(100);

/// Maximum size of unsent data in the kernel per connection. The kernel may buffer as much again for data in
/// flight.
const UNSENT_BYTES_MAX: u32 = 512 << 10;

/// Minimum time between two log lines about accept errors.
const ERROR_LINE_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the acceptor thread on the bound sockets of each listener. It ends when `stop` fires, and closes
/// them.
pub(super) fn start(
    sockets: Vec<Vec<TcpListener>>,
    shared: Arc<ServerState>,
    runtimes: Arc<DataRuntimes>,
    stop: CancellationToken,
) -> Result<JoinHandle<()>, ServerError> {
    let name = "ketcd-accept".to_owned();
    let failed = |source| ServerError::Thread { name: name.clone(), source };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    for (listener, sockets) in shared.options.listeners.iter().zip(sockets) {
        let _context = runtime.enter();
        for socket in sockets {
            let socket = tokio::net::TcpListener::from_std(socket).map_err(failed)?;
            let shared = shared.clone();
            let runtimes = runtimes.clone();
            task::spawn_on(
                runtime.handle(),
                Acceptor { listener: listener.clone(), socket, shared, runtimes }.run(),
            );
        }
    }
    let thread = std::thread::Builder::new().name(name.clone());
    thread.spawn(move || runtime.block_on(stop.cancelled())).map_err(failed)
}

struct Acceptor {
    listener: ListenerOptions,
    socket: tokio::net::TcpListener,
    shared: Arc<ServerState>,
    runtimes: Arc<DataRuntimes>,
}

impl Acceptor {
    async fn run(self) {
        let mut last_error_line = None;
        loop {
            let accepted = self.socket.accept().await;
            // Deregisters the socket from this thread's poller, because another thread will serve it.
            match accepted.and_then(|(stream, peer)| Ok((stream.into_std()?, peer))) {
                Ok((stream, peer)) => {
                    self.hand_over(stream, peer);
                    if !self.listener.is_protected {
                        self.keep_to_rate().await;
                    }
                }
                // The client closed the connection before it was accepted.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    events::ACCEPT_ERRORS.count();
                    self.log_error(&error, &mut last_error_line);
                    tokio::time::sleep(ERROR_BACKOFF).await;
                }
            }
        }
    }

    /// Counts a connection, and pauses as long as `max.connection.creation.rate` requires, or until the
    /// limits change.
    async fn keep_to_rate(&self) {
        let ServerOptions { clock, connection_limits, connections_burst, .. } = &self.shared.options;
        let mut limits = connection_limits.clone();
        let rate = f64::from(limits.borrow_and_update().per_second);
        let pause = self.shared.accepted.lock().add_with_burst(1.0, rate, *connections_burst, clock.moment());
        if !pause.is_zero() {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                Ok(()) = limits.changed() => {}
            }
        }
    }

    fn log_error(&self, error: &io::Error, last_line: &mut Option<Moment>) {
        let now = self.shared.options.clock.moment();
        if last_line.is_some_and(|last| now - last < ERROR_LINE_INTERVAL) {
            return;
        }
        *last_line = Some(now);
        let errno = error.raw_os_error();
        let out_of_files = [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE]
            .iter()
            .any(|limit| errno == Some(limit.raw_os_error()));
        let help = if out_of_files { "raise the limit of open files (ulimit -n)" } else { "" };
        warn!(listener = %self.listener.name, %error, help, "cannot accept connections; trying again");
    }

    fn hand_over(&self, stream: TcpStream, peer: SocketAddr) {
        let peer = if self.listener.adds_ipv6_loopback() && peer.is_ipv6() {
            loopback::as_ipv4(peer)
        } else {
            SocketAddr::new(peer.ip().to_canonical(), peer.port())
        };
        let login = identify::before_handshake(&self.listener.identification);
        let fetch_pace = FetchPace::new(self.runtimes.are_cores_full());
        let connection = Arc::new(Connection::new(self.listener.name.clone(), peer, login, fetch_pace));
        let Some(runtime) = self.runtimes.least_loaded() else { return };
        let admitted = if self.shared.service.admits_connection(peer.ip()) {
            self.shared.admission.admit(peer.ip(), runtime.connections.clone(), self.listener.is_protected)
        } else {
            Err(TooMany::New)
        };
        let open = match admitted {
            Ok(open) => open,
            Err(too_many) => {
                events::closed(CloseLabel::TooMany);
                let hint = "close connections, or raise the limit";
                CloseEvent::logged(CloseLabel::TooMany, too_many.to_string(), hint)
                    .log(&self.shared, &connection);
                return;
            }
        };
        let shared = self.shared.clone();
        let stop = runtime.stop.clone();
        let handshakes = Arc::clone(&runtime.handshakes);
        let placement = Placement::new(self.runtimes.clone(), runtime.clone());
        let identification = self.listener.identification.clone();
        task::spawn_on(&runtime.handle, async move {
            let mut open = open; // captures the whole value: its drop ends the count
            open.because = CloseLabel::Network;
            let Ok(stream) = prepare(stream) else { return };
            open.because = CloseLabel::Shutdown;
            let secured = stop
                .run_until_cancelled(identify::secure(
                    stream,
                    &identification,
                    &connection.login,
                    &handshakes,
                ))
                .await;
            let ending = match secured {
                None => return,
                Some(Err(ending)) => ending,
                Some(Ok(stream)) => {
                    let receiving = open.receiving.clone();
                    let task =
                        ConnectionTask::new(shared.clone(), stream, connection.clone(), receiving, placement);
                    Box::new(task).run().await
                }
            };
            open.because = ending.because;
            ending.log(&shared, &connection);
        });
    }
}

fn prepare(stream: TcpStream) -> io::Result<tokio::net::TcpStream> {
    stream.set_nodelay(true)?;
    sys::socket::limit_unsent(&stream, UNSENT_BYTES_MAX)?;
    tokio::net::TcpStream::from_std(stream)
}
