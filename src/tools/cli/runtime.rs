//! Runs a command on this thread, until it ends or a signal stops it.

use std::pin::Pin;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::exit::{CliError, Exit, Outcome};

/// Runs a command on this thread.
pub fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    // The runtime's generic code polls it in several places: each would get its own copy of the whole command.
    let command: Pin<Box<dyn Future<Output = Outcome>>> = Box::pin(command);
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::new(Exit::Internal, format!("cannot start the async runtime: {error}")))?
        .block_on(command)
}

/// Receives a signal from now on.
pub fn listen_for(kind: SignalKind) -> Outcome<Signal> {
    signal(kind)
        .map_err(|error| CliError::new(Exit::Internal, format!("cannot install a signal handler: {error}")))
}

/// The signals that stop a broker or a cluster.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    pub fn new() -> Outcome<Self> {
        let (terminate, interrupt) = (SignalKind::terminate(), SignalKind::interrupt());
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
