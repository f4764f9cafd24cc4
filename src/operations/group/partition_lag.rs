//! The lag of a group in one partition, and what is wrong there. It does no I/O.

use ketcd_base::types::Millis;

use super::blocked::OldestTransaction;
use super::members::Member;
use crate::prelude::*;

/// How long a committed offset may stay the same while records wait. After that it counts as standing still.
/// A consumer with default settings commits twice in this time.
pub const STILL_AFTER_MS: Millis = 12_000;

/// The lag of one partition, as `-o json` prints it.
#[derive(Debug, Default, Serialize)]
pub struct PartitionLag {
    pub topic: String,
    pub partition: i32,
    pub committed: Option<i64>,
    /// The log start offset.
    #[serde(skip)]
    pub start: Option<i64>,
    pub end: Option<i64>,
    pub lag: Option<i64>,
    #[serde(flatten)]
    pub consumer: Consumer,
    /// Age of the first record that the group has not read; 0 if there is none.
    pub behind_ms: Option<i64>,
    /// The further members of a share group that hold the partition.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_consumers: Vec<Consumer>,
    /// The number of offsets in the partition, if the group has committed none. It may have read none of
    /// them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_max: Option<i64>,
    /// For how long the committed offset has stood still.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub still_ms: Option<Millis>,
    /// Whether the lag counts only offsets without a record, such as the marker of a transaction.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_read_all: bool,
    /// What is wrong with the committed offset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Only if the group has a lag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_transaction: Option<OldestTransaction>,
    /// Why its leader has not told the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The member that holds a partition. All fields are `None` if no member does.
#[derive(Debug, Default, Serialize)]
pub struct Consumer {
    pub member: Option<String>,
    pub client: Option<String>,
    pub host: Option<String>,
}

impl PartitionLag {
    pub(super) fn add_consumer(&mut self, Member { member, client, host, .. }: &Member) {
        let [member, client, host] = [member, client, host].map(|text| Some(text.clone()));
        let consumer = Consumer { member, client, host };
        if self.consumer.member.is_none() {
            self.consumer = consumer;
        } else {
            self.other_consumers.push(consumer);
        }
    }

    /// Computes the lag and the warning from the offsets. `unfinished` is the lag that the broker has counted
    /// for a share group.
    pub(super) fn compare_offsets(&mut self, unfinished: Option<i64>) {
        self.lag = unfinished;
        let Some(end) = self.end else { return };
        let Some(committed) = self.committed else {
            self.lag_max = self.start.map(|start| end - start).filter(|_| unfinished.is_none());
            if self.lag_max.take_if(|offsets| *offsets <= 0).is_some() {
                self.lag = Some(0);
            }
            self.warning = self
                .lag_max
                .map(|offsets| format!("no offset is committed, and the partition has {}", records(offsets)));
            return;
        };

        self.lag = unfinished.or(Some(end.saturating_sub(committed).max(0)));
        if committed > end {
            self.warning = Some(format!("the committed offset is {} beyond the end", committed - end));
        } else if let Some(start) = self.start.filter(|start| committed < *start) {
            self.warning = Some(format!(
                "the group has missed {}, which the partition no longer has",
                records(start - committed)
            ));
        }
    }

    /// The offsets that the group has not read and that still exist, if it has a lag.
    pub(super) fn unread(&self) -> Option<std::ops::Range<i64>> {
        self.lag.filter(|lag| *lag > 0)?;
        Some(self.committed?.max(self.start.unwrap_or(0))..self.end?)
    }

    /// Whether records may have waited long enough for the committed offset to stand still.
    pub(super) fn may_stand_still(&self) -> bool {
        self.unread().is_some() && self.behind_ms.is_none_or(|ms| ms >= STILL_AFTER_MS)
    }

    /// Notes for how long the committed offset has been the same. Only the time counts in which a record has
    /// waited.
    pub(super) fn note_offset_age(&mut self, age_ms: Millis) {
        let still_ms = self.behind_ms.map_or(age_ms, |behind_ms| behind_ms.min(age_ms));
        self.still_ms = (self.may_stand_still() && still_ms >= STILL_AFTER_MS).then_some(still_ms);
    }
}

fn records(offsets: i64) -> String {
    count(usize::try_from(offsets).unwrap_or(usize::MAX), "record")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(committed: Option<i64>, start: i64, end: i64) -> PartitionLag {
        let mut lag =
            PartitionLag { committed, start: Some(start), end: Some(end), ..PartitionLag::default() };
        lag.compare_offsets(None);
        lag
    }

    #[test]
    fn offset_outside_of_the_log_gets_a_warning() {
        let found = |committed| {
            let PartitionLag { lag, warning, .. } = compared(Some(committed), 900, 1000);
            (lag.unwrap(), warning.unwrap_or_default())
        };
        assert_eq!(found(900), (100, String::new()));
        assert_eq!(found(5000), (0, "the committed offset is 4000 beyond the end".to_owned()));
        assert_eq!(
            found(100),
            (900, "the group has missed 800 records, which the partition no longer has".to_owned())
        );
    }

    #[test]
    fn lag_without_a_commit_is_known_only_in_an_empty_partition() {
        let found = |end| {
            let PartitionLag { lag, lag_max, warning, .. } = compared(None, 5, end);
            (lag, lag_max, warning.is_some())
        };
        assert_eq!([found(5), found(17)], [(Some(0), None, false), (None, Some(12), true)]);
    }

    #[test]
    fn offset_stands_still_only_while_a_record_waits() {
        let still_ms = |committed, behind_ms, age_ms| {
            let mut lag = PartitionLag { behind_ms, ..compared(Some(committed), 0, 10) };
            lag.note_offset_age(age_ms);
            lag.still_ms
        };
        assert_eq!(still_ms(3, Some(60_000), 720_000), Some(60_000));
        assert_eq!(still_ms(3, None, 720_000), Some(720_000));
        assert_eq!(still_ms(3, Some(720_000), 4_000), None, "the consumer catches up");
        assert_eq!(still_ms(3, Some(1_000), 720_000), None, "the record is new");
        assert_eq!(still_ms(10, None, 720_000), None);
    }
}
