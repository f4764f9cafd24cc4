//! The connection to etcd: uses one endpoint at a time and sets a deadline for every call.
//!
//! The defaults of the client crate are unsuitable: without keep-alive and timeouts a frozen server is never
//! detected, and responses above 4 MiB are refused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{
    Channel, Client, Error, GetOptions, GetResponse, LeaseKeepAliveStream, LeaseKeeper, Txn, TxnOp,
    TxnOpResponse, TxnResponse, WatchOptions, WatchResponse, WatchStream,
};
use futures_util::future::{BoxFuture, TryFutureExt as _};
use ketcd_base::net;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;

use super::call_error::{CallError, asks_for_login};
use super::login::{Identity, Login};
use super::response_time::ResponseTime;
use super::{channel, tls};
use crate::error::MetadataError;
use crate::keys::{Keys, prefix_end};
use crate::options::ConnectionOptions;
use crate::txn::{GuardedTxn, Stored, TxnOutcome};

/// Largest response accepted from etcd. Pages are much smaller, but one of our own Txns or a watch response
/// under load may be larger.
const DECODED_BYTES_MAX: usize = 64 << 20;
/// The most keys in [`Connector::read_all`]. The response has room for this many of the largest values.
pub(crate) const READ_KEYS_MAX: usize = 60;

/// A connection that is opened on first use and moves to the next endpoint when one fails. Cheap to clone.
/// Belongs to the runtime on which it is first used.
#[derive(Clone)]
pub struct Connector(Arc<Inner>);

struct Inner {
    options: ConnectionOptions,
    state: Mutex<Current>,
    login: Arc<Login>,
    response_time: ResponseTime,
    /// Notified when a connection is dropped.
    failures: Notify,
}

#[derive(Default)]
struct Current {
    channel: Option<Channel>,
    /// Index of the endpoint in use.
    endpoint: usize,
    /// Increases with each dropped connection.
    generation: u64,
}

/// One connection of a [`Connector`]. Its streams go on when the connector has moved to another one.
pub struct Connection {
    channel: Channel,
    /// For [`Connector::failed`].
    pub generation: u64,
}

/// A response, and the connection on which it came.
pub struct Served<T> {
    pub response: T,
    pub connection: Connection,
}

/// An open stream of renewals.
pub struct KeepAlive {
    requests: LeaseKeeper,
    responses: LeaseKeepAliveStream,
    /// Identifies the connection that this stream uses, for [`Connector::failed`].
    pub generation: u64,
}

impl KeepAlive {
    /// Renews the lease, without a time limit. Returns the granted time to live. The stream keeps the auth
    /// token with which it was opened, and etcd ends it when that token has expired.
    pub async fn renew(&mut self) -> Result<Duration, CallError> {
        let exchange = async {
            self.requests.keep_alive().await?;
            self.responses.message().await
        };
        match exchange.await {
            Ok(Some(response)) if response.ttl() > 0 => {
                Ok(Duration::from_secs(response.ttl().unsigned_abs()))
            }
            Ok(Some(_)) => Err(CallError::LeaseGone),
            Ok(None) => {
                let why = "the lease keep-alive stream ended".to_owned();
                Err(CallError::Transient { why, changed_nothing: false })
            }
            Err(error) => Err(CallError::of(error, false)),
        }
    }
}

/// An open watch.
pub struct Watch {
    pub stream: WatchStream,
    /// The response to the request that has created the watch. It is no longer in `stream`.
    pub created: Option<WatchResponse>,
}

impl Watch {
    /// Waits for the first response. etcd refuses an auth token in that response, and not with an error.
    async fn of(mut stream: WatchStream) -> Result<Self, Error> {
        match stream.message().await? {
            Some(refusal) if refusal.canceled() && asks_for_login(refusal.cancel_reason()) => {
                Err(Error::GRpcStatus(Status::unauthenticated(refusal.cancel_reason())))
            }
            created => Ok(Self { stream, created }),
        }
    }
}

/// The rest of a lease, and the term of etcd's leader that has counted it.
pub struct TimeToLive {
    pub left: Duration,
    pub raft_term: u64,
}

impl Connector {
    /// A connector without a connection.
    pub fn new(options: ConnectionOptions) -> Result<Self, MetadataError> {
        if options.endpoints.is_empty() {
            let why = "no endpoint is given".to_owned();
            return Err(MetadataError::InvalidOption { option: "etcd.endpoints", why });
        }
        let plain = options.endpoints.iter().find(|endpoint| endpoint.starts_with("http://"));
        if options.tls.is_some()
            && let Some(endpoint) = plain
        {
            let why = format!("{endpoint} is plain text, but etcd.tls keys are given; write https://");
            return Err(MetadataError::InvalidOption { option: "etcd.endpoints", why });
        }
        if options.user.is_some() != options.password.is_some() {
            let why = "etcd.user and etcd.password must both be set".to_owned();
            return Err(MetadataError::InvalidOption { option: "etcd.user", why });
        }
        if let Some(tls) = &options.tls {
            let invalid = |why| MetadataError::InvalidOption { option: "etcd.tls", why };
            tls::read(tls).map_err(|error| invalid(error.to_string()))?;
        }

        let login = Arc::new(Login::new(&options));
        let response_time = ResponseTime::new(options.request_timeout);
        Ok(Self::from_parts(options, login, response_time))
    }

    fn from_parts(options: ConnectionOptions, login: Arc<Login>, response_time: ResponseTime) -> Self {
        Self(Arc::new(Inner {
            options,
            state: Mutex::default(),
            login,
            response_time,
            failures: Notify::new(),
        }))
    }

    /// A connector that begins at the current endpoint, and shares the login and the response time. It may
    /// belong to another runtime.
    pub(crate) fn with_own_connection(&self) -> Self {
        let other =
            Self::from_parts(self.0.options.clone(), Arc::clone(&self.0.login), self.0.response_time.clone());
        other.0.state.lock().endpoint = self.0.state.lock().endpoint;
        other
    }

    /// A connector to one member, which shares only the login.
    pub(super) fn only_to(&self, endpoint: &str) -> Self {
        let options = ConnectionOptions { endpoints: vec![endpoint.to_owned()], ..self.0.options.clone() };
        let response_time = ResponseTime::new(options.request_timeout);
        Self::from_parts(options, Arc::clone(&self.0.login), response_time)
    }

    pub(super) fn options(&self) -> &ConnectionOptions {
        &self.0.options
    }

    pub(super) fn endpoints(&self) -> &[String] {
        &self.0.options.endpoints
    }

    /// The current connection, or a new one to the next endpoint.
    fn connection(&self) -> Result<Connection, CallError> {
        let mut state = self.0.state.lock();
        if let Some(channel) = state.channel.clone() {
            return Ok(Connection { channel, generation: state.generation });
        }

        let endpoint = self.endpoint(&state).ok_or_else(|| CallError::not_sent("no endpoint"))?;
        let channel = channel::open(endpoint, &self.0.options, self.0.response_time.longest_timeout())
            .map_err(|error| CallError::of(error, true))?;
        state.channel = Some(channel.clone());
        Ok(Connection { channel, generation: state.generation })
    }

    fn endpoint(&self, state: &Current) -> Option<&str> {
        let endpoints = &self.0.options.endpoints;
        endpoints.get(state.endpoint % endpoints.len()).map(String::as_str)
    }

    /// Waits until the name of the next endpoint has an address, unless there is a connection.
    async fn until_resolved(&self) -> Result<(), CallError> {
        let endpoint = {
            let state = self.0.state.lock();
            if state.channel.is_none() { self.endpoint(&state) } else { None }
        };
        let Some(address) = endpoint.and_then(channel::address) else { return Ok(()) };
        // A later change to another endpoint must not have to wait for a slow name server.
        for other in self.0.options.endpoints.iter().filter_map(|endpoint| channel::address(endpoint)) {
            net::look_up_ahead(&other);
        }
        let failed = |error| CallError::not_sent(format!("{address}: {error}"));
        net::until_resolved(&address).await.map_err(failed)
    }

    /// Whether etcd has authentication. A token does not show that: it may be from an etcd that was lost, and
    /// its successor ignores it.
    pub(super) async fn has_authentication(&self) -> Result<bool, CallError> {
        let channel = self.connection()?.channel;
        match self.read_without_login(channel.clone()).await {
            None => return Err(CallError::timed_out("request")),
            Some(Err(error)) if error.needs_login() => return Ok(true),
            Some(_) => {}
        }

        // A client certificate may stand for a user, so only a new login can tell.
        if let Some(identity) = self.0.login.current() {
            self.0.login.forget(&identity);
        }
        Ok(self.0.login.identity(&channel, &self.0.response_time).await? != Identity::Anonymous)
    }

    /// `None` after a timeout.
    async fn read_without_login(&self, channel: Channel) -> Option<Result<(), CallError>> {
        self.0.response_time.within_timeout(Box::pin(channel::read(channel, None))).await
    }

    /// Drops the current connection. Running calls keep it.
    pub fn reset(&self) {
        self.failed(self.generation());
    }

    /// Identifies the current connection, for [`Connector::failed`].
    pub fn generation(&self) -> u64 {
        self.0.state.lock().generation
    }

    /// Drops the connection of `generation` if it is still the current one, so that the next call connects to
    /// the next endpoint.
    pub fn failed(&self, generation: u64) {
        let mut state = self.0.state.lock();
        if state.generation == generation {
            state.generation += 1;
            state.endpoint = state.endpoint.wrapping_add(1);
            state.channel = None;
            self.0.failures.notify_one();
        }
    }

    /// Waits until a connection was dropped since the last such wait. Only one task may use this.
    pub(crate) async fn until_failure(&self) {
        self.0.failures.notified().await;
    }

    /// Maximum wait for one response. It is longer than the configured one while etcd is slow.
    pub fn request_timeout(&self) -> Duration {
        self.0.response_time.timeout()
    }

    pub(crate) fn response_time(&self) -> &ResponseTime {
        &self.0.response_time
    }

    /// Runs one call with a deadline. If a server did not accept it, it is sent to the next endpoint
    /// immediately. The first DNS lookup of a name does not count towards the deadline.
    pub(crate) async fn call<T, F>(&self, call: impl Fn(Client) -> F + Send + Sync) -> Result<T, CallError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        Ok(self.call_any_endpoint(call).await?.response)
    }

    /// Sends a request that changes nothing. Such a request is safe to repeat, so unlike with
    /// [`Connector::call`] it also goes to the next endpoint after a timeout: one silent member must not fail
    /// a read that the others can serve.
    pub(crate) async fn query<T, F>(&self, call: impl Fn(Client) -> F + Send + Sync) -> Result<T, CallError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        for _ in 1..self.endpoints().len() {
            match self.call(&call).await {
                Err(CallError::Transient { changed_nothing: false, .. }) => {}
                other => return other,
            }
        }
        self.call(&call).await
    }

    async fn call_any_endpoint<T, F>(
        &self,
        call: impl Fn(Client) -> F + Send + Sync,
    ) -> Result<Served<T>, CallError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        for _ in &self.0.options.endpoints {
            match self.call_once(&call).await {
                Err(CallError::Transient { changed_nothing: true, .. }) => {}
                other => return other,
            }
        }
        self.call_once(&call).await
    }

    /// Sends a call to the current endpoint. A refused auth token is no failure of that endpoint, because
    /// tokens expire regularly: the call is sent there again after a new login.
    async fn call_once<T, F>(&self, call: impl Fn(Client) -> F + Send) -> Result<Served<T>, CallError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let mut is_repeated = false;
        loop {
            let Served { response: identity, connection } = self.connect().await?;
            let client = channel::client(connection.channel.clone(), identity.token()).await?;
            let request = call(client).map_err(|error| CallError::of(error, false));

            match self.0.response_time.within_timeout(Box::pin(request)).await {
                Some(Ok(response)) => return Ok(Served { response, connection }),
                Some(Err(error)) if self.needs_login(&error) && !is_repeated => {
                    self.0.login.forget(&identity)
                }
                Some(Err(error)) => return Err(self.after_error(error, &connection, &identity)),
                None => return Err(self.after_timeout(connection, identity)),
            }
            is_repeated = true;
        }
    }

    /// Whether a new login can remove the cause of `error`.
    fn needs_login(&self, error: &CallError) -> bool {
        self.0.options.user.is_some() && error.needs_login()
    }

    /// Connects and logs in, as far as that is necessary.
    fn connect(&self) -> BoxFuture<'_, Result<Served<Identity>, CallError>> {
        Box::pin(async move {
            let generation = self.generation();
            let connection = self.until_resolved().await.and_then(|()| self.connection());
            let connection = connection.inspect_err(|_| self.failed(generation))?;

            let identity = self.0.login.identity(&connection.channel, &self.0.response_time).await;
            let response = identity.inspect_err(|_| self.failed(connection.generation))?;
            Ok(Served { response, connection })
        })
    }

    fn after_error(&self, mut error: CallError, connection: &Connection, identity: &Identity) -> CallError {
        if self.needs_login(&error) {
            self.0.login.forget(identity);
            error = CallError::Transient { why: error.to_string(), changed_nothing: true };
        }
        if matches!(error, CallError::Transient { .. }) {
            self.failed(connection.generation);
        }
        error
    }

    fn after_timeout(&self, connection: Connection, identity: Identity) -> CallError {
        // One check is enough for all calls of a connection.
        if self.generation() == connection.generation {
            self.0.login.check_token(connection.channel, identity, &self.0.response_time);
        }
        self.failed(connection.generation);
        CallError::timed_out("request")
    }

    /// The revision of etcd, from a linearizable read of `key` on this very connection. It has no time limit,
    /// and does not log in.
    pub async fn revision_on(&self, connection: &Connection, key: Vec<u8>) -> Result<i64, CallError> {
        let token = self.0.login.current().and_then(|identity| identity.token());
        let mut client = channel::client(connection.channel.clone(), token).await?;

        let read = client
            .get(key, Some(GetOptions::new().with_count_only()))
            .map_err(|error| CallError::of(error, false));
        let response = self.0.response_time.clone().measure(read).await?;
        Ok(response.header().map_or(0, etcd_client::ResponseHeader::revision))
    }

    /// A linearizable read of a key or a range.
    pub fn get(
        &self,
        key: impl Into<Vec<u8>>,
        options: Option<GetOptions>,
    ) -> BoxFuture<'_, Result<GetResponse, CallError>> {
        let key = key.into();
        Box::pin(async move {
            self.query(|client: Client| {
                let key = key.clone();
                let options = options.clone();
                let mut client = client.kv_client().max_decoding_message_size(DECODED_BYTES_MAX);
                async move { client.get(key, options).await }
            })
            .await
        })
    }

    /// A linearizable read of one key; `None` if it does not exist. Also returns the revision of the header.
    pub async fn read(&self, key: Vec<u8>) -> Result<(Option<Stored>, i64), CallError> {
        let response = self.get(key, None).await?;
        let revision = response.header().map_or(0, etcd_client::ResponseHeader::revision);
        Ok((response.kvs().first().map(Stored::from), revision))
    }

    /// A linearizable read of several keys. Returns those that exist, and the revision of the header.
    pub(crate) async fn read_all(&self, keys: BTreeSet<Vec<u8>>) -> Result<(Vec<Stored>, i64), CallError> {
        if let (Some(only), 1) = (keys.first(), keys.len()) {
            let (found, revision) = self.read(only.clone()).await?;
            return Ok((Vec::from_iter(found), revision));
        }

        let request = Txn::new().and_then(Vec::from_iter(keys.into_iter().map(|key| TxnOp::get(key, None))));
        let response = self.query(|client| send_txn(&client, request.clone())).await?;
        Ok((found_by(&response), response.header().map_or(0, etcd_client::ResponseHeader::revision)))
    }

    /// Whether a Kubernetes control plane uses this etcd.
    pub async fn holds_kubernetes(&self) -> Result<bool, MetadataError> {
        const REGISTRY: &[u8] = b"/registry/";
        let options = GetOptions::new().with_range(prefix_end(REGISTRY)).with_limit(1).with_keys_only();
        match self.get(REGISTRY, Some(options)).await {
            Ok(response) => Ok(!response.kvs().is_empty()),
            // A user without access to these keys cannot damage them.
            Err(CallError::Operator(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends one guarded change. A lost response is an outcome, not an error.
    ///
    /// Errors: [`MetadataError`] if nothing was changed and the request cannot take effect later: too large,
    /// refused, or never sent.
    pub fn submit(&self, txn: GuardedTxn) -> BoxFuture<'_, Result<TxnOutcome, MetadataError>> {
        Box::pin(async move {
            txn.check()?;
            let what = txn.what.clone();
            let request = txn.into_request();
            match self.call(|client| send_txn(&client, request.clone())).await {
                Ok(txn) => {
                    let revision = txn.header().map_or(0, etcd_client::ResponseHeader::revision);
                    if txn.succeeded() {
                        return Ok(TxnOutcome::Applied { revision });
                    }
                    Ok(TxnOutcome::Rejected { revision, found: found_by(&txn) })
                }
                Err(CallError::Transient { why, changed_nothing: false }) => Ok(TxnOutcome::Unknown { why }),
                Err(error) => Err(error.about(&what)),
            }
        })
    }

    /// Grants a lease. Returns its id and the granted time to live.
    pub async fn grant(&self, ttl: Duration) -> Result<(i64, Duration), CallError> {
        let seconds = i64::try_from(ttl.as_secs().max(1)).unwrap_or(i64::MAX);
        let grant = move |client: Client| async move { client.lease_client().grant(seconds, None).await };
        let response = self.call(grant).await?;
        Ok((response.id(), Duration::from_secs(response.ttl().unsigned_abs())))
    }

    /// Revokes a lease, which deletes its keys. Succeeds if the lease no longer exists.
    pub async fn revoke(&self, lease: i64) -> Result<(), CallError> {
        let revoke = move |client: Client| async move { client.lease_client().revoke(lease).await };
        match self.call(revoke).await {
            Ok(_) | Err(CallError::LeaseGone) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Remaining time to live of a lease; zero if it is gone.
    pub async fn time_to_live(&self, lease: i64) -> Result<TimeToLive, CallError> {
        let ask = move |client: Client| async move { client.lease_client().time_to_live(lease, None).await };
        let response = self.call(ask).await?;
        Ok(TimeToLive {
            left: Duration::from_secs(u64::try_from(response.ttl()).unwrap_or(0)),
            raft_term: response.header().map_or(0, |header| header.raft_term()),
        })
    }

    /// Opens a stream of renewals and renews once. The crate reports a missing lease with a separate error.
    pub async fn keep_alive(&self, lease: i64) -> Result<KeepAlive, CallError> {
        let open = move |client: Client| async move { client.lease_client().keep_alive(lease).await };
        let Served { response: (requests, responses), connection } = self.call_any_endpoint(open).await?;
        Ok(KeepAlive { requests, responses, generation: connection.generation })
    }

    /// Opens a watch on all keys of a cluster, starting with the events of `revision`.
    pub async fn watch(&self, keys: &Keys, revision: i64) -> Result<Served<Watch>, CallError> {
        let from = keys.prefix().as_bytes().to_vec();
        let options = WatchOptions::new()
            .with_range(prefix_end(&from))
            .with_start_revision(revision)
            .with_progress_notify()
            .with_fragment();
        self.call_any_endpoint(|client: Client| {
            let from = from.clone();
            let options = Some(options.clone());
            let mut client = client.watch_client().max_decoding_message_size(DECODED_BYTES_MAX);
            async move { Watch::of(client.watch(from, options).await?).await }
        })
        .await
    }
}

fn send_txn(client: &Client, request: Txn) -> impl Future<Output = Result<TxnResponse, Error>> + use<> {
    let mut client = client.kv_client().max_decoding_message_size(DECODED_BYTES_MAX);
    async move { client.txn(request).await }
}

/// The keys that the reads of a transaction have found.
fn found_by(txn: &TxnResponse) -> Vec<Stored> {
    let mut found = Vec::new();
    for response in txn.op_responses() {
        if let TxnOpResponse::Get(get) = response {
            found.extend(get.kvs().iter().map(Stored::from));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_options_are_refused_by_name() {
        let option = |options: ConnectionOptions| match Connector::new(options) {
            Err(MetadataError::InvalidOption { option, .. }) => option,
            _ => "accepted",
        };
        assert_eq!(option(ConnectionOptions::new(vec![])), "etcd.endpoints");
        let plain = ConnectionOptions::new(vec!["http://a:1".into()]);
        assert_eq!(
            option(ConnectionOptions { tls: Some(Default::default()), ..plain.clone() }),
            "etcd.endpoints"
        );
        assert_eq!(option(ConnectionOptions { user: Some("u".into()), ..plain.clone() }), "etcd.user");
        assert_eq!(option(plain), "accepted");
    }
}
