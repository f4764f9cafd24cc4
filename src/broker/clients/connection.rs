//! Counts what one connection does for its client.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ketcd_base::types::TopicId;
use ketcd_client::reports::ClientIdentity;
use ketcd_security::sasl::login::Login;
use parking_lot::Mutex;

use super::Clients;
use super::usage::{Counters, TopicUse, Usage};

/// A client id, or the name and version of a library, is cut to this size.
const NAME_BYTES_MAX: usize = 128;

/// The client that one connection belongs to. A connection belongs to none before its login, and changes
/// its client whenever a request has another client id.
#[derive(Default)]
pub struct ConnectionClient(Mutex<State>);

#[derive(Default)]
struct State {
    software: Option<String>,
    connected: Option<Connected>,
}

/// A connection counts for a client until this value is dropped.
struct Connected {
    clients: Arc<Clients>,
    usage: Arc<Usage>,
    /// The topic that was noted last. Most connections use one topic, and so need no lookup.
    last_topic: Option<(TopicId, TopicUse)>,
}

impl Connected {
    fn new(clients: &Arc<Clients>, identity: &ClientIdentity) -> Self {
        Self { clients: Arc::clone(clients), usage: clients.connect(identity), last_topic: None }
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.clients.disconnect(&self.usage.identity);
    }
}

impl State {
    fn identity(&self, user: Option<&str>, client_id: &str, host: IpAddr) -> ClientIdentity {
        let user = user.map(str::to_owned);
        let client_id = cut(client_id).to_owned();
        ClientIdentity { user, client_id, host, software: self.software.clone() }
    }

    #[cold]
    fn connect(&mut self, clients: &Arc<Clients>, login: &Login, host: IpAddr, client_id: &str) {
        let identity = login.principal().map(|user| self.identity(Some(user.name()), client_id, host));
        self.connected = identity.map(|identity| Connected::new(clients, &identity));
    }
}

#[inline]
fn cut(name: &str) -> &str {
    name.split_at(name.floor_char_boundary(NAME_BYTES_MAX)).0
}

impl ConnectionClient {
    /// Notes the library that an ApiVersions request names.
    pub fn set_software(&self, name: &str, version: &str) {
        let software = (!name.is_empty()).then(|| cut(&format!("{name} {version}")).to_owned());
        let mut state = self.0.lock();
        if software.is_some() && software != state.software {
            *state = State { software, connected: None };
        }
    }

    /// Counts a request, unless the client has yet to log in.
    #[inline]
    pub fn count_request(
        &self,
        clients: &Arc<Clients>,
        login: &Login,
        host: IpAddr,
        client_id: &str,
        bytes: usize,
    ) {
        let mut state = self.0.lock();
        if state.connected.as_ref().is_none_or(|it| it.usage.identity.client_id != cut(client_id)) {
            state.connect(clients, login, host, client_id);
        }
        if let Some(Connected { usage, .. }) = &state.connected {
            usage.counters.requests.fetch_add(1, Relaxed);
            usage.counters.received_bytes.fetch_add(bytes as u64, Relaxed);
        }
    }

    /// Counts a failed login. People type passwords in the place of their names, so the caller passes `user`
    /// only if that user exists.
    pub fn count_failed_login(
        &self,
        clients: &Arc<Clients>,
        user: Option<&str>,
        host: IpAddr,
        client_id: &str,
    ) {
        let identity = self.0.lock().identity(user, client_id, host);
        Connected::new(clients, &identity).usage.counters.failed_logins.fetch_add(1, Relaxed);
    }

    #[inline]
    fn count(&self, add: impl FnOnce(&Counters) -> u64) {
        if let Some(Connected { usage, .. }) = &self.0.lock().connected {
            add(&usage.counters);
        }
    }

    /// Counts bytes that were written to the socket.
    pub fn count_sent(&self, bytes: usize) {
        self.count(|counters| counters.sent_bytes.fetch_add(bytes as u64, Relaxed));
    }

    /// Counts a time for which a quota keeps the broker from reading the connection.
    pub fn count_throttled(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.count(|counters| counters.throttled_micros.fetch_add(micros, Relaxed));
    }

    /// Counts a request of which the ACLs have denied at least a part.
    pub fn count_denial(&self) {
        self.count(|counters| counters.denials.fetch_add(1, Relaxed));
    }

    /// Notes a topic that the client is allowed to write to or to read, and does so.
    #[inline]
    pub fn note_topic(&self, topic: TopicId, how: TopicUse) {
        if let Some(connected) = &mut self.0.lock().connected
            && connected.last_topic.replace((topic, how)) != Some((topic, how))
        {
            connected.usage.note_topic(topic, how);
        }
    }
}

impl fmt::Debug for ConnectionClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.lock().connected.as_ref().map(|connected| &connected.usage.identity).fmt(f)
    }
}
