//! Lag of consumer groups: their committed offsets compared with the ends of the partitions. Only the coordinator of a group reports its
//! lag, so that the metrics of all brokers can be summed. For a share group that is the share coordinator of each partition.
//!
//! [`Coordinators::ask_for_ranges`] requests the ranges of partitions from their leaders before each scrape.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::Coordinators;
use crate::broker::peers::{BrokerRequest, RESPONSE_TIMEOUT};
use crate::client::inter_broker::{Partitions, Range};
use crate::client::{BrokerConn, ClientError};
use crate::coordinator::group::command::{GroupKind, GroupState, Name};
use crate::coordinator::share::progress::Progress;
use crate::replication::election;
use crate::types::BrokerId;

/// Most committed offsets that one scrape reports: it must stay small however many groups there are.
pub const OFFSETS_MAX: usize = 10_000;

/// Ranges that the leaders returned at the last scrape, by topic and partition.
#[derive(Debug, Default)]
pub(in crate::broker) struct RemoteRanges(Mutex<BTreeMap<(String, i32), Range>>);

/// A committed offset, or the start offset of a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub group: Name,
    pub topic: Name,
    pub partition: i32,
    /// The next offset to consume.
    pub offset: i64,
    /// What a share group has finished from there on.
    pub progress: Option<Progress>,
    /// Log start offset and high watermark of the partition; `None` until its leader has returned them.
    pub range: Option<Range>,
}

impl Committed {
    /// Number of unfinished records between the committed offset and the high watermark. A share group skips deleted ones.
    pub fn lag(&self) -> Option<i64> {
        self.range.map(|Range { start, end }| match &self.progress {
            Some(progress) => progress.unfinished(start..end),
            None => end.saturating_sub(self.offset).max(0),
        })
    }
}

/// The groups that this broker coordinates.
#[derive(Debug, Clone, Default)]
pub struct GroupMetrics {
    pub states: BTreeMap<(GroupKind, GroupState), usize>,
    /// Their committed offsets, at most [`OFFSETS_MAX`].
    pub committed: Vec<Committed>,
    /// Some committed offsets were left out.
    pub cut: bool,
}

impl GroupMetrics {
    fn add(&mut self, mut committed: impl Iterator<Item = Committed>) {
        self.committed.extend(committed.by_ref().take(OFFSETS_MAX - self.committed.len()));
        self.cut |= committed.next().is_some();
    }
}

impl Coordinators {
    /// Reads every group once. Costs nothing if there are none.
    pub fn group_metrics(&self) -> GroupMetrics {
        let mut numbers = GroupMetrics::default();
        let image = self.cx.image();
        self.group.inspect(|shard| {
            for group in shard.listed() {
                *numbers.states.entry((group.kind, group.state)).or_default() += 1;
            }
            numbers.add(shard.offsets().iter(&image).map(|(group, topic, partition, offset)| Committed {
                group: group.clone(),
                topic: topic.clone(),
                partition,
                offset,
                progress: None,
                range: None,
            }));
        });
        self.share.inspect(|shard| {
            numbers.add(shard.progress().filter_map(|(key, progress)| {
                let group = key.group.clone();
                let topic = image.topic_by_id(key.topic)?.name.as_str().into();
                let offset = progress.start();
                let progress = Some(progress.clone());
                Some(Committed { group, topic, partition: key.index, offset, progress, range: None })
            }));
        });
        // This lock is taken only after the locks of the shards are released.
        let remote = self.remote_ranges.0.lock();
        for committed in &mut numbers.committed {
            let partition = (committed.topic.to_string(), committed.partition);
            let (topic, index) = &partition;
            committed.range = self.own_range(topic, *index).or_else(|| remote.get(&partition).copied());
        }
        numbers
    }

    /// Requests the ranges of the partitions that groups of this coordinator read. Costs nothing if there are none.
    pub async fn ask_for_ranges(&self) {
        let committed = self.group_metrics().committed;
        let wanted = committed.iter().map(|one| (one.topic.to_string(), one.partition)).collect();
        let returned = self.ranges(&wanted).await;
        let mut ranges = self.remote_ranges.0.lock();
        // Keep the earlier ranges of leaders that did not respond: those leaders have at least these records.
        ranges.retain(|partition, _| wanted.contains(partition));
        ranges.extend(returned);
    }

    /// The ranges of those of these partitions whose leaders respond.
    pub async fn ranges(&self, partitions: &BTreeSet<(String, i32)>) -> BTreeMap<(String, i32), Range> {
        let image = self.cx.image();
        let mut remote: BTreeMap<BrokerId, Partitions> = BTreeMap::new();
        for (topic, index) in partitions {
            let state = image.topic(topic).and_then(|topic| topic.partition(*index));
            let leader = state.and_then(|state| election::leader_now(&image, state));
            if let Some(leader) = leader.filter(|leader| *leader != self.cx.id()) {
                remote.entry(leader).or_default().entry(topic.clone()).or_default().insert(*index);
            }
        }
        let responses = remote.iter().map(|(leader, partitions)| async {
            let response = self.peers.ask_broker(*leader, partitions);
            tokio::time::timeout(RESPONSE_TIMEOUT, response).await.ok()?.ok()
        });
        let responses = join_all(responses).await.into_iter().flatten().flatten();
        let own = partitions
            .iter()
            .filter_map(|(topic, index)| Some(((topic.clone(), *index), self.own_range(topic, *index)?)));
        responses.chain(own).collect()
    }

    /// `None` unless this broker leads the partition.
    fn own_range(&self, topic: &str, index: i32) -> Option<Range> {
        let topic = self.cx.partitions.topic(topic)?;
        let led = topic.partition(index).filter(|partition| partition.check_leader(None).is_ok())?;
        Some(Range { start: led.start_or_zero().get(), end: led.log().high_watermark().get() })
    }
}

impl BrokerRequest for Partitions {
    type Response = BTreeMap<(String, i32), Range>;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        peer.ranges(self).await
    }
}
