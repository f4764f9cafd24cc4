//! Sends the markers of a transaction until every partition has its own (`broker/transactions/markers.rs`).

use std::collections::{BTreeMap, BTreeSet};

use ketcd_coordinator::group::command::EndTransaction;
use ketcd_coordinator::transaction::command::WriteMarkers;
use ketcd_coordinator::transaction::ends_marker;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::marker::EndMarker;

use super::TOPIC;
use super::network::PartitionId;

/// Pause between two rounds.
const PAUSE_MS: u64 = 10;
const PAUSE_MAX_MS: u64 = 500;

/// A task of a coordinator.
pub struct Sender {
    pub task: WriteMarkers,
    /// Partitions without a marker.
    pub missing: BTreeSet<PartitionId>,
    /// Partitions that have not answered in this round.
    open: BTreeSet<PartitionId>,
    pub round: u64,
    /// When a replaced coordinator learns that it is one.
    pub ends_at: Option<u64>,
}

#[derive(Default)]
pub struct Senders {
    pub all: BTreeMap<u64, Sender>,
    started: u64,
}

impl Senders {
    pub fn start(&mut self, task: WriteMarkers) -> u64 {
        self.started += 1;
        let places = task.partitions.iter();
        let missing = places
            .map(
                |(topic, index)| {
                    if &**topic == TOPIC { PartitionId::Data(index) } else { PartitionId::Groups }
                },
            )
            .collect();
        let sender = Sender { task, missing, open: BTreeSet::new(), round: 0, ends_at: None };
        self.all.insert(self.started, sender);
        self.started
    }

    /// The coordinator is replaced. Its tasks go on until it learns that.
    pub fn replaced(&mut self, ends_at: u64) {
        for sender in self.all.values_mut() {
            sender.ends_at.get_or_insert(ends_at);
        }
    }
}

impl Sender {
    /// Begins the next round. Returns the marker and where it goes.
    pub fn next_round(&mut self) -> (EndTransaction, Vec<PartitionId>) {
        self.round += 1;
        self.open.clone_from(&self.missing);
        let marker =
            EndMarker { commits: self.task.commits, coordinator_epoch: self.task.coordinator_epoch.get() };
        let end =
            EndTransaction { producer: self.task.producer, marker, has_new_epoch: self.task.has_new_epoch };
        (end, self.missing.iter().copied().collect())
    }

    /// Handles an answer. Returns whether the round is over.
    pub fn answered(&mut self, round: u64, place: PartitionId, code: ErrorCode) -> bool {
        if round != self.round || !self.open.remove(&place) {
            return false;
        }
        if code.is_none() || ends_marker(code) {
            self.missing.remove(&place);
        }
        self.open.is_empty()
    }

    pub fn pause(&self) -> u64 {
        (PAUSE_MS << self.round.min(10)).min(PAUSE_MAX_MS)
    }
}
