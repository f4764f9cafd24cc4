//! What consumer groups and share groups were promised.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{Checked, Rule};

/// The offsets that one group has committed for one topic (rule G3).
#[derive(Debug, Default)]
pub struct Commits {
    acknowledged: Option<i64>,
    /// A request that was not confirmed may take effect at any time, because no broker can tell that it is
    /// late.
    unconfirmed: BTreeSet<i64>,
    /// A request that got an error may have been stored, but not after a later one.
    refused: BTreeSet<i64>,
}

impl Commits {
    pub fn acknowledge(&mut self, offset: i64) {
        self.acknowledged = Some(offset);
        self.refused.clear();
    }

    pub fn refuse(&mut self, offset: i64) {
        self.refused.insert(offset);
    }

    pub fn leave_unconfirmed(&mut self, offset: i64) {
        self.unconfirmed.insert(offset);
    }

    /// Acknowledges an offset of a transaction, whose commit cannot take effect a second time.
    pub fn confirm(&mut self, offset: i64) {
        self.unconfirmed.remove(&offset);
        self.acknowledge(offset);
    }

    pub const fn acknowledged(&self) -> Option<i64> {
        self.acknowledged
    }

    /// Checks an offset that the coordinator has returned. If the topic `is_new`, the group has no offset
    /// before its first commit.
    pub fn fetched(&self, whose: &str, offset: i64, is_new: bool) -> Checked {
        let is_possible = self.unconfirmed.contains(&offset) || self.refused.contains(&offset);
        match self.acknowledged.or(is_new.then_some(-1)) {
            Some(expected) if offset != expected && !is_possible => {
                Err(Rule::WrongCommittedOffset.broken(format!("{whose} is {offset} instead of {expected}")))
            }
            _ => Ok(()),
        }
    }
}

/// The offsets that a share group has got from one topic (rule G4).
#[derive(Debug, Default)]
pub struct Deliveries {
    delivered: BTreeSet<i64>,
    accepted: BTreeSet<i64>,
}

impl Deliveries {
    pub fn deliver(&mut self, offsets: Range<i64>) -> Checked {
        self.delivered.extend(offsets.clone());
        let again = self.accepted.range(offsets).next();
        again.map_or(Ok(()), |offset| {
            Err(Rule::DeliveredAgain.broken(format!("offset {offset} was accepted")))
        })
    }

    pub fn accept(&mut self, offsets: Range<i64>) {
        self.accepted.extend(offsets);
    }

    pub fn has_delivered(&self, offset: i64) -> bool {
        self.delivered.contains(&offset)
    }
}
