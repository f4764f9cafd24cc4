//! What brokers say about each other and about a topic.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{BrokerId, MetadataRequest};
use ketcd::client::{BrokerConn, ClientError};

use super::{named, try_connect};
use crate::Wait;

/// How long a broker may take to answer before the next one is asked: it may be frozen or cut off.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The last version that identifies topics by name.
const METADATA_VERSION: i16 = 12;

/// One partition of the topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionView {
    pub error: i16,
    pub leader: i32,
    pub epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

/// The metadata that one broker returned.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    pub brokers: BTreeMap<i32, String>,
    pub controller: i32,
    pub partitions: BTreeMap<i32, PartitionView>,
}

impl View {
    /// The partitions that a broker leads.
    pub fn led_by(&self, broker: i32) -> Vec<i32> {
        self.partitions.iter().filter(|(_, p)| p.leader == broker).map(|(&number, _)| number).collect()
    }

    /// Whether the topic exists and every partition has a leader.
    pub fn is_led(&self) -> bool {
        !self.partitions.is_empty() && self.partitions.values().all(|p| p.leader >= 0)
    }

    /// Whether every partition has a leader and all of its replicas in sync.
    pub fn is_in_sync(&self) -> bool {
        self.is_led() && self.partitions.values().all(|p| p.isr.len() == p.replicas.len())
    }
}

/// Requests the metadata of a topic from a broker that must answer.
pub async fn ask(bootstrap: &str, topic: &str) -> Result<View, ClientError> {
    ask_on(&mut try_connect(bootstrap).await?, topic).await
}

/// [`ask`] on an open connection.
pub async fn ask_on(peer: &mut BrokerConn, topic: &str) -> Result<View, ClientError> {
    let topic = MetadataRequestTopic::default().with_name(Some(named(topic)));
    let request =
        MetadataRequest::default().with_allow_auto_topic_creation(false).with_topics(Some(vec![topic]));
    let response = peer.call_at(&request, METADATA_VERSION).await?;
    let brokers = response.brokers.iter().map(|broker| {
        let host = broker.host.as_str();
        let port = broker.port;
        (
            broker.node_id.0,
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
        )
    });
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| {
        let replicas = ids(&p.replica_nodes);
        let isr = ids(&p.isr_nodes);
        (
            p.partition_index,
            PartitionView {
                error: p.error_code,
                leader: p.leader_id.0,
                epoch: p.leader_epoch,
                replicas,
                isr,
            },
        )
    });
    Ok(View {
        brokers: brokers.collect(),
        controller: response.controller_id.0,
        partitions: partitions.collect(),
    })
}

/// [`ask`] as one attempt of `wait`. A connection to an address that is gone would otherwise use up the whole
/// wait.
async fn ask_briefly(wait: &Wait, bootstrap: &str, topic: &str) -> Result<View, String> {
    let asked = tokio::time::timeout(REQUEST_TIMEOUT + wait.elapsed() / 4, ask(bootstrap, topic)).await;
    asked.map_err(|late| late.to_string())?.map_err(|error| error.to_string())
}

/// The metadata of a topic from the first broker that answers.
pub async fn view(bootstraps: &[String], topic: &str) -> View {
    let wait = Wait::until("a broker answers");
    loop {
        for bootstrap in bootstraps {
            if let Ok(view) = ask_briefly(&wait, bootstrap, topic).await {
                return view;
            }
        }
        wait.again(bootstraps.join(",")).await;
    }
}

/// Waits until the [`view`] is as wanted, and returns it.
pub async fn until(
    bootstraps: &[String],
    topic: &str,
    what: &str,
    mut holds: impl FnMut(&View) -> bool,
) -> View {
    let wait = Wait::until(what);
    loop {
        let view = view(bootstraps, topic).await;
        if holds(&view) {
            return view;
        }
        wait.again(format!("{view:?}")).await;
    }
}

/// Waits until the view of every broker is as wanted.
pub async fn until_all(bootstraps: &[String], topic: &str, what: &str, holds: impl Fn(&View) -> bool) {
    let wait = Wait::until(what);
    'all: loop {
        for bootstrap in bootstraps {
            let view = ask_briefly(&wait, bootstrap, topic).await;
            if !view.as_ref().is_ok_and(&holds) {
                wait.again(format!("{bootstrap}: {view:?}")).await;
                continue 'all;
            }
        }
        return;
    }
}

/// Waits until every broker reports all replicas of a topic as in sync.
pub async fn until_in_sync(bootstraps: &[String], topic: &str) {
    until_all(bootstraps, topic, &format!("all replicas of {topic} are in sync"), View::is_in_sync).await;
}

/// The address of a partition's leader, if it has one.
pub async fn leader_of(bootstraps: &[String], topic: &str, partition: i32) -> Option<String> {
    let mut view = view(bootstraps, topic).await;
    view.brokers.remove(&view.partitions.get(&partition)?.leader)
}

/// As [`leader_of`], but waits for an election.
pub async fn elected(bootstraps: &[String], topic: &str, partition: i32) -> String {
    let leader = |view: &View| view.brokers.get(&view.partitions.get(&partition)?.leader).cloned();
    let view = until(bootstraps, topic, "a leader is elected", |view| leader(view).is_some()).await;
    leader(&view).expect("it was there")
}

/// The in-sync replicas of a partition according to this broker; none if it does not know the partition.
pub async fn in_sync(bootstrap: &str, topic: &str, partition: i32) -> Vec<i32> {
    let mut view = ask(bootstrap, topic).await.expect("the broker answers");
    view.partitions.remove(&partition).unwrap_or_default().isr
}
