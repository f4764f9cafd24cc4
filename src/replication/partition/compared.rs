//! Describes a replica's log for the elections that compare logs (rules U1, E17).

use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_log::Extent;

use super::Partition;
use crate::restored::ComparedLog;

impl Partition {
    /// Returns how far the intact records of this replica reach, or `None` until the log is recovered.
    pub fn compared_log(&self) -> Option<ComparedLog> {
        let log = &self.log;
        if !log.is_ready() {
            return None;
        }

        let damaged = log.holes().first().and_then(|hole| Offset::new(hole.offsets.start));
        let leader_epoch = match damaged {
            // A log whose first record is damaged must still win against a log that ends before its start.
            Some(from) if from == log.log_start_offset() => log.epoch_of(from),
            Some(from) => Offset::new(from.get() - 1).and_then(|last| log.epoch_of(last)),
            None => log.latest_epoch(),
        };
        let extent = Extent {
            leader_epoch: leader_epoch.unwrap_or(LeaderEpoch(-1)),
            end: damaged.unwrap_or_else(|| log.log_end_offset()),
        };
        Some(ComparedLog { extent, start: log.log_start_offset(), may_lead: self.offline_state().is_none() })
    }
}
