//! Keeps the damage that the health report shows, and stores it in the file `ketcd-damage` so that it
//! survives a restart.
//!
//! There are two kinds of damage. A *hole* is a damaged or missing range that is still in a log, and that a
//! repair may fill. A *loss* is a range of offsets that a log has gone on without
//! ([`ketcd_replication::Losses`]). Records that are only on other disks ([`OtherDisks`]) are a loss whose
//! offsets are unknown.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::debug;
use ketcd_base::types::{TopicPartition, task};
use ketcd_client::reports::LostRange;
use ketcd_log::Hole;
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_replication::lifecycle::other_disks::OtherDisks;
use ketcd_replication::{LossesSnapshot, Partition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::context::partitions::PartitionId;
use crate::replicas::Replicas;
use ketcd_replication::lifecycle::PACE;

/// The range by which an operator accepts a loss whose offsets are unknown.
const UNKNOWN_OFFSETS: Range<i64> = 0..0;

#[derive(Default)]
pub(in crate::replicas) struct Reported {
    /// The holes that the last run of the broker has stored, and that this run has not checked again yet.
    earlier_holes: Mutex<Vec<(PartitionId, Hole)>>,
    other_disks: Mutex<OtherDisks>,
    /// The contents that were last read from or written to the file `ketcd-damage`.
    stored: tokio::sync::Mutex<Contents>,
}

/// The contents of the file `ketcd-damage`. The names of the fields are part of its format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Contents {
    holes: Vec<(PartitionId, Hole)>,
    #[serde(flatten)]
    losses: LossesSnapshot,
    #[serde(flatten)]
    other_disks: OtherDisks,
}

impl Replicas {
    /// Reads the holes and losses that the last run has stored, and stores which logs may have become shorter
    /// since then. Call this before any log is opened, and before the log directories forget that they may
    /// have lost data.
    pub async fn load_losses(&self) {
        let log_dirs = Arc::clone(&self.cx.log_dirs);
        let files = task::spawn_blocking(move || log_dirs.read_damage_reports()).await.unwrap_or_default();
        // A directory that was offline has an outdated file. Within one run, the first file is the newest.
        let files = files.iter().rev().filter_map(|file| serde_json::from_slice::<Contents>(file).ok());
        let earlier = files.max_by_key(|file| file.other_disks.broker_epoch).unwrap_or_default();

        let image = self.cx.image();
        self.losses.restore(&earlier.losses, |(topic, index)| {
            image.partition(topic, index).is_some_and(|state| state.replicas.contains(&self.cx.id()))
        });
        self.reported.earlier_holes.lock().clone_from(&earlier.holes);
        self.reported.other_disks.lock().clone_from(&earlier.other_disks);
        *self.reported.stored.lock().await = earlier;

        self.note_logs_that_may_be_short(&image);
        self.note_registration(&image, self.cx.replica_entry());
        self.store_reported().await;
    }

    /// Notes the partitions for which another broker with this id may have accepted records before the
    /// registration `me`. Call this before `me` takes part in elections. Only the first call for a
    /// registration visits partitions.
    pub(crate) fn note_registration(&self, image: &ClusterImage, me: ReplicaEntry) {
        let previous = self.cx.metadata.previous_epoch_elsewhere();
        self.reported.other_disks.lock().note_registration(image, me, previous);
    }

    /// Returns the partitions that may lack records which are on other disks. A partition that has a reported
    /// loss is left out, because that loss already stands for these records.
    pub fn on_other_disks(&self) -> Vec<TopicPartition> {
        let image = self.cx.image();
        let with_loss: BTreeSet<_> = self.losses.reported().into_iter().map(|(id, _)| id).collect();
        let other_disks = self.reported.other_disks.lock();
        other_disks.on_other_disks.difference(&with_loss).filter_map(|id| name_of(&image, *id)).collect()
    }

    /// Returns the lost offsets of the partitions that this broker has led without those records. A range
    /// stays in the list until an operator accepts the loss.
    pub fn losses(&self) -> Vec<(TopicPartition, Range<i64>)> {
        let image = self.cx.image();
        let losses = self.losses.reported().into_iter();
        losses.filter_map(|(id, offsets)| Some((name_of(&image, id)?, offsets))).collect()
    }

    /// Removes the loss with exactly these offsets from the health report, because an operator has accepted
    /// it. Returns whether such a loss was reported.
    pub async fn accept_loss(&self, topic: &str, index: i32, offsets: &Range<i64>) -> bool {
        let Some(id) = self.cx.image().topic(topic).map(|topic| (topic.id, index)) else { return false };
        let mut was_reported = self.losses.accept(id, offsets);
        if was_reported || *offsets == UNKNOWN_OFFSETS {
            was_reported |= self.reported.other_disks.lock().on_other_disks.remove(&id);
        }
        if was_reported {
            self.store_reported().await;
        }
        was_reported
    }

    /// Returns the known holes of all logs of this broker, ordered by partition.
    pub fn holes(&self) -> Vec<(TopicPartition, Hole)> {
        let holes = self.holes_by_id();
        holes.into_iter().filter_map(|(id, hole)| Some((self.held(id)?.name().clone(), hole))).collect()
    }

    /// Returns the ranges that an operator can accept or give up on this broker: its losses, and the holes of
    /// the partitions that it leads. This is the report [`LOSSES`](ketcd_client::reports::LOSSES).
    pub fn report_losses(&self) -> Vec<LostRange> {
        let range = |name: &TopicPartition, offsets, is_damaged| LostRange {
            topic: name.topic.clone(),
            partition: name.partition,
            offsets,
            is_damaged,
        };

        let mut ranges: Vec<_> =
            self.losses().into_iter().map(|(name, offsets)| range(&name, offsets, false)).collect();
        ranges.extend(self.on_other_disks().iter().map(|name| range(name, UNKNOWN_OFFSETS, false)));
        for partition in self.with_holes().iter().filter(|partition| partition.check_leader(None).is_ok()) {
            // Holes that can only be given up together are reported as one range. A repair rewrites a whole
            // segment, and covers adjacent missing segments at once.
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

    /// Returns this broker's replica of a partition, if the broker hosts the partition.
    pub(in crate::replicas) fn held(&self, (topic, index): PartitionId) -> Option<Arc<Partition>> {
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

    /// Keeps the file `ketcd-damage` current. The file is compared with the known damage once a second, and
    /// at once when a loss has to be stored.
    pub(super) async fn keep_reported(&self) {
        let store = async {
            loop {
                let _ = tokio::time::timeout(PACE, self.losses.store_requested()).await;
                self.losses.store_with(self.store_reported()).await;
            }
        };
        tokio::join!(self.check_earlier_holes(), store);
    }

    /// Checks the segments in which the last run found holes, because an operator may have repaired them
    /// since. If a log cannot be checked, its earlier holes are dropped too: that log is reported as a
    /// problem of its own.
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

    /// Writes the file `ketcd-damage` if the holes or losses have changed. The write is skipped while a disk
    /// is slow. After a skipped or failed write, the next call tries again.
    pub(super) async fn store_reported(&self) {
        // Let the other partitions of a request make their changes first, so that they share one write.
        tokio::task::yield_now().await;
        let mut stored = self.reported.stored.lock().await;
        let other_disks = self.reported.other_disks.lock().clone();
        let contents = Contents { holes: self.holes_by_id(), losses: self.losses.snapshot(), other_disks };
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

fn name_of(image: &ClusterImage, (topic, index): PartitionId) -> Option<TopicPartition> {
    Some(TopicPartition::new(image.topic_by_id(topic)?.name.clone(), index))
}
