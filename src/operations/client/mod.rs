//! Kafka protocol client for a whole cluster: bootstrap list, metadata, one connection per broker, partition
//! leaders, coordinators.
//!
//! [`Cluster::open`] and [`Cluster::refresh`] return boxed futures, so that the crates above do not compile
//! connections and logins again.

pub mod configs;
pub mod coordinators;
pub mod first_records;
pub mod incomplete;
pub mod offsets;
pub mod range;
pub mod records;
pub mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use ketcd_client::{BrokerConn, ClientError, Request, StrBytes, WEB_UI_CLIENT_ID, with_port};
use ketcd_security::Secret;
use ketcd_security::authorizer::ResourceType;
use ketcd_security::client::ClientSecurity;
use ketcd_security::sasl::scram::Hash;
use ketcd_security::sasl::{Credentials, Mechanism};

use self::incomplete::Gaps;
use self::offsets::Isolation;
use crate::prelude::*;

/// The `client.id` that the command line sends to brokers.
pub const CLIENT_ID: &str = "ketcd-cli";

/// How long a broker of the bootstrap list may be silent before the next one is tried too.
const NEXT_BOOTSTRAP_AFTER: Duration = Duration::from_millis(500);

/// A broker in this process. It is a trait, so that this crate compiles beside the broker's and not after it.
pub trait OwnBroker: Send + Sync {
    fn id(&self) -> i32;

    /// TLS and authentication of its connections to the other brokers.
    fn security(&self) -> Arc<ClientSecurity>;

    /// A connection that needs no listener.
    fn connect(&self, timeout: Duration) -> LocalBoxFuture<'_, Result<BrokerConn, ClientError>>;
}

/// Whether a user may see the resource of this type and name.
pub type MayDescribe = Box<dyn Fn(ResourceType, &str) -> bool + Send + Sync>;

/// Connections to the brokers of one cluster.
pub struct Cluster {
    bootstrap: Vec<String>,
    /// Timeout of one response.
    pub timeout: Duration,
    /// TLS and authentication of the connections.
    pub security: Arc<ClientSecurity>,
    /// The broker of this process.
    own: Option<Box<dyn OwnBroker>>,
    /// The connection to the bootstrap broker, for requests that any broker serves.
    pub first: BrokerConn,
    peers: BTreeMap<i32, BrokerConn>,
    /// A broker has let a request time out. It may be the one behind `first`, under another address.
    first_may_be_silent: bool,
    /// The last Metadata response.
    pub metadata: MetadataResponse,
    /// The coordinators of groups and transactional ids, as last found.
    coordinators: BTreeMap<(coordinators::Kind, String), i32>,
    /// The kinds of coordinators whose topic the user may not describe. The broker logs each denial, so it is
    /// not asked again.
    hidden_coordinator_topics: BTreeSet<coordinators::Kind>,
    /// `isolation.level`, for the ends of partitions and for records.
    pub isolation: Isolation,
    /// What is missing in the result so far.
    pub gaps: Gaps,
    /// The permissions of the user for whom the broker of this process asks. The other brokers do not know
    /// that user.
    permissions: Option<MayDescribe>,
}

impl Cluster {
    /// Connects to the first broker of the list that responds.
    pub async fn connect(
        security: ClientSecurity,
        bootstrap: Vec<String>,
        timeout: Duration,
    ) -> Outcome<Self> {
        let first = connect_to_any(&security, &bootstrap, timeout).await?;
        Ok(Self { bootstrap, ..Self::new(first, Arc::new(security)) })
    }

    /// The cluster of a broker in this process, which connects to the others with that broker's credentials.
    pub async fn of_broker(broker: Box<dyn OwnBroker>, timeout: Duration) -> Outcome<Self> {
        let first = broker.connect(timeout).await?;
        let security = broker.security();
        Ok(Self { own: Some(broker), ..Self::new(first, security) })
    }

    fn new(first: BrokerConn, security: Arc<ClientSecurity>) -> Self {
        Self {
            bootstrap: Vec::new(),
            timeout: first.timeout(),
            security,
            own: None,
            first,
            peers: BTreeMap::new(),
            first_may_be_silent: false,
            metadata: MetadataResponse::default(),
            coordinators: BTreeMap::new(),
            hidden_coordinator_topics: BTreeSet::new(),
            isolation: Isolation::default(),
            gaps: Gaps::default(),
            permissions: None,
        }
    }

    /// Forgets what is out of date after a pause: metadata, coordinators, errors, and connections that a
    /// broker has closed. Continues with the connection `first` of a user, who has these `permissions`.
    pub fn resume(&mut self, first: BrokerConn, permissions: Option<MayDescribe>) {
        self.first = first;
        self.permissions = permissions;
        self.metadata = MetadataResponse::default();
        self.coordinators.clear();
        self.hidden_coordinator_topics.clear();
        self.gaps = Gaps::default();
        self.drop_closed();
    }

    /// Forgets the connections that brokers have closed. Otherwise a broker that has restarted would count as
    /// unreachable.
    fn drop_closed(&mut self) {
        self.peers.retain(|_, peer| peer.closed().now_or_never().is_none());
    }

    /// Whether a name in another broker's response may be shown.
    pub fn may_describe(&self, kind: ResourceType, name: &str) -> bool {
        self.permissions.as_ref().is_none_or(|allows| allows(kind, name))
    }

    /// Lets the broker of this process ask in its own name from now on, so that the responses are complete.
    /// The caller must leave out what the user may not see.
    pub(crate) async fn ask_as_broker(&mut self) -> Outcome {
        if let Some(broker) = &self.own {
            self.first = broker.connect(self.timeout).await?;
        }
        Ok(())
    }

    /// Closes the connection to a broker after an error: a late response may still come on it.
    pub fn disconnect(&mut self, broker: i32) {
        self.peers.remove(&broker);
    }

    /// New connections to the same cluster.
    pub async fn connect_again(&mut self) -> Outcome<&mut Self> {
        self.peers.clear();
        self.replace_first().await?;
        Ok(self)
    }

    /// Connects to a broker of the bootstrap list, or else to one of the last metadata.
    async fn replace_first(&mut self) -> Outcome {
        let mut addresses = self.bootstrap.clone();
        // A user of the web UI must not get a connection with the broker's credentials.
        if self.own.is_none() {
            addresses.extend(self.metadata.brokers.iter().map(address_of));
        }
        let mut first = connect_to_any(&self.security, &addresses, self.timeout).await?;

        if !self.bootstrap.iter().any(|named| with_port(named) == first.address()) {
            self.check_cluster_id(&mut first).await?;
        }
        self.first = first;
        Ok(())
    }

    /// An advertised address may lead to another cluster from here.
    async fn check_cluster_id(&self, peer: &mut BrokerConn) -> Outcome {
        let response = peer.call(&MetadataRequest::default().with_topics(Some(Vec::new()))).await?;
        if response.cluster_id != self.metadata.cluster_id {
            return Err(Error::new(
                ErrorKind::Unreachable,
                format!("{} belongs to another cluster", peer.address()),
            ));
        }
        Ok(())
    }

    /// The timeout in milliseconds, for requests that carry a timeout.
    pub fn timeout_ms(&self) -> i32 {
        self.first.timeout_ms()
    }

    /// The address of the bootstrap broker.
    pub fn address(&self) -> &str {
        self.first.address()
    }

    /// Sends a request to any broker.
    pub async fn ask<R: Request>(&mut self, request: &R) -> Outcome<R::Response> {
        Ok(self.first.call(request).await?)
    }

    /// Sends a request to the bootstrap broker, which may be down while other brokers are up. If it is
    /// unreachable, the request goes to another broker, so the request must be safe to repeat.
    async fn ask_with_failover<R: Request>(&mut self, request: &R, version: i16) -> Outcome<R::Response> {
        if std::mem::take(&mut self.first_may_be_silent) && self.own.is_none() {
            // New connections are tried side by side, so a silent host does not cost the timeout again. If
            // all fail, the old one may work.
            let _ = self.replace_first().await;
        }

        match self.first.call_at(request, version).await {
            Err(error) if error.is_unreachable() => {
                self.replace_first().await.map_err(|_| error)?;
                Ok(self.first.call_at(request, version).await?)
            }
            response => Ok(response?),
        }
    }

    /// Fails with `what` if a response has an error code. The error names the bootstrap broker.
    pub fn check(&self, what: impl Display, code: i16, message: &Option<StrBytes>) -> Outcome {
        check(what, code, message.as_deref()).map_err(|error| error.at(self.address()))
    }

    /// Sends requests to several brokers at the same time, in the highest version that both sides support,
    /// but not above `version_max`.
    pub async fn call_brokers<R: Request>(
        &mut self,
        requests: Vec<(i32, R)>,
        version_max: i16,
    ) -> Vec<(i32, Outcome<R::Response>)> {
        let brokers: Vec<i32> = requests.iter().map(|(id, _)| *id).collect();
        let mut responses = Vec::new();
        for (id, error) in self.open_missing(&brokers).await {
            responses.push((id, Err(error)));
        }

        // The calls leave their results in slots, so that they have the same type for all requests.
        let mut slots = Vec::new();
        slots.resize_with(self.peers.len(), || None);
        let mut calls: Vec<LocalBoxFuture<'_, ()>> = Vec::new();
        for ((id, peer), slot) in self.peers.iter_mut().zip(&mut slots) {
            let Some((_, request)) = requests.iter().find(|(asked, _)| asked == id) else { continue };
            calls.push(Box::pin(async move {
                let response = match peer.version_of::<R>() {
                    Ok(version) => peer.call_at(request, version.min(version_max)).await,
                    Err(error) => Err(error),
                };
                *slot = Some((*id, response));
            }));
        }
        join_all(calls).await;
        for (id, response) in slots.into_iter().flatten() {
            self.first_may_be_silent |= matches!(response, Err(ClientError::Timeout { .. }));
            responses.push((id, response.map_err(Error::from)));
        }

        for (id, _) in responses.iter().filter(|(_, response)| response.is_err()) {
            self.disconnect(*id);
        }
        responses
    }

    /// Connects at the same time to all `brokers` that have no connection yet. Returns the errors.
    async fn open_missing(&mut self, brokers: &[i32]) -> Vec<(i32, Error)> {
        self.drop_closed();
        let missing: Vec<i32> = brokers.iter().copied().filter(|id| !self.peers.contains_key(id)).collect();
        let opened = join_all(missing.iter().map(|id| self.open(*id))).await;

        let mut errors = Vec::new();
        for (id, opened) in missing.into_iter().zip(opened) {
            match opened {
                Ok(peer) => self.peers.extend([(id, peer)]),
                Err(error) => errors.push((id, error)),
            }
        }
        errors
    }

    /// Sends a request that has no response (Produce with acks=0).
    pub async fn tell<R: Request>(&mut self, broker: i32, request: &R) -> Outcome {
        let sent = self.broker(broker).await?.send_one_way(request).await;
        if sent.is_err() {
            self.disconnect(broker);
        }
        Ok(sent?)
    }

    /// Sends a request to each leader of the topic, for the partitions that it leads.
    pub async fn call_leaders<R: Request>(
        &mut self,
        topic: &MetadataResponseTopic,
        request: impl Fn(Vec<i32>) -> R,
    ) -> Outcome<Vec<R::Response>> {
        let requests = by_leader(topic).into_iter().map(|(leader, partitions)| (leader, request(partitions)));
        let responses = self.call_brokers(requests.collect(), i16::MAX).await;
        responses.into_iter().map(|(_, response)| response).collect()
    }

    /// The metadata of all topics.
    pub async fn all_topics(&mut self) -> Outcome<&MetadataResponse> {
        self.refresh(None, false).await
    }

    /// The ids of the brokers.
    pub async fn brokers(&mut self) -> Outcome<Vec<i32>> {
        let metadata = self.refresh(Some(&[]), false).await?;
        Ok(metadata.brokers.iter().map(|broker| broker.node_id.0).collect())
    }

    /// Requests the cluster's metadata: all topics, or only those named. The broker creates missing topics if
    /// `create` and its configuration allow it.
    pub fn refresh<'a: 'b, 'b>(
        &'a mut self,
        topics: Option<&'b [&str]>,
        create: bool,
    ) -> LocalBoxFuture<'b, Outcome<&'a MetadataResponse>> {
        Box::pin(async move {
            self.metadata = self.ask_for_metadata(topics, create).await?;
            Ok(&self.metadata)
        })
    }

    /// Returns the numbers of partitions of those `topics` that exist. The last metadata stays as it is.
    pub async fn partition_counts(&mut self, topics: &[&str]) -> Outcome<BTreeMap<String, usize>> {
        let found = self.ask_for_metadata(Some(topics), false).await?.topics;
        let existing = found.iter().filter(|topic| !topic.partitions.is_empty());
        Ok(existing.map(|topic| (name_of(topic), topic.partitions.len())).collect())
    }

    async fn ask_for_metadata(&mut self, topics: Option<&[&str]>, create: bool) -> Outcome<MetadataResponse> {
        let version = self.first.version_of::<MetadataRequest>()?;
        let named = topics.map(|names| {
            let topic = |name: &&str| {
                metadata_request::MetadataRequestTopic::default().with_name(Some(topic_name(name)))
            };
            names.iter().map(topic).collect::<Vec<_>>()
        });
        // Version 0 requests all topics with an empty list, later versions with null.
        let all = (version == 0).then(Vec::new);
        let mut request = MetadataRequest::default().with_topics(named.or(all));
        if version >= 4 {
            request = request.with_allow_auto_topic_creation(create);
        }
        self.ask_with_failover(&request, version).await
    }

    /// The connection to a broker of the last metadata.
    pub async fn broker(&mut self, id: i32) -> Outcome<&mut BrokerConn> {
        if !self.peers.contains_key(&id) {
            let peer = self.open(id).await?;
            self.peers.insert(id, peer);
        }
        self.peers.get_mut(&id).ok_or_else(|| unknown_broker(id))
    }

    /// A new connection to a broker of the last metadata, owned by the caller.
    pub fn open(&self, id: i32) -> LocalBoxFuture<'_, Outcome<BrokerConn>> {
        Box::pin(async move {
            if let Some(error) = self.gaps.unreachable.get(&id) {
                return Err(error.clone());
            }
            // Its advertised address may be one that only clients can use, as in a container.
            if let Some(broker) = self.own.as_ref().filter(|broker| broker.id() == id) {
                return Ok(broker.connect(self.timeout).await?);
            }
            let broker = self.metadata.brokers.iter().find(|broker| broker.node_id.0 == id);
            let broker = broker.ok_or_else(|| unknown_broker(id))?;
            let address = address_of(broker);
            let client_id = if self.own.is_some() { WEB_UI_CLIENT_ID } else { CLIENT_ID };
            BrokerConn::connect_as(&self.security, &address, client_id, self.timeout).await.map_err(|error| {
                let is_advertised = error.is_unreachable() && !self.bootstrap.contains(&address);
                let error = Error::from(error);
                if !is_advertised {
                    return error;
                }
                error.help(self.advertised_address_help(id, &address))
            })
        })
    }

    fn advertised_address_help(&self, id: i32, address: &str) -> String {
        format!(
            "{} responded, but advertises broker {id} as {address}: its advertised.listeners must be \
             reachable from here",
            self.first.address()
        )
    }

    /// Whether a user can authenticate with this password. `None` if the listener offers SCRAM with none of
    /// its `hashes`.
    pub async fn accepts(
        &self,
        user: &str,
        password: &Secret,
        hashes: &BTreeSet<Hash>,
    ) -> Outcome<Option<bool>> {
        // A listener without SASL would log each attempt as a fault.
        if self.security.credentials().is_none() {
            return Ok(None);
        }

        for hash in hashes.iter().rev() {
            let mut peer =
                BrokerConn::connect_bare(&self.security, self.address(), CLIENT_ID, self.timeout).await?;
            peer.negotiate().await?;
            let login = Credentials {
                mechanism: Mechanism::Scram(*hash),
                user: user.to_owned(),
                password: password.clone(),
            };
            if let Some(is_accepted) = peer.accepts(&login).await? {
                return Ok(Some(is_accepted));
            }
        }
        Ok(None)
    }

    /// Requests and returns the topic's metadata.
    pub async fn topic(&mut self, name: &str) -> Outcome<MetadataResponseTopic> {
        self.refresh(Some(&[name]), false).await?;
        self.known_topic(name)
    }

    /// The topic in the last metadata.
    pub fn known_topic(&self, name: &str) -> Outcome<MetadataResponseTopic> {
        let named =
            |topic: &&MetadataResponseTopic| topic.name.as_ref().is_some_and(|it| it.as_str() == name);
        match self.metadata.topics.iter().find(named) {
            Some(topic) if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() => {
                self.check(format_args!("topic {name:?}"), topic.error_code, &None)?;
                Ok(topic.clone())
            }
            _ => Err(Error::failure(format!("topic {name:?} does not exist"))
                .at(self.address())
                .help(format!("create it: ketcd topic create {name}"))
                .help("list the topics: ketcd topic list")),
        }
    }
}

/// The partitions of a topic that have a leader, by the leader's id.
pub fn by_leader(topic: &MetadataResponseTopic) -> BTreeMap<i32, Vec<i32>> {
    let mut leaders: BTreeMap<i32, Vec<_>> = BTreeMap::new();
    for partition in topic.partitions.iter().filter(|partition| partition.leader_id.0 >= 0) {
        leaders.entry(partition.leader_id.0).or_default().push(partition.partition_index);
    }
    leaders
}

/// The leader of a partition.
pub fn leader(topic: &MetadataResponseTopic, partition: i32) -> Outcome<i32> {
    let found = topic.partitions.iter().find(|found| found.partition_index == partition);
    found
        .map(|found| found.leader_id.0)
        .ok_or_else(|| Error::new(ErrorKind::Internal, format!("no partition {partition}")))
}

/// The name of a topic in the metadata.
pub fn name_of(topic: &MetadataResponseTopic) -> String {
    topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default()
}

/// The address that a broker advertises, with an IPv6 address in brackets.
pub fn address_of(broker: &metadata_response::MetadataResponseBroker) -> String {
    let host = broker.host.as_str();
    let port = broker.port;
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The ids of brokers as numbers.
pub fn broker_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

/// The error for a partition that is needed, and may get a leader soon.
pub fn no_leader(topic: &str, partition: i32) -> Error {
    Error::new(ErrorKind::Temporary, format!("{topic}-{partition} has no leader now"))
}

pub fn no_such_partition(topic: &MetadataResponseTopic, partition: i32) -> Error {
    Error::failure(format!("topic {:?} has no partition {partition}", name_of(topic)))
        .help(format!("its partitions are 0 to {}", topic.partitions.len().saturating_sub(1)))
}

fn unknown_broker(id: i32) -> Error {
    Error::new(ErrorKind::Temporary, format!("broker {id} is not in the cluster's metadata"))
        .help("list the brokers: ketcd cluster")
}

/// Tries the addresses in their order. An attempt goes on while the next ones begin, so a silent host does
/// not cost the timeout. A broker that lacks etcd can change nothing, so it is the last choice.
async fn connect_to_any(
    security: &ClientSecurity,
    bootstrap: &[String],
    timeout: Duration,
) -> Outcome<BrokerConn> {
    let mut error = Error::invalid("the list of brokers is empty").help("name one: -b HOST:PORT");
    let mut addresses = bootstrap.iter();
    let mut attempts = FuturesUnordered::new();
    let mut without_etcd = None;
    loop {
        if let Some(address) = addresses.next() {
            attempts.push(BrokerConn::connect_as(security, address, CLIENT_ID, timeout));
        }

        let Ok(ended) = tokio::time::timeout(NEXT_BOOTSTRAP_AFTER, attempts.next()).await else {
            match without_etcd.take_if(|_| addresses.len() == 0) {
                Some(peer) => return Ok(peer),
                None => continue,
            }
        };
        match ended {
            Some(Ok(peer)) if peer.lacks_etcd() => without_etcd = without_etcd.or(Some(peer)),
            Some(Ok(peer)) => return Ok(peer),
            // A refused login says more than the timeout of another host, which comes later.
            Some(Err(failed)) if failed.is_unreachable() && error.kind == ErrorKind::Failed => {}
            Some(Err(failed)) => {
                let is_wrong_port =
                    matches!(failed, ClientError::LooksLikeTls { .. } | ClientError::LooksLikeHttp { .. });
                error = Error { is_outage: failed.is_unreachable() && !is_wrong_port, ..failed.into() };
            }
            None => return without_etcd.ok_or(error),
        }
    }
}
