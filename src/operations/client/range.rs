//! The records of a topic between two positions, as `--from` and `--until` name them.
//!
//! Producers choose timestamps, so a log need not be in their order. A range that ends at a time therefore
//! reaches to the end of the log, and the reader leaves out the records of other times. For example, a log
//! has the timestamps 1, 9, 2 and 3, and the range ends at 5. Stopping at the 9 would miss two records.

use std::collections::BTreeMap;
use std::ops::Bound;

use ketcd_base::types::Millis;

use super::offsets::{END, Isolation};
use super::start::{Start, all_if_empty};
use crate::prelude::*;

/// The timestamps that a reader wants.
pub type Times = (Bound<Millis>, Bound<Millis>);

/// The records of all times, and those without a timestamp.
pub const ALL_TIMES: Times = (Bound::Unbounded, Bound::Unbounded);

/// A reader names the option for a faster read if it has to search more records than this.
const SEARCHED_SILENTLY: i64 = 1_000_000;

/// A range of records in each partition of a topic.
#[derive(Debug, Clone, Copy)]
pub struct RecordRange {
    pub from: Start,
    until: Start,
    /// Whether a time only stands for the offset of the first record that is not older.
    is_in_order: bool,
}

/// Where the reading of a [`RecordRange`] ends.
#[derive(Debug)]
pub struct RangeEnds {
    /// The offset after the range in each partition.
    pub offsets: BTreeMap<i32, i64>,
    /// What the user should know about these offsets, as sentences.
    pub notes: Vec<String>,
}

impl RecordRange {
    /// Fails if `until` is before `from`. An age is turned into a time here, so that it does not move later.
    ///
    /// A group needs `is_in_order`, because its offsets would otherwise pass the records of later times.
    pub fn new(from: Start, until: Start, is_in_order: bool) -> Outcome<Self> {
        let [from, until] = [from, until].map(Start::fixed);
        let is_reversed = match (from, until) {
            (Start::Time(from), Start::Time(until)) | (Start::Offset(from), Start::Offset(until)) => {
                from > until
            }
            (Start::Last(from), Start::Last(until)) => from < until,
            _ => false,
        };
        if is_reversed {
            return Err(Error::invalid("--until is before --from")
                .help("--from takes the earlier position, such as --from 2h --until 1h"));
        }
        Ok(Self { from, until, is_in_order })
    }

    /// Returns the timestamps of the records that belong to the range.
    pub fn times(&self) -> Times {
        if self.is_in_order {
            return ALL_TIMES;
        }
        (
            self.from.since().map_or(Bound::Unbounded, Bound::Included),
            self.until.since().map_or(Bound::Unbounded, Bound::Excluded),
        )
    }

    /// Finds the end of the range in each of `partitions` (all, if empty).
    pub async fn ends(
        &self,
        cluster: &mut Cluster,
        topic: &MetadataResponseTopic,
        partitions: &[i32],
    ) -> Outcome<RangeEnds> {
        // ORDER: the last stable offsets are read after the high watermarks. So a last stable offset is lower
        // only because of an open transaction.
        let high_watermarks = match cluster.isolation {
            Isolation::ReadCommitted => {
                cluster.offsets_of(std::slice::from_ref(topic), END, Isolation::ReadUncommitted).await
            }
            Isolation::ReadUncommitted => BTreeMap::new(),
        };
        let searches_to_end = !self.is_in_order && self.until.since().is_some();
        let positions = if searches_to_end {
            self.until.look_up(cluster, topic, &all_if_empty(topic, partitions)).await?
        } else {
            self.until.resolve(cluster, topic, partitions).await?
        };

        let name = name_of(topic);
        let mut ends = RangeEnds { offsets: BTreeMap::new(), notes: Vec::new() };
        let mut searched = 0;
        let mut held_back = Vec::new();
        for (partition, position) in positions {
            let in_order = position.offset.min(position.end);
            let end = if searches_to_end { position.end } else { in_order };
            ends.offsets.insert(partition, end);
            searched += end - in_order;

            let high_watermark = high_watermarks.get(&(name.clone(), partition));
            let wants_more = end == position.end && self.until != Start::Offset(end);
            if wants_more && matches!(high_watermark, Some(Ok(offset)) if *offset > end) {
                held_back.push(format!("{name}-{partition}"));
            }
        }

        ends.notes.extend(open_transactions(&held_back));
        ends.notes.extend((searched > SEARCHED_SILENTLY).then(|| {
            format!(
                "{searched} later records are searched too, because timestamps may be out of order; \
                 --in-order stops at the first record that is too new"
            )
        }));
        Ok(ends)
    }
}

/// Says that reading ends early in these partitions, if there are any.
fn open_transactions(partitions: &[String]) -> Option<String> {
    let place = match partitions {
        [] => return None,
        [only] => only.clone(),
        [first, others @ ..] => format!("{first} and {}", count(others.len(), "other partition")),
    };
    Some(format!("the records from an open transaction on are left out in {place}: see ketcd txn list"))
}

#[cfg(test)]
mod tests {
    use std::ops::RangeBounds as _;

    use super::*;

    fn range(from: &str, until: &str, is_in_order: bool) -> Outcome<RecordRange> {
        RecordRange::new(from.parse().unwrap(), until.parse().unwrap(), is_in_order)
    }

    #[test]
    fn range_that_ends_before_it_begins_is_refused() {
        for (earlier, later) in [("2h", "1h"), ("@5", "1h"), ("3", "4"), ("-5", "-2")] {
            assert!(range(earlier, later, false).is_ok() && range(later, earlier, false).is_err());
        }
    }

    #[test]
    fn times_select_records_unless_they_stand_for_offsets() {
        let times = range("@2", "@4", false).unwrap().times();
        assert_eq!([1, 2, 3, 4].map(|ms| times.contains(&ms)), [false, true, true, false]);
        assert_eq!(range("@2", "@4", true).unwrap().times(), ALL_TIMES);
        assert_eq!(range("2", "end", false).unwrap().times(), ALL_TIMES);
    }
}
