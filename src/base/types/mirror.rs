//! The mark that makes a topic a mirror, which is a read-only copy of a topic in another cluster.
//!
//! The mark is part of the topic's value in etcd. `ketcd mirror run` has no state of its own, so the mark
//! also stores the few facts that the command cannot read from the logs after a restart. Only the creation
//! of a topic sets a mark, and the promotion removes it for good.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{Millis, RestoreId, TopicId};

/// The bit that a mirror sets in each producer id of the source. No cluster assigns an id with this bit. So
/// no producer of this cluster has the id of a copied one, whose records would be taken for its own.
pub const MIRRORED_PRODUCER_BIT: i64 = 1 << 62;

/// The most ranges of lost offsets that a mark stores for one partition. The mark must stay small, although a
/// mirror that is too slow loses offsets again and again.
const LOST_RANGES_MAX: usize = 4;

/// What a cluster stores about one of its mirrors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorMark {
    pub source_cluster_id: String,
    /// `None` if the source had no topic ids when the mirror was created.
    pub source_topic_id: Option<TopicId>,
    /// The log start offset of each partition of the source when the mirror was created. Earlier records do
    /// not count as lost. The list is empty if all of these offsets were 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub first_offsets: Vec<i64>,
    /// The mirror has all records that the source had at this time, in milliseconds since the Unix epoch. At
    /// first, it is the time at which the mirror was created.
    pub synced_ms: Millis,
    /// The lowest `delete.retention.ms` that the source is known to have had since `synced_ms`, if it has
    /// compacted the topic. The source's present value may be higher, although a tombstone is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tombstone_retention_ms: Option<i64>,
    /// The settings that the operator has given the mirror. They do not follow the source.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub own_settings: BTreeSet<String>,
    /// The offsets that the source deleted before they were copied, by partition and in ascending order.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lost: BTreeMap<i32, Vec<Range<i64>>>,
    /// The partitions that are no longer copied.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stopped: BTreeMap<i32, Stop>,
    /// The last restore of the metadata before the mark was written. The marks of 0.7.0 lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreId>,
    /// Whether the mark is older than the last restore, so that the topic may have been promoted since
    /// (rule M8). Only the reports of brokers have this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

/// What a cluster remembers of a promoted mirror, so that records which reach the source later are noticed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    pub source_cluster_id: String,
    pub source_topic_id: Option<TopicId>,
    /// The offset in each partition from which the source's records were not copied, or from which a
    /// transaction was aborted. The list is empty if none of them is known.
    pub ends: Vec<Option<i64>>,
}

impl Promotion {
    /// The offset of `partition` from which records were not copied, if it is known. Nothing was copied of a
    /// partition that the source has added later.
    pub fn end(&self, partition: i32) -> Option<i64> {
        let added = (!self.ends.is_empty()).then_some(0);
        self.ends.get(usize::try_from(partition).ok()?).copied().unwrap_or(added)
    }
}

/// What has happened to a paused mirror.
pub const PAUSE_CAUSE: &str = "the metadata was restored, so the topic may have been promoted since";

/// Says what an operator can do about the paused mirror `topic`.
pub fn pause_repair(topic: &str) -> String {
    format!(
        "if it was promoted, run `ketcd mirror promote {topic} --force`; otherwise run `ketcd mirror resume \
         {topic} --from HOST:PORT`"
    )
}

/// Why a partition of a mirror is no longer copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    pub cause: StopCause,
    /// The end of the mirror's log. The mirror has no record from this offset on.
    pub mirror_end: i64,
    /// An offset of the source, whose meaning [`StopCause`] describes.
    pub source_offset: i64,
}

/// What has happened at the source. Each variant says what [`Stop::source_offset`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopCause {
    /// The source has a topic of the same name with another id. The offset is not used.
    Recreated,
    /// The source's log ends at the offset, which is before the end of the mirror.
    Truncated,
    /// The source has other records than the mirror from the offset on, or from an earlier offset.
    Diverged,
    /// The source has deleted the records before the offset while the mirror had an open transaction. Only
    /// 0.7.0 has stored this cause, and the next copy goes on.
    MarkerMayBeLost,
    /// The source has compacted its log at the offset, and the mirror was behind for longer than
    /// `delete.retention.ms`.
    TombstonesMayBeLost,
    /// The batch of the source at the offset is damaged, or has a format that cannot be converted.
    Unreadable,
    /// A batch of the source from the offset on is larger than the mirror's `segment.bytes`.
    TooLarge,
}

/// A change of a mirror's mark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorChange {
    /// Raises [`MirrorMark::synced_ms`], and sets the retention of tombstones that belongs to that time.
    Synced {
        at_ms: Millis,
        #[serde(default)]
        tombstone_retention_ms: Option<i64>,
    },
    Lost {
        partition: i32,
        offsets: Range<i64>,
    },
    /// Forgets the lost offsets of a partition before `end`, because an operator knows of them.
    Acknowledged {
        partition: i32,
        end: i64,
    },
    Stopped {
        partition: i32,
        stop: Stop,
    },
    Resumed {
        partition: i32,
    },
    /// Lets a paused mirror go on.
    Unpaused,
    /// Removes the mark, so that the topic becomes an ordinary topic.
    Promoted,
}

impl MirrorMark {
    /// Returns the mark after `change`, or `None` if the change removes it. Applying a change twice has the
    /// same effect as applying it once.
    pub fn changed(mut self, change: &MirrorChange) -> Option<Self> {
        match change {
            MirrorChange::Synced { at_ms, tombstone_retention_ms } if *at_ms >= self.synced_ms => {
                self.synced_ms = *at_ms;
                self.tombstone_retention_ms = *tombstone_retention_ms;
            }
            // The broker writes the present restore into every mark that it changes, which ends a pause.
            MirrorChange::Synced { .. } | MirrorChange::Unpaused => {}
            MirrorChange::Lost { partition, offsets } => {
                add_range(self.lost.entry(*partition).or_default(), offsets.clone());
            }
            MirrorChange::Acknowledged { partition, end } => {
                self.lost.entry(*partition).or_default().retain(|offsets| offsets.end > *end);
                self.lost.retain(|_, ranges| !ranges.is_empty());
            }
            MirrorChange::Stopped { partition, stop } => drop(self.stopped.insert(*partition, *stop)),
            MirrorChange::Resumed { partition } => drop(self.stopped.remove(partition)),
            MirrorChange::Promoted => return None,
        }
        Some(self)
    }

    /// The log start offset that `partition` had at the source when the mirror was created.
    pub fn first_offset(&self, partition: i32) -> i64 {
        let index = usize::try_from(partition).unwrap_or(usize::MAX);
        self.first_offsets.get(index).copied().unwrap_or(0)
    }
}

/// Adds `offsets` to the sorted `ranges`, and joins ranges that touch. If there are too many then, the two
/// oldest ranges become one. That range also covers offsets that were copied, but the source and the mirror
/// have deleted them since.
fn add_range(ranges: &mut Vec<Range<i64>>, offsets: Range<i64>) {
    ranges.push(offsets);
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|later, earlier| {
        let touches = later.start <= earlier.end;
        if touches {
            earlier.end = earlier.end.max(later.end);
        }
        touches
    });

    if ranges.len() > LOST_RANGES_MAX {
        let oldest = ranges.remove(0);
        if let Some(next) = ranges.first_mut() {
            next.start = oldest.start;
        }
    }
}

impl Stop {
    /// Says what an operator can do about this stop in the mirror `topic`.
    pub fn repair(&self, topic: &str) -> String {
        let copy_again =
            format!("delete the mirror (`ketcd topic delete {topic}`), so that it is copied again");
        let keep = format!("to keep its records instead, run `ketcd mirror promote {topic} --force`");
        match self.cause {
            StopCause::Recreated | StopCause::Truncated | StopCause::Diverged => {
                format!("{copy_again}; {keep}")
            }
            StopCause::MarkerMayBeLost => "run `ketcd mirror run` of this version, which goes on".to_owned(),
            StopCause::TombstonesMayBeLost => {
                format!("{copy_again}; first raise the source's delete.retention.ms if a copy takes longer")
            }
            StopCause::Unreadable => {
                "repair the source's replica or delete its records up to that batch; the copy then goes on"
                    .to_owned()
            }
            StopCause::TooLarge => {
                "raise segment.bytes of the source's topic; the copy then goes on".to_owned()
            }
        }
    }
}

/// Says what has happened, in a sentence about "the source" and "the mirror".
impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, mirror_end, source_offset } = *self;
        match cause {
            StopCause::Recreated => write!(
                f,
                "the source's topic was deleted and created again; the mirror has the old topic's records \
                 before offset {mirror_end}"
            ),
            StopCause::Truncated => write!(
                f,
                "the source was truncated: it has lost the offsets {source_offset} to {}, which the \
                 mirror has",
                mirror_end - 1
            ),
            StopCause::Diverged => write!(
                f,
                "the source was truncated and written again: it has other records than the mirror at the \
                 offsets {source_offset} to {}, and the difference may begin earlier",
                mirror_end - 1
            ),
            StopCause::MarkerMayBeLost => write!(
                f,
                "the source deleted the offsets {mirror_end} to {} before they were copied, while a \
                 transaction was open in the mirror",
                source_offset - 1
            ),
            StopCause::TombstonesMayBeLost => write!(
                f,
                "the source has compacted offset {source_offset}, and the mirror was behind for longer than \
                 delete.retention.ms, so it may have missed tombstones or markers from offset {mirror_end} on"
            ),
            StopCause::Unreadable => write!(
                f,
                "the source's batch at offset {source_offset} has a wrong checksum or an unknown format"
            ),
            StopCause::TooLarge => {
                write!(f, "a batch of the source from offset {source_offset} on is larger than segment.bytes")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark_after(changes: impl IntoIterator<Item = MirrorChange>) -> Option<MirrorMark> {
        let new = MirrorMark { synced_ms: 10, ..MirrorMark::default() };
        changes.into_iter().try_fold(new, |mark, change| mark.changed(&change))
    }

    fn lost_after(ranges: &[Range<i64>]) -> Vec<Range<i64>> {
        let changes =
            ranges.iter().map(|offsets| MirrorChange::Lost { partition: 0, offsets: offsets.clone() });
        mark_after(changes).unwrap().lost.remove(&0).unwrap()
    }

    #[test]
    fn repeated_and_touching_losses_are_stored_once() {
        assert_eq!(lost_after(&[5..9, 5..9, 5..12, 12..14, 20..21]), [5..14, 20..21]);
    }

    #[test]
    fn oldest_losses_are_joined_when_there_are_too_many() {
        assert_eq!(lost_after(&[0..1, 2..3, 4..5, 6..7, 8..9, 10..11]), [0..5, 6..7, 8..9, 10..11]);
    }

    #[test]
    fn time_of_the_last_sync_never_goes_back() {
        let synced = |at_ms| MirrorChange::Synced { at_ms, tombstone_retention_ms: Some(at_ms) };
        let mark = mark_after([30, 20].map(synced)).unwrap();
        assert_eq!((mark.synced_ms, mark.tombstone_retention_ms), (30, Some(30)));
    }

    #[test]
    fn acknowledgement_keeps_the_losses_that_the_operator_has_not_seen() {
        let lost = |offsets| MirrorChange::Lost { partition: 0, offsets };
        let after = |end| {
            let changes = [lost(0..2), lost(5..9), MirrorChange::Acknowledged { partition: 0, end }];
            mark_after(changes).unwrap().lost.remove(&0)
        };
        assert_eq!([after(7), after(9)], [Some(Vec::from_iter(Some(5..9))), None]);
    }

    #[test]
    fn promotion_removes_the_mark() {
        assert_eq!(mark_after([MirrorChange::Promoted]), None);
    }
}
