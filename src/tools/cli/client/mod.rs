//! Kafka protocol client for a whole cluster: bootstrap list, metadata, one connection per broker, partition leaders, coordinators.

pub mod configs;
pub mod coordinators;
pub mod incomplete;
pub mod offsets;
pub mod reader;
pub mod records;
pub mod security;
pub mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;

use self::incomplete::Gaps;
use self::offsets::Isolation;
use self::security::ClientSecurityArgs;
use crate::broker::Broker;
use crate::broker::auth::permissions::Permissions;
use crate::cli::prelude::*;
use crate::client::{BrokerConn, Request, StrBytes, WEB_UI_CLIENT_ID, with_port};
use crate::handlers::dispatch::in_process;
use crate::security::Secret;
use crate::security::authorizer::{Operation, ResourceType};
use crate::security::client::ClientSecurity;
use crate::security::sasl::scram::Hash;
use crate::security::sasl::{Credentials, Mechanism};

/// The `client.id` that the command line sends to brokers.
pub const CLIENT_ID: &str = "ketcd-cli";

/// How to reach a cluster: the options that every network command has.
#[derive(Debug, Clone, clap::Args)]
pub struct ConnectArgs {
    /// Brokers for the first connection: HOST[:PORT], separated by commas
    #[arg(short, long, value_name = "HOST:PORT", env = "KETCD_BROKERS", default_value = "localhost:9092")]
    pub bootstrap: String,
    /// Timeout for connections and responses
    #[arg(long, value_name = "TIME", env = "KETCD_TIMEOUT", default_value = "10s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
    /// TLS and authentication
    #[command(flatten)]
    pub security: ClientSecurityArgs,
}

/// Connections to the brokers of one cluster.
pub struct Cluster {
    bootstrap: Vec<String>,
    /// Timeout of one response.
    pub timeout: Duration,
    /// TLS and authentication of the connections.
    pub security: Arc<ClientSecurity>,
    /// The broker of this process.
    own: Option<Arc<Broker>>,
    /// The connection to the bootstrap broker, for requests that any broker serves.
    pub first: BrokerConn,
    peers: BTreeMap<i32, BrokerConn>,
    /// The last Metadata response.
    pub metadata: MetadataResponse,
    /// The coordinators of groups and transactional ids, as last found.
    coordinators: BTreeMap<(coordinators::Kind, String), i32>,
    /// `isolation.level`, for the ends of partitions and for records.
    pub isolation: Isolation,
    /// What is missing in the result so far.
    pub gaps: Gaps,
    /// The permissions of the user for whom the broker of this process asks. The other brokers do not know that user.
    permissions: Option<Permissions>,
}

impl Cluster {
    /// Connects to the first broker of the list that responds.
    pub async fn connect(args: &ConnectArgs) -> Outcome<Self> {
        Self::connect_as(args.security.load()?, args).await
    }

    /// As [`Cluster::connect`], with security that was loaded before.
    pub async fn connect_as(security: ClientSecurity, args: &ConnectArgs) -> Outcome<Self> {
        let bootstrap = addresses(args)?;
        let first = connect_to_any(&security, &bootstrap, args.timeout).await?;
        Ok(Self { bootstrap, ..Self::new(first, Arc::new(security)) })
    }

    /// The cluster of a broker in this process, which connects to the others with that broker's credentials.
    pub async fn of_broker(broker: &Arc<Broker>, timeout: Duration) -> Outcome<Self> {
        let first = in_process::connect(broker, WEB_UI_CLIENT_ID, timeout).await?;
        Ok(Self { own: Some(Arc::clone(broker)), ..Self::new(first, Arc::clone(&broker.peers.security)) })
    }

    fn new(first: BrokerConn, security: Arc<ClientSecurity>) -> Self {
        Self {
            bootstrap: Vec::new(),
            timeout: first.timeout(),
            security,
            own: None,
            first,
            peers: BTreeMap::new(),
            metadata: MetadataResponse::default(),
            coordinators: BTreeMap::new(),
            isolation: Isolation::default(),
            gaps: Gaps::default(),
            permissions: None,
        }
    }

    /// Forgets what is out of date after a pause: metadata, coordinators, errors, and connections that a broker has closed. Continues
    /// with the connection `first` of a user, who has these `permissions`.
    pub fn resume(&mut self, first: BrokerConn, permissions: Option<Permissions>) {
        (self.first, self.permissions) = (first, permissions);
        self.metadata = MetadataResponse::default();
        self.coordinators.clear();
        self.gaps = Gaps::default();
        self.peers.retain(|_, peer| peer.closed().now_or_never().is_none());
    }

    /// Whether a name in another broker's response may be shown, by Kafka's rules.
    pub fn may_describe(&self, kind: ResourceType, name: &str) -> bool {
        self.permissions.as_ref().is_none_or(|permissions| {
            kind == ResourceType::Group && permissions.whole_cluster(Operation::Describe)
                || permissions.allows(Operation::Describe, kind, name)
        })
    }

    /// Closes the connection to a broker after an error: a late response may still come on it.
    pub fn disconnect(&mut self, broker: i32) {
        self.peers.remove(&broker);
    }

    /// New connections to the same cluster.
    pub async fn connect_again(&mut self) -> Outcome<&mut Self> {
        self.peers.clear();
        self.first = connect_to_any(&self.security, &self.bootstrap, self.timeout).await?;
        Ok(self)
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

    /// As [`check`], and names the bootstrap broker.
    pub fn check(&self, what: impl Display, code: i16, message: &Option<StrBytes>) -> Outcome {
        check(what, code, message.as_deref()).map_err(|error| error.at(self.address()))
    }

    /// Sends requests to several brokers at the same time, in the highest version that both sides support, but not above `version_max`.
    pub async fn call_brokers<R: Request>(
        &mut self,
        requests: Vec<(i32, R)>,
        version_max: i16,
    ) -> Vec<(i32, Outcome<R::Response>)> {
        let mut responses = Vec::new();
        let unconnected = requests.iter().map(|(id, _)| *id).filter(|id| !self.peers.contains_key(id));
        let this = &*self;
        for (id, opened) in join_all(unconnected.map(|id| this.open(id).map(move |it| (id, it)))).await {
            match opened {
                Ok(peer) => self.peers.extend([(id, peer)]),
                Err(error) => responses.push((id, Err(error))),
            }
        }
        let calls = self.peers.iter_mut().filter_map(|(id, peer)| {
            let (_, request) = requests.iter().find(|(asked, _)| asked == id)?;
            Some(async move {
                let response = match peer.version_of::<R>() {
                    Ok(version) => peer.call_at(request, version.min(version_max)).await,
                    Err(error) => Err(error),
                };
                (*id, response.map_err(CliError::from))
            })
        });
        responses.extend(join_all(calls).await);
        for (id, _) in responses.iter().filter(|(_, response)| response.is_err()) {
            self.disconnect(*id);
        }
        responses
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

    /// Requests the cluster's metadata: all topics, or only those named. The broker creates missing topics if `create` and its configuration
    /// allow it.
    pub async fn refresh(&mut self, topics: Option<&[&str]>, create: bool) -> Outcome<&MetadataResponse> {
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
        self.metadata = match self.first.call_at(&request, version).await {
            Ok(metadata) => metadata,
            Err(error) if error.is_unreachable() => {
                // The bootstrap broker may be down while others are up.
                self.first =
                    connect_to_any(&self.security, &self.bootstrap, self.timeout).await.map_err(|_| error)?;
                self.first.call_at(&request, version).await?
            }
            Err(error) => return Err(error.into()),
        };
        Ok(&self.metadata)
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
    pub async fn open(&self, id: i32) -> Outcome<BrokerConn> {
        if let Some(error) = self.gaps.unreachable.get(&id) {
            return Err(error.clone());
        }
        // Its advertised address may be one that only clients can use, as in a container.
        if let Some(broker) = self.own.as_ref().filter(|broker| broker.id().get() == id) {
            return Ok(in_process::connect(broker, WEB_UI_CLIENT_ID, self.timeout).await?);
        }
        let broker = self.metadata.brokers.iter().find(|broker| broker.node_id.0 == id);
        let broker = broker.ok_or_else(|| unknown_broker(id))?;
        let address = address_of(broker);
        let client_id = if self.own.is_some() { WEB_UI_CLIENT_ID } else { CLIENT_ID };
        BrokerConn::connect_as(&self.security, &address, client_id, self.timeout).await.map_err(|error| {
            let is_advertised = error.is_unreachable() && !self.bootstrap.contains(&address);
            let error = CliError::from(error);
            if !is_advertised {
                return error;
            }
            error.help(format!(
                "{} responded, but advertises broker {id} as {address}: its advertised.listeners must be reachable from here",
                self.first.address()
            ))
        })
    }

    /// Whether a user can authenticate with this password. `None` if the listener offers SCRAM with none of its `hashes`.
    pub async fn accepts(
        &self,
        user: &str,
        password: &Secret,
        hashes: &BTreeSet<Hash>,
    ) -> Outcome<Option<bool>> {
        // A listener without SASL would log each attempt as a fault.
        for hash in hashes.iter().rev().filter(|_| self.security.credentials().is_some()) {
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
            _ => Err(CliError::failure(format!("topic {name:?} does not exist"))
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

/// The name of a topic in the metadata.
pub fn name_of(topic: &MetadataResponseTopic) -> String {
    topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default()
}

/// Parses the bootstrap list.
pub fn addresses(args: &ConnectArgs) -> Outcome<Vec<String>> {
    let all = args.bootstrap.split(',').map(str::trim).filter(|one| !one.is_empty());
    all.map(|address| check_address(address).map(|()| address.to_owned())).collect()
}

/// The address that a broker advertises, with an IPv6 address in brackets.
pub fn address_of(broker: &metadata_response::MetadataResponseBroker) -> String {
    let (host, port) = (broker.host.as_str(), broker.port);
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The ids of brokers as numbers.
pub fn broker_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

/// The error for a partition that is needed, and may get a leader soon.
pub fn no_leader(topic: &str, partition: i32) -> CliError {
    CliError::new(Exit::Temporary, format!("{topic}-{partition} has no leader now"))
}

pub fn no_such_partition(topic: &MetadataResponseTopic, partition: i32) -> CliError {
    CliError::failure(format!("topic {:?} has no partition {partition}", name_of(topic)))
        .help(format!("its partitions are 0 to {}", topic.partitions.len().saturating_sub(1)))
}

fn unknown_broker(id: i32) -> CliError {
    CliError::new(Exit::Temporary, format!("broker {id} is not in the cluster's metadata"))
        .help("list the brokers: ketcd cluster")
}

/// Refuses everything but HOST and HOST:PORT: URLs, listener names, paths, invalid ports.
fn check_address(address: &str) -> Outcome {
    let after_scheme = address.split_once("://").map_or(address, |(_, rest)| rest);
    let plain = after_scheme.split('/').next().unwrap_or_default();
    let full = with_port(plain);
    let port = full.rsplit_once(':').map_or("", |(_, port)| port);
    let is_port = port.parse::<u16>().is_ok();
    let why = if !is_port {
        format!("{port:?} is not a port from 0 to 65535")
    } else if plain != address {
        "a broker is a host and a port, not a URL or a path".to_owned()
    } else {
        return Ok(());
    };
    let example = if is_port { plain } else { "localhost:9092" };
    Err(CliError::usage(format!("{address:?} is not the address of a broker: {why}"))
        .help(format!("write HOST:PORT: -b {example}")))
}

async fn connect_to_any(
    security: &ClientSecurity,
    bootstrap: &[String],
    timeout: Duration,
) -> Outcome<BrokerConn> {
    let mut error = CliError::usage("the list of brokers is empty").help("name one: -b HOST:PORT");
    for address in bootstrap {
        match BrokerConn::connect_as(security, address, CLIENT_ID, timeout).await {
            Ok(peer) => return Ok(peer),
            Err(failed) => error = failed.into(),
        }
    }
    Err(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_with_scheme_path_or_bad_port_is_refused() {
        for good in ["localhost", "localhost:9092", "::1", "[::1]:9092", "kafka-0.kafka"] {
            assert_eq!(check_address(good), Ok(()), "{good}");
        }
        for bad in ["http://a:9092", "PLAINTEXT://a:9092", "a:9092/", "a:9092/topic"] {
            let error = check_address(bad).unwrap_err();
            assert_eq!(
                (error.exit, error.remedies),
                (Exit::Usage, vec!["write HOST:PORT: -b a:9092".to_owned()])
            );
        }
        for bad in ["a:99999", "a:", "a:kafka"] {
            assert!(check_address(bad).unwrap_err().cause.contains("is not a port"), "{bad}");
        }
    }
}
