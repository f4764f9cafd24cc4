//! The holes and the losses that health reports. A file keeps them over restarts.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::debug;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::PACE;
use crate::broker::context::partitions::PartitionId;
use crate::broker::replicas::Replicas;
use crate::client::reports::LostRange;
use crate::log::{Hole, Missing};
use crate::replication::Partition;
use crate::types::TopicPartition;

#[derive(Default)]
pub(in crate::broker::replicas) struct Reported {
    /// Its holes are those of the last run that are not checked again yet.
    current: Mutex<Contents>,
    /// What the file has; `None` until it is read.
    stored: tokio::sync::Mutex<Option<Contents>>,
}

/// The names of the fields are stored in `ketcd-damage`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Contents {
    holes: Vec<(PartitionId, Hole)>,
    /// An empty range is a log of unknown length. The set is shared, because a new disk may have lost 100,000 logs.
    losses: Arc<BTreeSet<(PartitionId, i64, i64)>>,
}

fn id_of(partition: &Partition) -> PartitionId {
    (partition.topic_id(), partition.name().partition)
}

impl Reported {
    pub(super) fn add_loss(&self, partition: &Partition, Missing { from, to }: Missing) {
        Arc::make_mut(&mut self.current.lock().losses).insert((
            id_of(partition),
            from.min(to).get(),
            to.get(),
        ));
    }
}

impl Replicas {
    /// The records that this broker has led without, until an operator accepts that.
    pub fn losses(&self) -> Vec<(TopicPartition, Range<i64>)> {
        let image = self.cx.image();
        let name = |(topic, index)| Some(TopicPartition::new(image.topic_by_id(topic)?.name.clone(), index));
        self.contents().losses.iter().filter_map(|(id, from, to)| Some((name(*id)?, *from..*to))).collect()
    }

    /// Ends the report of the loss with exactly these offsets. Returns whether there was one.
    pub async fn accept_loss(&self, topic: &str, index: i32, offsets: &Range<i64>) -> bool {
        let Some(id) = self.cx.image().topic(topic).map(|topic| (topic.id, index)) else { return false };
        let was_reported =
            Arc::make_mut(&mut self.reported.current.lock().losses).remove(&(id, offsets.start, offsets.end));
        if was_reported {
            self.store_reported().await;
        }
        was_reported
    }

    /// The holes of all logs here, by partition.
    pub fn holes(&self) -> Vec<(TopicPartition, Hole)> {
        let holes = self.contents().holes;
        holes.into_iter().filter_map(|(id, hole)| Some((self.held(id)?.name().clone(), hole))).collect()
    }

    /// The value of [`LOSSES`](crate::client::reports::LOSSES).
    pub fn report_losses(&self) -> Vec<LostRange> {
        let range = |name: &TopicPartition, offsets, is_damaged| LostRange {
            topic: name.topic.clone(),
            partition: name.partition,
            offsets,
            is_damaged,
        };

        let mut ranges: Vec<_> =
            self.losses().into_iter().map(|(name, offsets)| range(&name, offsets, false)).collect();
        for partition in self.with_holes().iter().filter(|partition| partition.check_leader(None).is_ok()) {
            // A repair rewrites a whole segment, and covers adjacent missing ones at once.
            let are_joined = |one: &Hole, next: &Hole| {
                one.segment == next.segment || one.offsets.end == next.offsets.start
            };
            for joined in self.holes_to_give_up(partition).chunk_by(are_joined) {
                let ends = joined.first().zip(joined.last());
                ranges.extend(ends.map(|(first, last)| {
                    range(partition.name(), first.offsets.start..last.offsets.end, true)
                }));
            }
        }
        ranges
    }

    pub(super) fn held(&self, (topic, index): PartitionId) -> Option<Arc<Partition>> {
        self.cx.partitions.topic_by_id(topic)?.partition(index).cloned()
    }

    fn contents(&self) -> Contents {
        for partition in self.isr_checks.led_with_loss.take(usize::MAX) {
            if let Some(missing) = partition.lost() {
                self.reported.add_loss(&partition, missing);
            }
        }

        let mut contents = self.reported.current.lock().clone();
        for partition in self.with_holes() {
            contents.holes.extend(partition.log().holes().into_iter().map(|hole| (id_of(&partition), hole)));
        }
        contents.holes.sort_by_key(|(id, hole)| (*id, hole.offsets.start));
        contents.holes.dedup();
        contents
    }

    /// Reads the file, and keeps it current.
    pub(super) async fn keep_reported(&self) {
        let log_dirs = Arc::clone(&self.cx.log_dirs);
        let file = self.cx.log_dirs.describe(move || log_dirs.read_damage_report()).await;
        let earlier: Contents = file.and_then(|file| serde_json::from_slice(&file).ok()).unwrap_or_default();
        {
            let mut current = self.reported.current.lock();
            current.holes.clone_from(&earlier.holes);
            Arc::make_mut(&mut current.losses).extend(earlier.losses.iter());
        }
        *self.reported.stored.lock().await = Some(earlier);

        let store = async {
            loop {
                tokio::time::sleep(PACE).await;
                self.store_reported().await;
            }
        };
        tokio::join!(self.check_earlier_holes(), store);
    }

    /// An operator may have repaired them meanwhile. A log that cannot be checked has a problem of its own.
    async fn check_earlier_holes(&self) {
        let next = || self.reported.current.lock().holes.last().map(|(id, hole)| (*id, hole.segment));
        while let Some((id, segment)) = next() {
            let _ = self.cx.applied.subscribe().wait_for(|revision| *revision > 0).await;
            if let Some(partition) = self.held(id) {
                let _ = partition.log().check_offsets(segment..segment + 1).await;
            }
            self.reported
                .current
                .lock()
                .holes
                .retain(|(other, hole)| (*other, hole.segment) != (id, segment));
        }
    }

    /// Writes the file if it is outdated. After a failure, the next call tries again.
    pub(super) async fn store_reported(&self) {
        // The other partitions of a request make their changes first, so that they share the write.
        tokio::task::yield_now().await;
        let mut stored = self.reported.stored.lock().await;
        let contents = self.contents();
        if stored.as_ref().is_none_or(|stored| *stored == contents) || self.cx.log_dirs.is_any_slow() {
            return;
        }

        let log_dirs = Arc::clone(&self.cx.log_dirs);
        let file = serde_json::json!(contents).to_string().into_bytes();
        match self.cx.log_dirs.describe(move || Some(log_dirs.write_damage_report(file))).await {
            Some(Ok(())) => *stored = Some(contents),
            failure => debug!(?failure, "the damage that health reports cannot be stored"),
        }
    }
}
