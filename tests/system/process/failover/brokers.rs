//! A cluster of three brokers, and access to their keys in etcd.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use etcd_client::{Client, DeleteOptions, GetOptions, KeyValue};
use harness::cluster::{Options, PREFIX};
use harness::{Broker, Cluster, client, eventually};
use ketcd::client::messages::BrokerId;
use ketcd::client::messages::create_topics_request::CreatableReplicaAssignment;
use ketcd::protocol::error::ErrorCode;
use rustix::process::Signal;
use serde_json::Value;

use crate::process::or_skip;

/// A partition's record in etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub leader: Option<i64>,
    pub leader_epoch: i64,
    pub isr: Vec<i64>,
    pub elr: Vec<i64>,
    pub why: String,
}

pub struct Brokers {
    cluster: Cluster,
    client: Client,
}

impl Deref for Brokers {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Brokers {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl Brokers {
    /// Starts brokers 1, 2 and 3 with additional settings, and waits until they watch each other. `None`: the
    /// test is skipped.
    ///
    /// Lease and replica lag time are longer than any wait, so no test passes or fails because one of them
    /// ends.
    pub async fn start(settings: &[&str]) -> Option<Self> {
        let common =
            ["default.replication.factor=1", "min.insync.replicas=1", "auto.leader.rebalance.enable=false"];
        let settings = common.iter().chain(settings).map(ToString::to_string).collect();
        let cluster = or_skip(Cluster::start(Options { settings, ..Options::default() }).await)?;
        cluster.until_watching().await;
        Some(Self { client: cluster.etcd.client().await, cluster })
    }

    pub fn node(&self, id: i32) -> &Broker {
        &self.brokers[&id]
    }

    pub fn bootstrap(&self, id: i32) -> String {
        self.node(id).bootstrap()
    }

    pub fn signal(&self, id: i32, signal: Signal) {
        self.node(id).signal(signal);
    }

    /// The sum of a metric over the given brokers, which must run.
    pub fn total(&self, ids: &[i32], metric: &str) -> f64 {
        ids.iter().map(|id| self.brokers[id].metric(metric)).sum()
    }

    async fn keys(&self, below: &str) -> Vec<(String, Value, i64)> {
        let all = GetOptions::new().with_prefix();
        let found = self.client.clone().get(format!("{PREFIX}{below}"), Some(all)).await.unwrap();
        let read = |kv: &KeyValue| {
            (
                kv.key_str().unwrap().to_owned(),
                serde_json::from_slice(kv.value()).unwrap(),
                kv.create_revision(),
            )
        };
        found.kvs().iter().map(read).collect()
    }

    /// Deletes a registration, as a broker that considers `id` dead would.
    pub async fn delete_registration(&self, id: i32) {
        self.client.clone().delete(format!("{PREFIX}brokers/live/{id}"), None).await.unwrap();
    }

    /// Deletes all topics from etcd.
    pub async fn forget_topics(&self) {
        for keys in ["topics/", "partitions/"] {
            let all = DeleteOptions::new().with_prefix();
            self.client.clone().delete(format!("{PREFIX}{keys}"), Some(all)).await.unwrap();
        }
    }

    /// Waits until `count` brokers have set the logs of a deleted topic aside.
    pub async fn until_kept_by(&self, count: usize) {
        let is_kept =
            |topic: &Value| topic["undo"]["kept_by"].as_array().is_some_and(|ids| ids.len() == count);
        eventually("the logs are kept", async || {
            self.keys("topics/").await.iter().any(|(_, topic, _)| is_kept(topic))
        })
        .await;
    }

    /// Ids of the registered brokers.
    pub async fn live(&self) -> Vec<i64> {
        self.registrations().await.into_keys().collect()
    }

    /// Epochs and values of the registered brokers.
    pub async fn registrations(&self) -> BTreeMap<i64, (i64, Value)> {
        let keys = self.keys("brokers/live/").await;
        let id = |key: &str| key.rsplit('/').next().unwrap().parse().unwrap();
        keys.into_iter().map(|(key, value, created)| (id(&key), (created, value))).collect()
    }

    /// The records of all partitions of the only topic that has such records, by partition.
    pub async fn records(&self) -> BTreeMap<i32, Record> {
        let ids = |value: &Value| {
            let entries = value.as_array().cloned().unwrap_or_default();
            entries.iter().map(|entry| entry["id"].as_i64().unwrap()).collect()
        };
        let keys = self.keys("partitions/").await;
        let read = keys.into_iter().map(|(key, value, _)| {
            let partition = key.rsplit('/').next().unwrap().parse().unwrap();
            let record = Record {
                leader: value["leader"]["id"].as_i64(),
                leader_epoch: value["leader_epoch"].as_i64().unwrap(),
                isr: ids(&value["isr"]),
                elr: ids(&value["elr"]),
                why: value["why"].as_str().unwrap_or_default().to_owned(),
            };
            (partition, record)
        });
        read.collect()
    }

    /// Waits until `wanted` returns true for the partition records.
    pub async fn records_until(
        &self,
        what: &str,
        wanted: impl Fn(&BTreeMap<i32, Record>) -> bool,
    ) -> BTreeMap<i32, Record> {
        eventually(what, async || {
            let records = self.records().await;
            if wanted(&records) {
                Ok(records)
            } else {
                Err(format!("{records:#?}\n{:?}", self.registrations().await))
            }
        })
        .await
    }

    /// Creates a topic with these replicas through broker `by`, and waits until every live broker has it in
    /// its metadata.
    pub async fn create_topic(&self, by: i32, name: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) {
        let assignment = (0..).zip(replicas).map(|(index, ids)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(ids.iter().map(|id| BrokerId(*id)).collect())
        });
        let topic = client::new_topic(name, -1, -1, configs).with_assignments(assignment.collect());
        client::create_on(&[vec![self.bootstrap(by)], self.answering()].concat(), topic).await;
    }

    /// Sets or deletes a dynamic configuration key of one broker.
    pub async fn alter_broker(&self, by: i32, broker: i32, key: &str, value: Option<&str>) {
        let bootstrap = self.bootstrap(by);
        let broker = broker.to_string();
        let (code, message) =
            client::alter_config(&bootstrap, (client::BROKER, &broker), key, value).await.unwrap();
        assert_eq!(code, ErrorCode::None, "{message}");
    }

    /// Checks that no unexpected error occurred.
    pub fn assert_no_errors_logged(&self) {
        for (id, node) in &self.brokers {
            let output = node.output();
            for bad in ["panicked", "ERROR", "breach"] {
                assert!(!output.contains(bad), "broker {id} logged {bad:?}:\n{output}");
            }
        }
    }
}

/// All partitions have a leader other than `id`.
pub fn all_led_without(id: i64) -> impl Fn(&BTreeMap<i32, Record>) -> bool {
    move |records| {
        !records.is_empty() && records.values().all(|record| record.leader.is_some_and(|leader| leader != id))
    }
}
