//! The load, and what must hold after a restore.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use harness::client::{self, now_ms, produce_request};
use harness::{Wait, eventually, pause};
use ketcd::protocol::records::{BatchBuilder, NewRecord};

use super::Operator;

/// Begins the message of a broken invariant, as opposed to a step that failed.
pub const BROKEN: &str = "broken:";
/// All records are older than this retention, so a topic that has it loses them.
pub const SHORT_MS: &str = "3600000";
/// They are also older than the default retention, but younger than this one.
pub const LONG_MS: &str = "864000000";
const AGE_MS: i64 = 8 * 86_400_000;
/// Between two rounds of the load.
const PACE: Duration = Duration::from_millis(100);
/// The load gives a write up after this time: the leader may be gone.
const WRITE_LIMIT: Duration = Duration::from_secs(2);

/// What the operator expects of a topic.
#[derive(Debug, Default)]
pub struct Topic {
    pub is_deleted: bool,
    /// The operator knows that it has the short retention.
    pub is_short: bool,
    pub is_tiered: bool,
    /// A restore has printed that it turns tiering off.
    pub may_have_lost_tiering: bool,
    /// etcd has lost changes, or a restore has turned tiering off. The metadata may then lack that uncopied
    /// records have expired.
    pub may_have_unknown_expiry: bool,
    /// Grows whenever records are given up. A write that began before is not counted.
    given_up: u32,
    /// Values by partition and offset.
    acknowledged: BTreeMap<(i32, i64), String>,
}

impl Topic {
    pub fn new(is_short: bool) -> Self {
        Self { is_short, ..Self::default() }
    }

    /// The first acknowledged offset of each partition.
    pub fn first_offsets(&self) -> BTreeMap<i32, i64> {
        self.acknowledged.keys().rev().copied().collect()
    }

    pub fn give_up(&mut self) {
        self.given_up += 1;
        self.acknowledged.clear();
    }

    /// Stops expecting the records at their offsets, and returns their values.
    pub fn take_values(&mut self) -> Vec<String> {
        let values = self.acknowledged.values().cloned().collect();
        self.give_up();
        values
    }

    pub fn has_records(&self) -> bool {
        !self.acknowledged.is_empty()
    }
}

type Topics = BTreeMap<String, Topic>;

/// The topics with their acknowledged records. The load writes to all of them until this is dropped.
pub struct Records {
    topics: Arc<Mutex<Topics>>,
    brokers: Vec<String>,
}

impl Records {
    pub fn start(brokers: Vec<String>) -> Self {
        let topics = Arc::default();
        tokio::spawn(load(Arc::downgrade(&topics), brokers.clone()));
        Self { topics, brokers }
    }

    pub fn topics(&self) -> MutexGuard<'_, Topics> {
        self.topics.lock().unwrap()
    }

    /// The names of the topics that are deleted, or of the others.
    pub fn names(&self, is_deleted: bool) -> Vec<String> {
        self.topics()
            .iter()
            .filter(|(_, topic)| topic.is_deleted == is_deleted)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Waits until each partition of a topic has taken a write.
    pub async fn write_to_all(&self, topic: &str) {
        client::until_in_sync(&self.brokers, topic).await;
        for partition in client::view(&self.brokers, topic).await.partitions.into_keys() {
            self.write_to(&self.brokers, topic, partition).await;
        }
    }

    /// Waits until the leader that these `brokers` name has taken a write.
    pub async fn write_to(&self, brokers: &[String], topic: &str, partition: i32) {
        eventually(&format!("{BROKEN} {topic}-{partition} takes a write"), async || {
            let leader = client::elected(brokers, topic, partition).await;
            write(&self.topics, &leader, topic, partition).await
        })
        .await;
    }

    /// Reads all acknowledged records of a topic.
    pub async fn check(&self, topic: &str) {
        let expected = self.topics()[topic].acknowledged.clone();
        let mut found = BTreeMap::new();
        for partition in client::view(&self.brokers, topic).await.partitions.into_keys() {
            let offsets = || expected.keys().filter(|(of, _)| *of == partition).map(|(_, offset)| *offset);
            let Some(mut next) = offsets().min() else { continue };
            let Some(last) = offsets().max() else { continue };
            let wait = Wait::until(&format!("{topic}-{partition} is read"));
            while next <= last {
                let mut leader =
                    client::connect(&client::elected(&self.brokers, topic, partition).await).await;
                let response = client::fetch(&mut leader, topic, partition, next).await;
                let error = client::code(response.error_code);
                let records = client::records_of(response.records.as_ref());
                match records.last() {
                    Some(record) => next = record.offset + 1,
                    None if error.retriable() => wait.again(format!("{error:?}")).await,
                    // The broker still loads them from the bucket.
                    None if response.error_code == 0 && next < response.high_watermark => {
                        wait.again("no records").await
                    }
                    None => break,
                }
                found.extend(records.into_iter().map(|record| ((partition, record.offset), record.value)));
            }
        }
        let lost: Vec<_> =
            expected.iter().filter(|(at, value)| found.get(*at) != Some(*value)).map(|(at, _)| at).collect();
        assert!(
            lost.is_empty(),
            "{BROKEN} {topic} lacks {} acknowledged records, from {:?}",
            lost.len(),
            lost.first()
        );
    }
}

async fn load(topics: Weak<Mutex<Topics>>, brokers: Vec<String>) {
    for broker in brokers.iter().cycle() {
        let Some(topics) = topics.upgrade() else { return };
        let names: Vec<String> = topics.lock().unwrap().keys().cloned().collect();
        for name in names {
            let Ok(Ok(view)) = tokio::time::timeout(WRITE_LIMIT, client::ask(broker, &name)).await else {
                break;
            };
            for (index, partition) in &view.partitions {
                if let Some(leader) = view.brokers.get(&partition.leader) {
                    write(&topics, leader, &name, *index).await;
                }
            }
        }
        pause(PACE).await;
    }
}

/// A batch of one old record. Its value is also its key, so compaction removes none.
pub fn batch_of(value: &str) -> Bytes {
    let bytes = Some(value.as_bytes());
    let mut batch = BatchBuilder::new();
    batch.push(NewRecord { timestamp: now_ms() - AGE_MS, key: bytes, value: bytes, headers: &[] }).unwrap();
    batch.build()
}

/// Writes one record with acks=all, and notes it if it is acknowledged.
async fn write(topics: &Mutex<Topics>, leader: &str, topic: &str, partition: i32) -> Option<()> {
    let given_up = topics.lock().unwrap().get(topic)?.given_up;
    let value = uuid::Uuid::new_v4().to_string();

    let request = produce_request(topic, partition, -1, Some(batch_of(&value)));
    let send = async { client::try_connect(leader).await?.call_at(&request, 12).await };
    let response = tokio::time::timeout(WRITE_LIMIT, send).await.ok()?.ok()?;
    let response =
        response.responses[0].partition_responses.iter().find(|response| response.error_code == 0)?;
    let mut topics = topics.lock().unwrap();
    if let Some(topic) = topics.get_mut(topic).filter(|topic| topic.given_up == given_up && !topic.is_short) {
        let earlier =
            topic.acknowledged.entry((partition, response.base_offset)).or_insert_with(|| value.clone());
        // The check then misses the earlier record.
        if *earlier != value {
            earlier.push_str(", whose offset was given twice");
        }
    }
    Some(())
}

impl Operator {
    /// Checks a cluster that is healthy.
    pub(super) async fn check(&mut self) {
        for topic in self.records.names(false) {
            let described = self.attempt(&format!("topic describe {topic} -o json")).ok();
            let is_short = described.contains(SHORT_MS);
            assert!(
                !is_short || self.records.topics()[&topic].is_short,
                "{BROKEN} {topic} has a shorter retention"
            );
            if !is_short && self.records.topics()[&topic].is_short {
                self.set_retention(&topic, "-1").await;
            }
            self.check_tiering(&topic, &described).await;
            self.records.write_to_all(&topic).await;
        }
        self.until_evicted().await;
        for topic in self.records.names(false) {
            self.records.check(&topic).await;
        }
        let acls = self.attempt("acl list -o json").ok();
        let has_acl = |user: &String| acls.contains(&format!("\"User:{user}\""));
        assert!(!self.revoked.iter().any(has_acl), "{BROKEN} an ACL of {:?} is back: {acls}", self.revoked);
        self.allowed.retain(has_acl);
        self.take_producer_ids().await;
        self.cluster.assert_all_well();
    }

    /// Takes a producer id from each broker.
    async fn take_producer_ids(&mut self) {
        for broker in self.cluster.bootstraps() {
            let id = client::Producer::new(&broker, "", 0, 0).await.id;
            assert!(self.producer_ids.insert(id), "{BROKEN} producer id {id} was handed out twice");
        }
    }
}
