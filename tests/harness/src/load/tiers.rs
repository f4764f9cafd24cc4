//! Tiered topics under load: their eviction, and a store that goes away.

use std::time::Duration;

use super::faults::{self, InjectedFaults};
use super::{Load, TOPIC};
use crate::bucket::{Action, Bucket};
use crate::{Cluster, client, eventually};

/// Asks ListOffsets for the first offset on the leader's disk.
pub const EARLIEST_LOCAL: i64 = -4;
/// How long a broker may take to answer before the leader is looked up again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a topic with these settings is tiered.
pub fn is_enabled(configs: &[(&str, &str)]) -> bool {
    configs.contains(&("remote.storage.enable", "true"))
}

/// Waits until the leader of a partition has evicted all records below `offset`. Returns its first local
/// offset.
pub async fn until_evicted(brokers: &[String], topic: &str, partition: i32, offset: i64) -> i64 {
    let ask = async || {
        let mut leader =
            client::try_connect(&client::leader_of(brokers, topic, partition).await?).await.ok()?;
        Some(client::list_offset(&mut leader, topic, partition, EARLIEST_LOCAL).await)
    };
    eventually(&format!("{topic}-{partition} evicts the records below {offset}"), async || {
        match tokio::time::timeout(REQUEST_TIMEOUT, ask()).await {
            Ok(Some((0, _, start, _))) if start >= offset => Ok(start),
            answer => Err(format!("error, timestamp, local start and epoch: {answer:?}")),
        }
    })
    .await
}

/// Waits until each of the first `partitions` evicts more records, which needs producers. Returns how many
/// are only in the bucket.
pub async fn until_more_are_evicted(brokers: &[String], topic: &str, partitions: i32) -> i64 {
    let mut starts = Vec::new();
    for partition in 0..partitions {
        starts.push(until_evicted(brokers, topic, partition, 0).await);
    }
    let mut evicted = 0;
    for (partition, start) in (0..).zip(starts) {
        evicted += until_evicted(brokers, topic, partition, start + 1).await;
    }
    evicted
}

/// How the store is away, until [`Bucket::heal`].
#[derive(Debug, Clone, Copy)]
pub enum Outage {
    Refuses,
    Hangs,
    /// It hangs, and applies the calls when it is back, also those of a broker that no longer leads.
    AppliesLate,
}

impl Outage {
    pub const ALL: [Self; 3] = [Self::Refuses, Self::Hangs, Self::AppliesLate];

    pub fn begin(self, bucket: &Bucket) {
        println!("the store goes away: {self:?}");
        match self {
            Self::Refuses => bucket.refuse(),
            Self::Hangs => bucket.hang(),
            Self::AppliesLate => bucket.set_rule(|_| Action::Hold),
        }
    }
}

/// Takes the store away until a call has met that and clients made progress, and kills `victim` meanwhile.
/// Returns when eviction goes on.
pub async fn store_outage(
    cluster: &mut Cluster,
    load: &Load,
    bucket: &Bucket,
    outage: Outage,
    victim: Option<i32>,
    count: &mut InjectedFaults,
) {
    load.at_full_pace(|| outage.begin(bucket)).await;
    let calls = bucket.calls().len();
    eventually("a broker calls the store", async || {
        !bucket.held().is_empty() || bucket.calls().len() > calls
    })
    .await;
    match victim {
        Some(id) => faults::kill(cluster, load, id, count).await,
        None => load.progress(&load.window("while the store is away")).await,
    }
    bucket.heal();
    until_more_are_evicted(&cluster.answering(), TOPIC, load.work.partitions).await;
    count.store_outages += 1;
}
