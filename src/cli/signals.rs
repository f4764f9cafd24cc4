//! The signals that stop a command.

use ketcd_operations::{Error, ErrorKind, Outcome};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives a signal from now on.
pub fn listen_for(kind: SignalKind) -> Outcome<Signal> {
    signal(kind)
        .map_err(|error| Error::new(ErrorKind::Internal, format!("cannot install a signal handler: {error}")))
}

/// The signals that stop a broker or a cluster.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    pub fn new() -> Outcome<Self> {
        let terminate = SignalKind::terminate();
        let interrupt = SignalKind::interrupt();
        Ok(Self { terminate: listen_for(terminate)?, interrupt: listen_for(interrupt)? })
    }

    /// Waits for one of them and returns its name.
    pub async fn recv(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
