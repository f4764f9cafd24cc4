//! Partition leaders from the brokers' metadata. All clients of a test share this directory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::peer::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ketcd::protocol::peer::messages::metadata_request::MetadataRequestTopic;
use ketcd::protocol::peer::messages::{CreateTopicsRequest, MetadataRequest, TopicName};
use ketcd::protocol::peer::{Peer, PeerError, StrBytes};
use parking_lot::Mutex;

use crate::cluster::PATIENCE;
use crate::history::{History, Op};
use crate::reader::Isolation;

/// How long a metadata request may take.
pub const ANSWER_DEADLINE: Duration = Duration::from_secs(2);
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

    /// Whether every partition has all of its replicas in sync.
    pub fn is_whole(&self) -> bool {
        !self.partitions.is_empty()
            && self.partitions.values().all(|p| p.leader >= 0 && p.isr.len() == p.replicas.len())
    }
}

pub fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

pub fn code(raw: i16) -> ErrorCode {
    ErrorCode::from_code(raw).expect("a Kafka error code")
}

/// Requests the metadata of a topic from one broker.
pub async fn ask(bootstrap: &str, topic: &str) -> Result<View, PeerError> {
    let mut peer = Peer::connect(bootstrap, "directory", ANSWER_DEADLINE).await?;
    view_of(&mut peer, topic).await
}

async fn view_of(peer: &mut Peer, topic: &str) -> Result<View, PeerError> {
    let request = MetadataRequest::default()
        .with_allow_auto_topic_creation(false)
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(TopicName(text(topic))))]));
    let answer = peer.call_at(&request, METADATA_VERSION).await?;
    let brokers = answer.brokers.iter().map(|b| (b.node_id.0, format!("{}:{}", b.host, b.port))).collect();
    let ids = |ids: &[ketcd::protocol::peer::messages::BrokerId]| ids.iter().map(|id| id.0).collect();
    let partitions = answer.topics.first().map(|topic| {
        let partitions = topic.partitions.iter().map(|p| {
            let view = PartitionView {
                error: p.error_code,
                leader: p.leader_id.0,
                epoch: p.leader_epoch,
                replicas: ids(&p.replica_nodes),
                isr: ids(&p.isr_nodes),
            };
            (p.partition_index, view)
        });
        partitions.collect()
    });
    Ok(View { brokers, controller: answer.controller_id.0, partitions: partitions.unwrap_or_default() })
}

/// Creates a topic like an admin client: retriable errors are retried.
pub async fn create_topic(
    bootstraps: &[String],
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: &[(&str, &str)],
) {
    let configs = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic]);
    let deadline = Instant::now() + PATIENCE;
    loop {
        let mut peer = Peer::connect(&bootstraps[0], "cluster-test", PATIENCE).await.unwrap();
        let answer = peer.call(&request).await.unwrap();
        let result = &answer.topics[0];
        match code(result.error_code) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => return,
            // The controller does not have all brokers yet.
            ErrorCode::InvalidReplicationFactor => {}
            error => assert!(error.retriable(), "{error:?}: {:?}", result.error_message),
        }
        assert!(Instant::now() < deadline, "{name} is not created: {result:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The metadata of a topic from the first broker that answers.
pub async fn view(bootstraps: &[String], topic: &str) -> View {
    let deadline = Instant::now() + PATIENCE;
    loop {
        for bootstrap in bootstraps {
            if let Ok(view) = ask(bootstrap, topic).await {
                return view;
            }
        }
        assert!(Instant::now() < deadline, "no broker answers");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until one broker's view is as wanted. Returns the view and the time that took.
pub async fn until(
    bootstraps: &[String],
    topic: &str,
    what: &str,
    limit: Duration,
    mut holds: impl FnMut(&View) -> bool,
) -> (View, Duration) {
    let begun = Instant::now();
    loop {
        let view = view(bootstraps, topic).await;
        if holds(&view) {
            return (view, begun.elapsed());
        }
        assert!(begun.elapsed() < limit, "not within {limit:?}: {what}\n{view:#?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until every broker reports all replicas of a topic as in sync.
pub async fn until_whole(bootstraps: &[String], topic: &str, limit: Duration) -> Duration {
    let begun = Instant::now();
    loop {
        let mut seen = BTreeMap::new();
        for bootstrap in bootstraps {
            seen.insert(bootstrap, ask(bootstrap, topic).await.ok());
        }
        if seen.values().all(|view| view.as_ref().is_some_and(View::is_whole)) {
            return begun.elapsed();
        }
        assert!(begun.elapsed() < limit, "under-replicated for {limit:?}: {seen:#?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The newest known leader of each partition, shared by all clients of a test.
pub struct Directory {
    bootstraps: Vec<String>,
    pub topic: String,
    known: Mutex<Arc<View>>,
    history: Arc<History>,
    /// How long a broker may take to answer before the next one is tried.
    patience: Duration,
    /// Only one request runs at a time; all clients use its answer.
    asking: tokio::sync::Mutex<Asking>,
}

#[derive(Default)]
struct Asking {
    next: usize,
    last: Option<Instant>,
    peers: BTreeMap<usize, Peer>,
}

impl Directory {
    pub fn new(bootstraps: &[String], topic: &str, patience: Duration, history: &Arc<History>) -> Arc<Self> {
        Arc::new(Self {
            bootstraps: bootstraps.to_vec(),
            topic: topic.to_owned(),
            known: Mutex::default(),
            history: Arc::clone(history),
            patience,
            asking: tokio::sync::Mutex::default(),
        })
    }

    /// The address of some broker, a different one each time.
    pub async fn some_broker(&self) -> String {
        let mut asking = self.asking.lock().await;
        asking.next += 1;
        self.bootstraps[asking.next % self.bootstraps.len()].clone()
    }

    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.known.lock())
    }

    /// Leader, its address, and the leader epoch of a partition.
    pub fn leader(&self, partition: i32) -> Option<(i32, String, i32)> {
        let view = self.view();
        let known = view.partitions.get(&partition)?;
        Some((known.leader, view.brokers.get(&known.leader)?.clone(), known.epoch))
    }

    /// Requests metadata from the next broker, unless the last answer is newer than `fresh`. A broker that does not answer is skipped.
    pub async fn refresh(&self, fresh: Duration) {
        let mut asking = self.asking.lock().await;
        if asking.last.is_some_and(|last| last.elapsed() < fresh) {
            return;
        }
        for _ in 0..self.bootstraps.len() {
            asking.next += 1;
            let number = asking.next % self.bootstraps.len();
            let mut peer = match asking.peers.remove(&number) {
                Some(peer) => peer,
                None => match Peer::connect(&self.bootstraps[number], "directory", self.patience).await {
                    Ok(peer) => peer,
                    Err(_) => continue,
                },
            };
            if let Ok(view) = view_of(&mut peer, &self.topic).await {
                asking.peers.insert(number, peer);
                self.merge(view);
                asking.last = Some(Instant::now());
                return;
            }
        }
    }

    /// Merges newer leader epochs into the directory, as clients do (KIP-951).
    fn merge(&self, mut view: View) {
        let mut known = self.known.lock();
        for (number, partition) in &mut view.partitions {
            let before = known.partitions.get(number);
            if let Some(before) = before.filter(|before| before.epoch > partition.epoch) {
                *partition = before.clone();
            } else if before
                .is_none_or(|before| before.leader != partition.leader || before.epoch != partition.epoch)
            {
                let op = Op::Leader { partition: *number, leader: partition.leader, epoch: partition.epoch };
                self.history.note("directory", op);
            }
        }
        for (id, address) in &known.brokers {
            view.brokers.entry(*id).or_insert_with(|| address.clone());
        }
        *known = Arc::new(view);
    }
}

impl Directory {
    /// The latest offset of a partition, if its leader returns one.
    pub async fn latest(&self, partition: i32) -> Option<i64> {
        self.end(partition, Isolation::ReadUncommitted).await
    }

    /// The last stable offset of a partition, if its leader returns one.
    pub async fn stable(&self, partition: i32) -> Option<i64> {
        self.end(partition, Isolation::ReadCommitted).await
    }

    async fn end(&self, partition: i32, isolation: Isolation) -> Option<i64> {
        let (_, address, epoch) = self.leader(partition)?;
        let mut peer = Peer::connect(&address, "directory", self.patience).await.ok()?;
        crate::reader::end(&mut peer, &self.topic, partition, epoch, isolation).await.ok()?.ok()
    }

    /// The latest offset of every partition.
    pub async fn ends(&self) -> BTreeMap<i32, i64> {
        let mut ends = BTreeMap::new();
        let deadline = Instant::now() + PATIENCE;
        for &partition in self.view().partitions.keys() {
            let end = loop {
                if let Some(end) = self.latest(partition).await {
                    break end;
                }
                assert!(Instant::now() < deadline, "no broker returns the end offset of {partition}");
                self.refresh(Duration::from_millis(50)).await;
                tokio::time::sleep(Duration::from_millis(30)).await;
            };
            ends.insert(partition, end);
        }
        ends
    }
}
