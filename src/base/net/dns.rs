//! Looks up host names, and caches the last result for each.
//!
//! The system's resolver blocks and cannot be cancelled. So each look-up has a thread of its own: it goes on
//! when its callers stop waiting, and no runtime waits for it at its end. A name has at most one look-up at a
//! time, which all callers share.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The longest wait for a look-up. By default, the resolver asks each of three name servers twice and waits
/// 5 s each time.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of names above which those without a pending look-up are forgotten.
const NAMES_MAX: usize = 10_000;

/// The addresses of a name, without a port, or why there are none.
pub type Found = Result<Arc<[SocketAddr]>, String>;

type Resolver = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The names that were looked up.
#[derive(Clone)]
pub struct DnsCache {
    resolver: Arc<Resolver>,
    names: Arc<Mutex<HashMap<String, Name>>>,
}

#[derive(Default)]
struct Name {
    /// See [`DnsCache::last`].
    last: Option<Found>,
    pending: Option<watch::Sender<Option<Found>>>,
}

impl Name {
    fn finish(&mut self, found: Found) {
        if found.is_ok() || !matches!(self.last, Some(Ok(_))) {
            self.last = Some(found.clone());
        }
        if let Some(pending) = self.pending.take() {
            pending.send_replace(Some(found));
        }
    }
}

impl DnsCache {
    pub fn of_system() -> Self {
        Self::new(|name| Ok((name, 0).to_socket_addrs()?.collect()))
    }

    pub fn new(resolver: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { resolver: Arc::new(resolver), names: Arc::default() }
    }

    /// The addresses of the last look-up that succeeded, or else the last error. `None`: no look-up has ended
    /// yet.
    pub fn last(&self, name: &str) -> Option<Found> {
        self.names.lock().get(name)?.last.clone()
    }

    /// Begins a look-up immediately, unless one is pending. The future has its result.
    pub fn look_up(&self, name: &str) -> impl Future<Output = Found> + use<> {
        let mut result = self.join_or_begin(name);
        async move {
            let ended = tokio::time::timeout(LOOK_UP_TIMEOUT, result.wait_for(Option::is_some)).await;
            let found = ended.ok().and_then(|found| found.ok()?.clone());
            found.unwrap_or_else(|| Err(format!("no DNS server has responded within {LOOK_UP_TIMEOUT:?}")))
        }
    }

    fn join_or_begin(&self, name: &str) -> watch::Receiver<Option<Found>> {
        let mut names = self.names.lock();
        if names.len() > NAMES_MAX {
            names.retain(|_, name| name.pending.is_some());
        }
        let entry = names.entry(name.to_owned()).or_default();
        if let Some(pending) = &entry.pending {
            return pending.subscribe();
        }
        let result = entry.pending.insert(watch::Sender::new(None)).subscribe();
        let this = self.clone();
        let name = name.to_owned();
        let thread = std::thread::Builder::new().name("ketcd-look-up".to_owned());
        if let Err(error) = thread.spawn(move || this.resolve(name)) {
            entry.finish(Err(format!("no thread can be started: {error}")));
        }
        result
    }

    fn resolve(&self, name: String) {
        let found = (self.resolver)(&name).map(Arc::from).map_err(|error| error.to_string());
        self.names.lock().entry(name).or_default().finish(found);
    }
}
