//! Lag of consumer groups: their committed offsets compared with the ends of the partitions. Only the
//! coordinator of a group reports its lag, so that the metrics of all brokers can be summed. For a share
//! group that is the share coordinator of each partition.
//!
//! [`Coordinators::ask_for_ranges`] requests the ranges of partitions from their leaders before each scrape.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use foldhash::{HashMap, HashSet};
use futures_util::future::join_all;
use ketcd_base::types::{BrokerId, task};
use ketcd_client::inter_broker::{Partitions, Range};
use ketcd_client::{BrokerConn, ClientError};
use ketcd_coordinator::group::command::{GroupKind, GroupState, Name};
use ketcd_coordinator::share::progress::Progress;
use ketcd_replication::election;

use super::Coordinators;
use crate::peers::{BrokerRequest, RESPONSE_TIMEOUT};

/// Most committed offsets that one scrape reports: it must stay small however many groups there are.
pub const OFFSETS_MAX: usize = 10_000;
/// Most offsets that a scrape reads before it lets the requests of their shard go on.
const OFFSETS_UNDER_LOCK: usize = 128;

/// Ranges that the leaders returned at the last scrape, by topic and partition.
#[derive(Debug, Default)]
pub(crate) struct ScrapedRanges(ArcSwap<HashMap<(Name, i32), Range>>);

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
    /// Number of unfinished records between the committed offset and the high watermark. A share group skips
    /// deleted ones.
    pub fn lag(&self) -> Option<i64> {
        // Clients commit -1 to say that they have no position.
        if self.offset < 0 {
            return None;
        }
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
    /// The lag of each group, in all partitions whose range is known.
    pub lags: BTreeMap<Name, i64>,
    /// Their committed offsets, at most [`OFFSETS_MAX`].
    pub committed: Vec<Committed>,
    /// Some committed offsets were left out.
    pub cut: bool,
}

impl GroupMetrics {
    fn add(&mut self, committed: Committed) {
        if let Some(lag) = committed.lag() {
            let sum = self.lags.entry(committed.group.clone()).or_default();
            *sum = sum.saturating_add(lag);
        }

        if self.committed.len() < OFFSETS_MAX {
            self.committed.push(committed);
        } else {
            self.cut = true;
        }
    }
}

impl Coordinators {
    /// Reads every committed offset, which takes too long for a thread that serves requests.
    pub fn group_metrics(&self) -> GroupMetrics {
        let mut numbers = GroupMetrics::default();
        self.group.inspect(|shard| {
            for group in shard.listed() {
                *numbers.states.entry((group.kind, group.state)).or_default() += 1;
            }
        });

        let ranges = self.scraped_ranges.0.load_full();
        self.for_each_committed(|committed| {
            let range = ranges.get(&(committed.topic.clone(), committed.partition)).copied();
            let range = range.or_else(|| self.own_range(&committed.topic, committed.partition));
            numbers.add(Committed { range, ..committed });
        });
        numbers
    }

    /// `visit` runs without a lock.
    fn for_each_committed(&self, mut visit: impl FnMut(Committed)) {
        let image = self.cx.image();
        let mut page = Vec::with_capacity(OFFSETS_UNDER_LOCK);

        for index in self.group.partitions() {
            let mut last = None;
            while let Some((_, Some(key))) = self.group.inspect_partition(index, |shard| {
                shard.offsets().visit_after(
                    last,
                    OFFSETS_UNDER_LOCK,
                    &image,
                    |group, topic, partition, offset| {
                        let group = group.clone();
                        let topic = topic.clone();
                        page.push(Committed { group, topic, partition, offset, progress: None, range: None });
                    },
                )
            }) {
                last = Some(key);
                page.drain(..).for_each(&mut visit);
            }
        }

        self.share.inspect(|shard| {
            page.extend(shard.progress().filter_map(|(key, progress)| {
                let group = key.group.clone();
                let topic = image.topic_by_id(key.topic)?.name.as_str().into();
                let offset = progress.start();
                let progress = Some(progress.clone());
                Some(Committed { group, topic, partition: key.index, offset, progress, range: None })
            }));
        });
        page.into_iter().for_each(visit);
    }

    /// Requests the ranges of the partitions that groups of this coordinator read.
    pub async fn ask_for_ranges(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let Ok(wanted) = task::spawn_blocking(move || this.partitions_of_groups()).await else { return };
        let returned = self.ranges(&wanted).await;

        let earlier = self.scraped_ranges.0.load_full();
        let ranges = wanted.iter().filter_map(|partition| {
            let key = (Name::from(partition.0.as_str()), partition.1);
            // A leader that did not respond has at least the records of its earlier range.
            let range = *returned.get(partition).or_else(|| earlier.get(&key))?;
            Some((key, range))
        });
        self.scraped_ranges.0.store(Arc::new(ranges.collect()));
    }

    fn partitions_of_groups(&self) -> BTreeSet<(String, i32)> {
        let mut partitions = HashSet::default();
        self.for_each_committed(|committed| {
            partitions.insert((committed.topic, committed.partition));
        });
        partitions.into_iter().map(|(topic, index)| (topic.to_string(), index)).collect()
    }

    /// Returns the offset range of each of `partitions`. A partition is left out if its leader does not
    /// respond.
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
