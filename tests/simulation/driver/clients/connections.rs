//! The connections of one client, and how it finds leaders and coordinators.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use ketcd_base::types::TopicId;
use ketcd_client::messages::{BrokerId, FindCoordinatorRequest, MetadataRequest, TopicName};
use ketcd_client::{BrokerConn, ClientError, Request, StrBytes};
use ketcd_protocol::error::ErrorCode;

use super::{Clients, Need};
use crate::cluster::address;
use crate::history::{Broker, Topic};

/// A client gives a broker more time than a lease lasts.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// Any broker can answer these requests, so a client soon tries another one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The newest metadata that any client has seen.
#[derive(Debug, Default)]
pub struct View {
    /// The partition of each topic by its name, and the first partition of each internal topic.
    pub partitions: BTreeMap<String, Partition>,
    /// The ids of the topics whose names other topics have taken.
    pub replaced: BTreeSet<TopicId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    pub topic: String,
    pub topic_id: TopicId,
    pub index: i32,
    pub leader: Option<Broker>,
    pub epoch: i32,
    pub replicas: Vec<Broker>,
    pub isr: Vec<Broker>,
}

/// Why an attempt has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The request may still arrive.
    NoResponse(String),
    Refused(ErrorCode),
}

pub struct Connections {
    pub clients: &'static Clients,
    open: BTreeMap<Broker, BrokerConn>,
    /// The coordinators by the kind and the name of their key.
    coordinators: BTreeMap<(i8, String), Broker>,
}

/// The coordinator of a group or of a transactional id.
#[derive(Debug, Clone, Copy)]
pub enum Coordinator<'a> {
    Group(&'a str),
    Transactions(&'a str),
}

impl Connections {
    pub const fn new(clients: &'static Clients) -> Self {
        Self { clients, open: BTreeMap::new(), coordinators: BTreeMap::new() }
    }

    pub async fn call<R: Request>(
        &mut self,
        broker: Broker,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Failure> {
        self.call_within(broker, request, version, REQUEST_TIMEOUT).await
    }

    /// Sends a request that each broker can answer at once to a random one.
    pub async fn call_any<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, Failure> {
        let broker = self.clients.random(|random| random.between(1, self.clients.brokers as u64)) as Broker;
        self.call_within(broker, request, version, LOOKUP_TIMEOUT).await
    }

    pub async fn call_coordinator<R: Request>(
        &mut self,
        coordinator: Coordinator<'_>,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Failure> {
        let broker = self.find(coordinator).await?;
        self.call(broker, request, version).await
    }

    /// The broker that is a coordinator. The first question of its kind creates an internal topic.
    pub async fn find(&mut self, coordinator: Coordinator<'_>) -> Result<Broker, Failure> {
        let key = match coordinator {
            Coordinator::Group(group) => (0, group.to_owned()),
            Coordinator::Transactions(id) => (1, id.to_owned()),
        };
        if !self.coordinators.contains_key(&key) {
            let find = FindCoordinatorRequest::default().with_key_type(key.0).with_key(key.1.clone().into());
            let found = self.call_any(&find, 3).await?;
            succeeded(found.error_code)?;
            self.coordinators.insert(key.clone(), found.node_id.0 as Broker);
        }
        Ok(self.coordinators[&key])
    }

    /// The leader of a topic as far as the clients know, and its partition.
    pub fn leader(&self, topic: Topic) -> Result<(Broker, Partition), Failure> {
        let partition = self.clients.view.borrow().partitions.get(&topic.to_string()).cloned();
        let led = partition.and_then(|partition| Some((partition.leader?, partition)));
        led.ok_or(Failure::Refused(ErrorCode::LeaderNotAvailable))
    }

    /// Asks a broker for all partitions, and enters those in the view that are not outdated.
    pub async fn refresh(&mut self) -> Result<Vec<Partition>, Failure> {
        let response = self.call_any(&MetadataRequest::default().with_topics(None), 12).await?;
        let brokers = |ids: &[BrokerId]| ids.iter().map(|id| id.0 as Broker).collect();
        let partitions = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |partition| Partition {
                topic: topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default(),
                topic_id: TopicId::new(topic.topic_id).expect("a topic with partitions has an id"),
                index: partition.partition_index,
                leader: Broker::try_from(partition.leader_id.0).ok(),
                epoch: partition.leader_epoch,
                replicas: brokers(&partition.replica_nodes),
                isr: brokers(&partition.isr_nodes),
            })
        });
        let partitions: Vec<Partition> = partitions.collect();

        let View { partitions: view, replaced } = &mut *self.clients.view.borrow_mut();
        for new in partitions.iter().filter(|one| one.index == 0 && !replaced.contains(&one.topic_id)) {
            if view.get(&new.topic).is_none_or(|old| old.topic_id != new.topic_id || old.epoch <= new.epoch) {
                view.insert(new.topic.clone(), new.clone());
            }
        }
        Ok(partitions)
    }

    /// Pauses after a failure, and looks for the leaders and the coordinators again.
    pub async fn back_off(&mut self) {
        self.coordinators.clear();
        self.clients.think(300).await;
        let _ = self.refresh().await;
    }

    /// Repeats an attempt until it succeeds, fails for good, or its topic is deleted.
    pub async fn persist<T>(
        &mut self,
        what: &'static str,
        need: Need,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let waiting = self.clients.waits.begin(what, need);
        loop {
            if need.topic().is_some_and(|topic| !self.clients.is_live(topic)) {
                return Err(Failure::Refused(ErrorCode::UnknownTopicOrPartition));
            }
            match attempt(self).await {
                Err(failure) if failure.is_retriable() => waiting.note_error(failure.to_string()),
                result => return result,
            }
            self.back_off().await;
        }
    }

    pub fn disconnect(&mut self) {
        self.open.clear();
    }

    async fn call_within<R: Request>(
        &mut self,
        broker: Broker,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, Failure> {
        let mut connection = match self.open.remove(&broker) {
            Some(open) => open,
            None => BrokerConn::connect(&address(broker).to_string(), "simulation", timeout).await?,
        };
        let response = connection.call_within(request, version, timeout).await?;
        self.open.insert(broker, connection);
        Ok(response)
    }
}

impl Failure {
    fn is_retriable(&self) -> bool {
        match self {
            Self::NoResponse(_) => true,
            Self::Refused(error) => error.retriable() || *error == ErrorCode::ConcurrentTransactions,
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::NoResponse(error.to_string())
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.to_string()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoResponse(reason) => f.write_str(reason),
            Self::Refused(error) => f.write_str(error.name()),
        }
    }
}

/// The result that an error code stands for.
pub fn succeeded(code: i16) -> Result<(), Failure> {
    let error = ErrorCode::from_code(code).expect("an error code of Kafka");
    if error.is_none() { Ok(()) } else { Err(Failure::Refused(error)) }
}

pub fn name(topic: impl ToString) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_string()))
}
