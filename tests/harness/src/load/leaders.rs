//! Partition leaders from the brokers' metadata. All clients of a test share them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ketcd::client::BrokerConn;
use parking_lot::Mutex;

use super::history::{History, Op};
use super::reader::Isolation;
use crate::Wait;
use crate::client::{View, ask_on};

/// The newest known leader of each partition, shared by all clients of a test.
pub struct Leaders {
    bootstraps: Vec<String>,
    pub topic: String,
    known: Mutex<Arc<View>>,
    history: Arc<History>,
    /// How long a broker may take to answer before the next one is tried.
    patience: Duration,
    /// Only one request runs at a time; all clients use its answer.
    asking: tokio::sync::Mutex<RefreshState>,
}

#[derive(Default)]
struct RefreshState {
    next: usize,
    last: Option<Instant>,
    peers: BTreeMap<usize, BrokerConn>,
}

impl Leaders {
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

    /// Requests metadata from the next broker, unless the last answer is newer than `fresh`. A broker that
    /// does not answer is skipped.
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
                None => match BrokerConn::connect(&self.bootstraps[number], "directory", self.patience).await
                {
                    Ok(peer) => peer,
                    Err(_) => continue,
                },
            };
            if let Ok(view) = ask_on(&mut peer, &self.topic).await {
                asking.peers.insert(number, peer);
                self.merge(view);
                asking.last = Some(Instant::now());
                return;
            }
        }
    }

    /// Merges newer leader epochs into the known leaders, as clients do (KIP-951).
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
        let mut peer = BrokerConn::connect(&address, "directory", self.patience).await.ok()?;
        super::reader::end(&mut peer, &self.topic, partition, epoch, isolation).await.ok()?.ok()
    }

    /// The latest offset of every partition.
    pub async fn ends(&self) -> BTreeMap<i32, i64> {
        let mut ends = BTreeMap::new();
        let wait = Wait::until("the leaders return their end offsets");
        for &partition in self.view().partitions.keys() {
            let end = loop {
                if let Some(end) = self.latest(partition).await {
                    break end;
                }
                self.refresh(Duration::from_millis(50)).await;
                wait.again(format!("partition {partition}")).await;
            };
            ends.insert(partition, end);
        }
        ends
    }
}
