//! The holes and the losses that health reports. The file `ketcd-damage` keeps them over restarts.

use std::ops::Range;
use std::sync::Arc;

use ketcd_base::debug;
use ketcd_base::types::{TopicPartition, task};
use ketcd_client::reports::LostRange;
use ketcd_log::Hole;
use ketcd_replication::{LossesSnapshot, Partition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::PACE;
use crate::context::partitions::PartitionId;
use crate::replicas::Replicas;

#[derive(Default)]
pub(in crate::replicas) struct Reported {
    /// The holes of the last run that are not checked again yet.
    earlier_holes: Mutex<Vec<(PartitionId, Hole)>>,
    /// What the file has.
    stored: tokio::sync::Mutex<Contents>,
}

/// The names of the fields are stored in `ketcd-damage`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Contents {
    holes: Vec<(PartitionId, Hole)>,
    #[serde(flatten)]
    losses: LossesSnapshot,
}

impl Replicas {
    /// Reads the holes and losses of the last run, and stores which logs may have become shorter since. To be called before a log is opened,
    /// and before the log directories forget that they may have lost data.
    pub async fn load_losses(&self) {
        let log_dirs = Arc::clone(&self.cx.log_dirs);
        let file = task::spawn_blocking(move || log_dirs.read_damage_report()).await.ok().flatten();
        let earlier: Contents = file.and_then(|file| serde_json::from_slice(&file).ok()).unwrap_or_default();

        let image = self.cx.image();
        self.losses.restore(&earlier.losses, |(topic, index)| {
            image.partition(topic, index).is_some_and(|state| state.replicas.contains(&self.cx.id()))
        });
        self.reported.earlier_holes.lock().clone_from(&earlier.holes);
        *self.reported.stored.lock().await = earlier;

        self.note_logs_that_may_be_short(&image);
        self.store_reported().await;
    }

    /// The records that this broker has led without, until an operator accepts that.
    pub fn losses(&self) -> Vec<(TopicPartition, Range<i64>)> {
        let image = self.cx.image();
        let name = |(topic, index)| Some(TopicPartition::new(image.topic_by_id(topic)?.name.clone(), index));
        self.losses.reported().into_iter().filter_map(|(id, offsets)| Some((name(id)?, offsets))).collect()
    }

    /// Ends the report of the loss with exactly these offsets. Returns whether there was one.
    pub async fn accept_loss(&self, topic: &str, index: i32, offsets: &Range<i64>) -> bool {
        let Some(id) = self.cx.image().topic(topic).map(|topic| (topic.id, index)) else { return false };
        let was_reported = self.losses.accept(id, offsets);
        if was_reported {
            self.store_reported().await;
        }
        was_reported
    }

    /// The holes of all logs here, by partition.
    pub fn holes(&self) -> Vec<(TopicPartition, Hole)> {
        let holes = self.holes_by_id();
        holes.into_iter().filter_map(|(id, hole)| Some((self.held(id)?.name().clone(), hole))).collect()
    }

    /// The value of [`LOSSES`](ketcd_client::reports::LOSSES).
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

    fn holes_by_id(&self) -> Vec<(PartitionId, Hole)> {
        let mut holes = self.reported.earlier_holes.lock().clone();
        for partition in self.with_holes() {
            holes.extend(partition.log().holes().into_iter().map(|hole| (partition.id(), hole)));
        }
        holes.sort_by_key(|(id, hole)| (*id, hole.offsets.start));
        holes.dedup();
        holes
    }

    /// Keeps the file current.
    pub(super) async fn keep_reported(&self) {
        let store = async {
            loop {
                let _ = tokio::time::timeout(PACE, self.losses.store_requested()).await;
                self.losses.store_with(self.store_reported()).await;
            }
        };
        tokio::join!(self.check_earlier_holes(), store);
    }

    /// An operator may have repaired them meanwhile. A log that cannot be checked has a problem of its own.
    async fn check_earlier_holes(&self) {
        let next = || self.reported.earlier_holes.lock().last().map(|(id, hole)| (*id, hole.segment));
        while let Some((id, segment)) = next() {
            let _ = self.cx.applied.subscribe().wait_for(|revision| *revision > 0).await;
            if let Some(partition) = self.held(id) {
                let _ = partition.log().check_offsets(segment..segment + 1).await;
            }
            self.reported
                .earlier_holes
                .lock()
                .retain(|(other, hole)| (*other, hole.segment) != (id, segment));
        }
    }

    /// Writes the file if it is outdated. After a failure, the next call tries again.
    pub(super) async fn store_reported(&self) {
        // The other partitions of a request make their changes first, so that they share the write.
        tokio::task::yield_now().await;
        let mut stored = self.reported.stored.lock().await;
        let contents = Contents { holes: self.holes_by_id(), losses: self.losses.snapshot() };
        if *stored == contents || self.cx.log_dirs.is_any_slow() {
            return;
        }

        let log_dirs = Arc::clone(&self.cx.log_dirs);
        let file = serde_json::json!(contents).to_string().into_bytes();
        match self.cx.log_dirs.describe(move || Some(log_dirs.write_damage_report(file))).await {
            Some(Ok(())) => *stored = contents,
            failure => debug!(?failure, "the damage that health reports cannot be stored"),
        }
    }
}
