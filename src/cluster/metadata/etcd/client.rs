//! The connection to etcd: uses one endpoint at a time and sets a deadline for every call.
//!
//! The defaults of the client crate are unsuitable: without keep-alive and timeouts a frozen server is never detected,
//! and responses above 4 MiB are refused.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{
    Client, ConnectOptions, Error, GetOptions, GetResponse, LeaseKeepAliveStream, LeaseKeeper, WatchOptions,
    WatchStream,
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::call_error::{AUTH_DISABLED, AUTH_REQUIRED, CallError};
use super::{channel, tls};
use crate::metadata::error::MetadataError;
use crate::metadata::keys::{Keys, prefix_end};
use crate::metadata::options::ConnectionOptions;
use crate::metadata::txn::{GuardedTxn, Outcome, Stored};
use crate::net;

/// Largest response accepted from etcd. Pages are much smaller, but one of our own Txns or a watch response under load
/// may be larger.
const DECODED_BYTES_MAX: usize = 64 << 20;

/// A connection that is opened on first use and moves to the next endpoint when one fails. Cheap to clone. Belongs to
/// the runtime on which it is first used.
#[derive(Clone)]
pub struct Connector(Arc<Inner>);

struct Inner {
    options: ConnectionOptions,
    state: Mutex<CurrentClient>,
    /// Held while a client connects, so that concurrent calls authenticate only once.
    connecting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct CurrentClient {
    client: Option<Client>,
    is_authenticated: bool,
    /// Index of the endpoint in use.
    endpoint: usize,
    /// Increases with each dropped client.
    generation: u64,
}

impl Connector {
    /// A connector without a connection.
    pub fn new(options: ConnectionOptions) -> Result<Self, MetadataError> {
        if options.endpoints.is_empty() {
            let why = "no endpoint is given".to_owned();
            return Err(MetadataError::InvalidOption { option: "etcd.endpoints", why });
        }
        let plain = options.endpoints.iter().find(|endpoint| endpoint.starts_with("http://"));
        if let (Some(endpoint), Some(_)) = (plain, &options.tls) {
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
        let (state, connecting) = (Mutex::default(), tokio::sync::Mutex::default());
        Ok(Self(Arc::new(Inner { options, state, connecting })))
    }

    /// The current client, or a new one for the next endpoint.
    fn client(&self) -> BoxFuture<'_, Result<(Client, u64), Error>> {
        Box::pin(async move {
            let _connecting = self.0.connecting.lock().await;
            let (endpoint, generation) = {
                let state = self.0.state.lock();
                if let Some(client) = &state.client {
                    return Ok((client.clone(), state.generation));
                }
                (self.endpoint(&state), state.generation)
            };
            let endpoint = endpoint.ok_or_else(|| Error::InvalidArgs("no endpoint".into()))?;
            let (client, is_authenticated) = match self.open(endpoint, true).await {
                Err(error)
                    if self.0.options.is_login_optional && error.to_string().contains(AUTH_DISABLED) =>
                {
                    (self.open(endpoint, false).await?, false)
                }
                connected => (connected?, self.0.options.user.is_some()),
            };
            let mut state = self.0.state.lock();
            if state.generation == generation && state.client.is_none() {
                (state.client, state.is_authenticated) = (Some(client.clone()), is_authenticated);
            }
            Ok((client, generation))
        })
    }

    fn endpoint(&self, state: &CurrentClient) -> Option<&str> {
        let endpoints = &self.0.options.endpoints;
        endpoints.get(state.endpoint % endpoints.len()).map(String::as_str)
    }

    /// Waits until the name of the next endpoint has an address, unless there is a client.
    async fn until_resolved(&self) -> Result<(), CallError> {
        let endpoint = {
            let state = self.0.state.lock();
            self.endpoint(&state).filter(|_| state.client.is_none())
        };
        let Some(address) = endpoint.and_then(channel::address) else { return Ok(()) };
        // A later change to another endpoint must not have to wait for a slow name server.
        for other in self.0.options.endpoints.iter().filter_map(|endpoint| channel::address(endpoint)) {
            net::look_up_ahead(&other);
        }
        let failed =
            |error| CallError::Transient { why: format!("{address}: {error}"), changed_nothing: true };
        net::until_resolved(&address).await.map_err(failed)
    }

    async fn open(&self, endpoint: &str, logs_in: bool) -> Result<Client, Error> {
        let options = &self.0.options;
        let mut connect = ConnectOptions::new().with_require_leader(true);
        if logs_in && let (Some(user), Some(password)) = (&options.user, &options.password) {
            // The crate could renew an expired auth token, but only with the same password: a new connection reads it again.
            let unreadable = || Error::InvalidArgs("etcd.password cannot be read now".into());
            connect = connect.with_user(user, password.read().ok_or_else(unreadable)?);
        }
        Client::from_channel(channel::open(endpoint, options)?, Some(connect)).await
    }

    /// Whether the last client has authenticated.
    pub(super) fn is_authenticated(&self) -> bool {
        self.0.state.lock().is_authenticated
    }

    /// Drops the current client. Running calls keep it.
    pub fn reset(&self) {
        self.failed(self.generation());
    }

    /// Identifies the current client, for [`Connector::failed`].
    pub fn generation(&self) -> u64 {
        self.0.state.lock().generation
    }

    /// Drops the client of `generation` if it is still the current one, so that the next call connects to the next endpoint.
    pub fn failed(&self, generation: u64) {
        let mut state = self.0.state.lock();
        if state.generation == generation {
            state.generation += 1;
            state.endpoint = state.endpoint.wrapping_add(1);
            state.client = None;
        }
    }

    /// Maximum wait for one response.
    pub fn request_timeout(&self) -> Duration {
        self.0.options.request_timeout
    }

    /// Runs one call with the usual deadline: see [`Connector::call_within`].
    pub(in crate::metadata) async fn call<T, F>(
        &self,
        call: impl Fn(Client) -> F + Send + Sync,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, Error>> + Send,
    {
        self.call_within(self.request_timeout(), call).await
    }

    /// Runs one call with a deadline. If a server did not accept it, it is sent to the next endpoint immediately; an expired auth token is
    /// renewed in the same way. The first DNS lookup of a name does not count towards the deadline.
    async fn call_within<T, F>(
        &self,
        deadline: Duration,
        call: impl Fn(Client) -> F + Send + Sync,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, Error>> + Send,
    {
        let mut until = tokio::time::Instant::now() + deadline;
        for _ in &self.0.options.endpoints {
            match self.call_once(&mut until, &call).await {
                Err(CallError::Transient { changed_nothing: true, .. }) => {}
                other => return other,
            }
        }
        self.call_once(&mut until, &call).await
    }

    async fn call_once<T, F>(
        &self,
        until: &mut tokio::time::Instant,
        call: impl Fn(Client) -> F + Send,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, Error>> + Send,
    {
        let (generation, begun) = (self.generation(), tokio::time::Instant::now());
        let resolved = self.until_resolved().await;
        *until += begun.elapsed();
        resolved.inspect_err(|_| self.failed(generation))?;
        let attempt = async {
            let (client, generation) = self.client().await.map_err(|error| (error, generation, true))?;
            call(client).await.map_err(|error| (error, generation, false))
        };
        let (error, generation) = match tokio::time::timeout_at(*until, attempt).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err((error, generation, not_sent))) => (CallError::of(error, not_sent), generation),
            Err(_) => {
                let why = "request timed out".to_owned();
                (CallError::Transient { why, changed_nothing: false }, generation)
            }
        };
        let error = match error {
            // Authentication was enabled after this client had connected.
            CallError::Operator(why) if self.0.options.user.is_some() && why.contains(AUTH_REQUIRED) => {
                CallError::Transient { why, changed_nothing: true }
            }
            error => error,
        };
        if matches!(error, CallError::Transient { .. }) {
            self.failed(generation);
        }
        Err(error)
    }

    /// A linearizable read of a key or a range.
    pub fn get(
        &self,
        key: impl Into<Vec<u8>>,
        options: Option<GetOptions>,
    ) -> BoxFuture<'_, Result<GetResponse, CallError>> {
        let key = key.into();
        Box::pin(async move {
            self.call(|client: Client| {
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
    /// Errors: [`MetadataError`] if nothing was changed and the request cannot take effect later: too large, refused, or never sent.
    pub fn submit(&self, txn: GuardedTxn) -> BoxFuture<'_, Result<Outcome, MetadataError>> {
        Box::pin(async move {
            txn.check()?;
            let what = txn.what.clone();
            let request = txn.into_request();
            let call = self.call(|client: Client| {
                let request = request.clone();
                let mut client = client.kv_client().max_decoding_message_size(DECODED_BYTES_MAX);
                async move { client.txn(request).await }
            });
            match call.await {
                Ok(txn) => {
                    let revision = txn.header().map_or(0, etcd_client::ResponseHeader::revision);
                    if txn.succeeded() {
                        return Ok(Outcome::Applied { revision });
                    }
                    let mut found = Vec::new();
                    for response in txn.op_responses() {
                        if let etcd_client::TxnOpResponse::Get(get) = response {
                            found.extend(get.kvs().iter().map(Stored::from));
                        }
                    }
                    Ok(Outcome::Rejected { revision, found })
                }
                Err(CallError::Transient { why, changed_nothing: false }) => Ok(Outcome::Unknown { why }),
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
    pub async fn remaining(&self, lease: i64) -> Result<Duration, CallError> {
        let ask = move |client: Client| async move { client.lease_client().time_to_live(lease, None).await };
        Ok(Duration::from_secs(u64::try_from(self.call(ask).await?.ttl()).unwrap_or(0)))
    }

    /// Opens a stream of renewals and renews once. The crate reports a missing lease with a separate error.
    pub async fn keep_alive(
        &self,
        lease: i64,
        deadline: Duration,
    ) -> Result<(LeaseKeeper, LeaseKeepAliveStream), CallError> {
        self.call_within(deadline, move |client: Client| async move {
            client.lease_client().keep_alive(lease).await
        })
        .await
    }

    /// Opens a watch on all keys of a cluster, starting with the events of `revision`.
    pub async fn watch(&self, keys: &Keys, revision: i64) -> Result<WatchStream, CallError> {
        let from = keys.prefix().as_bytes().to_vec();
        let options = WatchOptions::new()
            .with_range(prefix_end(&from))
            .with_start_revision(revision)
            .with_progress_notify()
            .with_fragment();
        self.call(|client: Client| {
            let (from, options) = (from.clone(), Some(options.clone()));
            let mut client = client.watch_client().max_decoding_message_size(DECODED_BYTES_MAX);
            async move { client.watch(from, options).await }
        })
        .await
    }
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
