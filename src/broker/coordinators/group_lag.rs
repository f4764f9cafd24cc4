//! Lag of consumer groups: their committed offsets compared with the ends of the partitions. Only the
//! coordinator of a group reports its lag, so that the metrics of all brokers can be summed. For a share
//! group that is the share coordinator of each partition.
//!
//! [`Coordinators::ask_for_ranges`] requests the ranges of partitions from their leaders before each scrape.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use foldhash::{HashMap, HashSet};
use futures_util::future::join_all;
use ketcd_base::types::{BrokerId, Millis, task};
use ketcd_client::inter_broker::{Partitions, Range};
use ketcd_client::{BrokerConn, ClientError};
use ketcd_coordinator::group::command::{GroupKind, GroupState, Name};
use ketcd_coordinator::share::progress::Progress;
use ketcd_replication::election;

use super::Coordinators;
use super::lag_age::SeenEnds;
use super::lag_series::GroupSummary;
use crate::peers::{BrokerRequest, RESPONSE_TIMEOUT};

/// Most committed offsets that one scrape reports: it must stay small however many groups there are.
pub const OFFSETS_MAX: usize = 10_000;
/// Most offsets that a scrape reads before it lets the requests of their shard go on.
const OFFSETS_UNDER_LOCK: usize = 128;

/// Ranges that the leaders returned at the last scrape, by topic and partition, and the ends that they
/// returned before.
#[derive(Debug, Default)]
pub(crate) struct ScrapedRanges(ArcSwap<HashMap<(Name, i32), (Range, SeenEnds)>>);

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
    /// How long the oldest record in the lag of each group has waited at least.
    pub waited: BTreeMap<Name, Duration>,
    /// The number of rebalances of each group that has had one on this broker.
    pub rebalances: BTreeMap<Name, u64>,
    /// Their committed offsets, at most [`OFFSETS_MAX`]. `lag_series` chooses them if there are more.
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
        let mut with_members = HashSet::default();
        self.group.inspect(|shard| {
            numbers.rebalances.extend(shard.rebalance_counts());
            for group in shard.listed() {
                *numbers.states.entry((group.kind, group.state)).or_default() += 1;
                if group.state != GroupState::Empty {
                    with_members.insert(group.group);
                }
            }
        });

        let ranges = self.scraped_ranges.0.load_full();
        let with_range = |committed: Committed| {
            let range = ranges.get(&(committed.topic.clone(), committed.partition)).map(|(range, _)| *range);
            let range = range.or_else(|| self.own_range(&committed.topic, committed.partition));
            Committed { range, ..committed }
        };

        let now = self.cx.clock.moment();
        let waited = |committed: &Committed| {
            let (range, ends) = ranges.get(&(committed.topic.clone(), committed.partition))?;
            let is_behind = committed.lag() > Some(0);
            let since = if is_behind { ends.since(committed.offset.max(range.start)) } else { None };
            Some(since.map_or(Duration::ZERO, |since| now - since))
        };

        let mut groups = BTreeMap::new();
        self.for_each_committed(|committed, committed_ms| {
            let group = groups.entry(committed.group.clone()).or_insert_with(|| GroupSummary {
                has_members: with_members.contains(&committed.group),
                is_share_group: committed.progress.is_some(),
                ..GroupSummary::default()
            });
            group.offsets += 1;
            group.committed_ms = group.committed_ms.max(committed_ms);
            let committed = with_range(committed);
            if let Some(waited) = waited(&committed) {
                let longest = numbers.waited.entry(committed.group.clone()).or_default();
                *longest = waited.max(*longest);
            }
            numbers.add(committed);
        });

        if numbers.cut {
            numbers.committed = self.chosen_offsets(&groups).into_iter().map(with_range).collect();
        }
        numbers
    }

    /// The offsets that get series, if `groups` have more than [`OFFSETS_MAX`].
    fn chosen_offsets(&self, groups: &BTreeMap<Name, GroupSummary>) -> Vec<Committed> {
        let mut room = self.series_chooser.lock().choose(groups, OFFSETS_MAX, self.cx.clock.now_ms());

        let mut chosen = Vec::with_capacity(OFFSETS_MAX);
        self.for_each_committed(|committed, _| {
            if let Some(left) = room.get_mut(&committed.group).filter(|left| **left > 0) {
                *left -= 1;
                chosen.push(committed);
            }
        });
        chosen
    }

    /// Calls `visit` with each offset and the time of its commit. `visit` runs without a lock.
    fn for_each_committed(&self, mut visit: impl FnMut(Committed, Millis)) {
        let image = self.cx.image();
        let mut page = Vec::with_capacity(OFFSETS_UNDER_LOCK);

        for index in self.group.partitions() {
            let mut last = None;
            while let Some((_, Some(key))) = self.group.inspect_partition(index, |shard| {
                shard.offsets().visit_after(
                    last,
                    OFFSETS_UNDER_LOCK,
                    &image,
                    |group, topic, partition, offset, committed_ms| {
                        let group = group.clone();
                        let topic = topic.clone();
                        let committed =
                            Committed { group, topic, partition, offset, progress: None, range: None };
                        page.push((committed, committed_ms));
                    },
                )
            }) {
                last = Some(key);
                page.drain(..).for_each(|(committed, committed_ms)| visit(committed, committed_ms));
            }
        }

        self.share.inspect(|shard| {
            page.extend(shard.progress().filter_map(|(key, progress)| {
                let group = key.group.clone();
                let topic = image.topic_by_id(key.topic)?.name.as_str().into();
                let offset = progress.start();
                let progress = Some(progress.clone());
                let committed =
                    Committed { group, topic, partition: key.index, offset, progress, range: None };
                Some((committed, shard.written_ms(key)?))
            }));
        });
        for (committed, written_ms) in page {
            visit(committed, written_ms);
        }
    }

    /// Requests the ranges of the partitions that groups of this coordinator read.
    pub async fn ask_for_ranges(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let Ok(wanted) = task::spawn_blocking(move || this.partitions_of_groups()).await else { return };
        let returned = self.ranges(&wanted).await;

        let earlier = self.scraped_ranges.0.load_full();
        let now = self.cx.clock.moment();
        let ranges = wanted.iter().filter_map(|partition| {
            let key = (Name::from(partition.0.as_str()), partition.1);
            // A leader that did not respond has at least the records of its earlier range.
            let (earlier_range, ends) = earlier.get(&key).cloned().unzip();
            let range = returned.get(partition).copied().or(earlier_range)?;
            let mut ends = ends.unwrap_or_default();
            ends.note(range.end, now);
            Some((key, (range, ends)))
        });
        self.scraped_ranges.0.store(Arc::new(ranges.collect()));
    }

    fn partitions_of_groups(&self) -> BTreeSet<(String, i32)> {
        let mut partitions = HashSet::default();
        self.for_each_committed(|committed, _| {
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
