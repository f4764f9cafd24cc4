//! Checks what clients see against what they were promised.
//!
//! The [`Ledger`] knows only what clients and commands have sent and received, and which topics an accident
//! has left without an intact copy. It has no model of a broker, and does no I/O.

mod commits;
mod ledger;
#[cfg(test)]
mod tests;

use std::fmt;

pub use commits::{Commits, Deliveries};
pub use ledger::{Content, Ledger, Read, RecordId, TOMBSTONE_RETENTION, TransactionId};
use serde::{Deserialize, Serialize};

/// The ways in which a history fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rule {
    /// A record that was acknowledged with `acks=all`, or that was read, is gone.
    LostRecord,
    /// An only replica has lost its files, and health has not reported it.
    UnreportedLoss,
    /// One offset has shown two records.
    ReusedOffset,
    /// One record has two offsets.
    Duplicate,
    /// A record lies before one that was there before it was sent.
    Reordered,
    /// A reader got a record that nobody has sent to its topic, or a corrupt batch.
    InventedRecord,
    /// A reader got a record that had been trimmed.
    TrimmedRecordReturned,
    /// `read_committed` shows a record of an aborted or open transaction, or hides one of a committed one.
    BrokenTransaction,
    /// A reader of a compacted topic ends with a key that was deleted.
    DeletedKeyReturned,
    /// A group's offset is not the one that was committed.
    WrongCommittedOffset,
    /// A share group has delivered a record again after it was accepted.
    DeliveredAgain,
    /// `LogAppendTime` differs from the majority of the clocks.
    WrongTime,
    /// A client got an error that ends its work.
    FatalError,
    /// A broker has panicked, or has exited although nobody has asked for that.
    Crash,
    /// Clients were not served for a minute although enough replicas work.
    Unavailable,
    /// Writes that have worked are refused, because a damaged replica has left the ISR for its repair.
    RepairStopsWrites,
    /// A preferred election has replaced an intact leader by a replica that health calls damaged.
    DamagedReplicaElected,
    /// A reassignment has removed a replica that was in sync, and has kept a dead one.
    DeadReplicaKept,
    /// A command has failed for a minute although the cluster could serve it.
    CommandFails,
    /// A topic lacks replicas that it should have.
    TooFewReplicas,
    /// Health is good while clients fail.
    HealthHidesFailure,
    /// The cluster is not whole five minutes after the accident and its repair.
    NotHealed,
    /// The simulation itself has failed, or a turn has lasted for a minute of real time.
    SimulationFails,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    pub rule: Rule,
    pub text: String,
}

pub type Checked = Result<(), Violation>;

impl Rule {
    pub fn broken(self, text: impl fmt::Display) -> Violation {
        Violation { rule: self, text: text.to_string() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.text)
    }
}
