//! The check after each accident. Each replica leads in turn and is read completely, because a bad follower
//! would otherwise stay hidden.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_client::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ketcd_client::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, ListPartitionReassignmentsRequest,
};

use super::health::HEALING_MAX;
use super::{Operator, REPLICAS};
use crate::checker::Rule;
use crate::clients::reader::{LATEST, Reader, list_offset};
use crate::clients::{Connections, Failure, Pace, Partition, name, succeeded};
use crate::history::{Accident, Topic, TopicKind};
use crate::journal::{check, fail, note, now, pause};

/// How long a reader may get no further before the operator asks health again.
const READING_MAX: Duration = Duration::from_secs(10);

impl Operator {
    pub(super) async fn audit(&self, accident: Option<&Accident>) {
        self.clients.pace.set(Pace::Brisk);
        self.settle().await;
        let mut ends = BTreeMap::new();
        for _ in 0..REPLICAS {
            self.persist_in(async || self.rotate_replicas().await).await;
            ends = self.persist_in(async || self.read_from_preferred_leaders().await).await;
        }
        self.persist_in(async || {
            self.look().await.map_err(String::from).and_then(|_| self.check_internal_topics())
        })
        .await;
        self.persist_in(async || self.check_replicas().await).await;
        self.persist_in(async || self.check_deletions().await).await;
        self.insist("cluster elect").await;
        self.were_several_down.set(false);
        self.persist_in(async || self.check_deliveries(&ends)).await;
        self.settle().await;

        for (topic, end) in ends {
            self.end_exposure(topic, end, accident);
        }
        self.has_seen_loss.set(false);
        self.clients.pace.set(Pace::Usual);
    }

    /// Waits until the next accident cannot hit the only replica in sync, unless a partition has no other.
    pub(super) async fn until_records_have_two_copies(&self) {
        self.persist_in(async || {
            let partitions = self.look().await?;
            let single = partitions.iter().find(|one| one.isr.len() < one.replicas.len().min(2));
            single.map_or(Ok(()), |single| Err(format!("only one replica is in sync: {single:?}")))
        })
        .await;
    }

    /// The topics that are being moved.
    pub(super) async fn reassignments(&self) -> Result<Vec<String>, Failure> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let response = Connections::new(self.clients).call_any(&request, 0).await?;
        succeeded(response.error_code)?;
        Ok(response.topics.iter().map(|topic| topic.name.to_string()).collect())
    }

    /// Repeats a part of the audit until it succeeds. A read may be the first to meet damage, so the operator
    /// follows the advice of health in between.
    async fn persist_in<T>(&self, attempt: impl AsyncFn() -> Result<T, String>) -> T {
        let began = now();
        loop {
            let obstacle = match attempt().await {
                Ok(result) => return result,
                Err(obstacle) => obstacle,
            };
            note(format_args!("the audit waits: {obstacle}"));
            if now() - began > HEALING_MAX {
                fail(Rule::NotHealed.broken(obstacle));
            }
            pause(500 + (now() - began).as_millis() as u64 / 4).await;
            if now() - began > Duration::from_secs(3) {
                self.settle().await;
            }
        }
    }

    /// Makes the second replica of each partition its preferred leader.
    async fn rotate_replicas(&self) -> Result<(), String> {
        let mut topics = BTreeMap::<String, Vec<ReassignablePartition>>::new();
        for Partition { topic, index, mut replicas, .. } in self.look().await? {
            replicas.rotate_left(1);
            let replicas = Some(replicas.into_iter().map(|broker| BrokerId(broker as i32)).collect());
            let partition =
                ReassignablePartition::default().with_partition_index(index).with_replicas(replicas);
            topics.entry(topic).or_default().push(partition);
        }
        let topic = |(topic, partitions)| {
            ReassignableTopic::default().with_name(name(topic)).with_partitions(partitions)
        };
        let request = AlterPartitionReassignmentsRequest::default()
            .with_topics(topics.into_iter().map(topic).collect());
        Ok(succeeded(Connections::new(self.clients).call_any(&request, 0).await?.error_code)?)
    }

    /// Elects the preferred leaders, and reads all topics with both isolation levels. Returns their ends.
    async fn read_from_preferred_leaders(&self) -> Result<BTreeMap<Topic, i64>, String> {
        let mut connections = Connections::new(self.clients);
        pause(200).await;
        connections.call_any(&ElectLeadersRequest::default().with_topic_partitions(None), 2).await?;
        pause(500).await;
        let partitions = self.look().await?;
        if let Some(other) = partitions.iter().find(|one| one.leader != one.replicas.first().copied()) {
            return Err(format!("the preferred replica does not lead {other:?}"));
        }

        let mut ends = BTreeMap::new();
        for topic in self.clients.live_topics() {
            let (leader, _) = connections.leader(topic)?;
            let end = self
                .read_whole(&mut connections, topic)
                .await
                .map_err(|obstacle| format!("{topic}: {obstacle}"))?;
            if connections.leader(topic)?.0 != leader {
                return Err(format!("broker {leader} has given up {topic} while it was read"));
            }
            ends.insert(topic, end);
        }
        Ok(ends)
    }

    async fn read_whole(&self, connections: &mut Connections, topic: Topic) -> Result<i64, String> {
        let ledger = &self.clients.ledger;
        let known = ledger.borrow().offsets(topic).last().map_or(0, |last| last + 1);
        let end = list_offset(connections, topic, LATEST).await?;
        if end < known && !ledger.borrow().is_exposed(topic) {
            fail(
                Rule::LostRecord.broken(format!("{topic} ends at {end}, but had a record at {}", known - 1)),
            );
        }

        let levels = if self.settings(topic).has_transactions { &[false, true][..] } else { &[true] };
        let mut records = BTreeMap::new();
        for &is_read_committed in levels {
            let mut reader = Reader::new(self.clients, topic, is_read_committed);
            let deadline = now() + READING_MAX;
            records.clear();
            while reader.position < end {
                records.append(&mut reader.poll(connections).await?);
                if now() > deadline {
                    let level = if is_read_committed { "read_committed" } else { "read_uncommitted" };
                    return Err(format!("{level} stops at {} of {end}", reader.position));
                }
            }
        }
        check(ledger.borrow().read_whole(topic, &records, end));
        Ok(end)
    }

    /// Checks that each topic has as many replicas as the operator has asked for.
    async fn check_replicas(&self) -> Result<(), String> {
        self.look().await?;
        for topic in self.clients.live_topics() {
            let (asked, found) =
                (self.clients.topic(topic).and_then(|state| state.replicas), self.replicas(topic));
            if asked.is_some() && asked != found.as_ref().map(Vec::len) {
                return Err(format!("{topic} has the replicas {found:?}, and not {asked:?}"));
            }
        }
        Ok(())
    }

    /// Checks that the brokers list no topic that the operator has deleted.
    async fn check_deletions(&self) -> Result<(), String> {
        let live: Vec<String> = self.clients.live_topics().iter().map(Topic::to_string).collect();
        let partitions = self.look().await?;
        let deleted =
            partitions.iter().find(|one| !one.topic.starts_with("__") && !live.contains(&one.topic));
        deleted.map_or(Ok(()), |deleted| Err(format!("{} is not deleted", deleted.topic)))
    }

    /// Checks that the share group has got each record before these ends that is still there (rule G4).
    fn check_deliveries(&self, ends: &BTreeMap<Topic, i64>) -> Result<(), String> {
        let ledger = self.clients.ledger.borrow();
        for (&topic, deliveries) in self.clients.deliveries.borrow().iter() {
            if self.clients.has_kept_offsets(topic) && self.settings(topic).kind != TopicKind::Compacted {
                let mut offsets = ledger.offsets(topic).take_while(|offset| *offset < ends[&topic]);
                if let Some(offset) = offsets.find(|offset| !deliveries.has_delivered(*offset)) {
                    return Err(format!("the share group has not got {topic} at {offset}"));
                }
            }
        }
        Ok(())
    }

    /// Checks that health has reported a loss, if the broker could notice it (rule S9). It cannot notice
    /// that the last records of a log are missing.
    fn end_exposure(&self, topic: Topic, end: i64, accident: Option<&Accident>) {
        let has_lost = self.clients.ledger.borrow_mut().end_exposure(topic, end);
        let is_noticeable = matches!(
            accident,
            Some(Accident::DiskEmptied { .. } | Accident::DiskFails(_) | Accident::FolderRemoved { .. })
        );
        if has_lost && is_noticeable && !self.has_seen_loss.get() {
            fail(Rule::UnreportedLoss.broken(format!("{topic} has lost records with its only replica")));
        }
    }
}
