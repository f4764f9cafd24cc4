//! Signals, with what tokio does not tell: whether they were ignored, and whether a key has sent them.
#![allow(unsafe_code)]

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt as _;
use futures_util::future::select_all;
pub use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

/// Receives several signals.
pub struct Signals(Vec<Listener>);

pub struct Received {
    pub signal: Signal,
    /// A terminal has sent it to the whole process group.
    pub is_from_keyboard: bool,
}

struct Listener {
    signal: Signal,
    stream: unix::Signal,
    is_from_kernel: Arc<AtomicBool>,
}

impl Signals {
    /// A SIGHUP that is ignored, as under `nohup`, stays so. Must be called within a tokio runtime.
    pub fn listen(signals: &[Signal]) -> io::Result<Self> {
        let wanted = signals.iter().copied().filter(|signal| *signal != Signal::HUP || !is_ignored(*signal));
        wanted.map(Listener::new).collect::<io::Result<_>>().map(Self)
    }

    pub async fn recv(&mut self) -> Received {
        select_all(self.0.iter_mut().map(|listener| Box::pin(listener.recv()))).await.0
    }

    /// Discards `signal` if it has arrived, and [`Signals::recv`] has not returned it yet.
    pub fn discard(&mut self, signal: Signal) {
        for listener in self.0.iter_mut().filter(|listener| listener.signal == signal) {
            listener.stream.recv().now_or_never();
        }
    }
}

impl Received {
    pub const fn name(&self) -> &'static str {
        match self.signal {
            Signal::TERM => "SIGTERM",
            Signal::INT => "SIGINT",
            Signal::HUP => "SIGHUP",
            _ => "a signal",
        }
    }
}

impl Listener {
    fn new(signal: Signal) -> io::Result<Self> {
        let is_from_kernel = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_from_kernel);
        // SAFETY: the handler only reads its argument and stores an atomic.
        // ORDER: handlers run in the order of their registration, so the flag is set before tokio's handler
        // wakes a task.
        unsafe {
            signal_hook_registry::register_sigaction(signal.as_raw(), move |info| {
                flag.store(super::os::is_from_kernel(info), Ordering::SeqCst);
            })?;
        }
        Ok(Self { signal, stream: unix::signal(SignalKind::from_raw(signal.as_raw()))?, is_from_kernel })
    }

    async fn recv(&mut self) -> Received {
        self.stream.recv().await;
        let has_key = [Signal::INT, Signal::QUIT].contains(&self.signal);
        Received {
            signal: self.signal,
            is_from_keyboard: has_key && self.is_from_kernel.load(Ordering::SeqCst),
        }
    }
}

pub(super) fn raise_without_handler(signal: Signal) {
    // SAFETY: both calls take only numbers, and the default action runs no code of this process.
    unsafe {
        libc::signal(signal.as_raw(), libc::SIG_DFL);
        libc::raise(signal.as_raw());
    }
}

fn is_ignored(signal: Signal) -> bool {
    // SAFETY: zero is valid for the structure. Without a new action, the call only fills it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal.as_raw(), std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}
