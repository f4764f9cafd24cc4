//! Sends the markers of a transaction until every partition has its own (`broker/transactions/markers.rs`).

use std::collections::{BTreeMap, BTreeSet};

use ketcd_coordinator::group::command::EndTransaction;
use ketcd_coordinator::transaction::command::WriteMarkers;
use ketcd_coordinator::transaction::ends_marker;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::state_id::StateId;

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

    /// The coordinator is replaced. Its tasks go on until it learns that. Returns these tasks.
    pub fn replaced(&mut self, ends_at: u64) -> Vec<u64> {
        let own = self.all.iter_mut().filter(|(_, sender)| sender.ends_at.is_none());
        let end = |(task, sender): (&u64, &mut Sender)| {
            sender.ends_at = Some(ends_at);
            *task
        };
        own.map(end).collect()
    }
}

impl Sender {
    /// Begins the next round. Returns where its markers go.
    pub fn next_round(&mut self) -> Vec<PartitionId> {
        self.round += 1;
        self.open.clone_from(&self.missing);
        self.missing.iter().copied().collect()
    }

    /// The marker that may end the transaction `named`.
    pub fn marker(&self, named: StateId) -> EndTransaction {
        let WriteMarkers { producer, commits, coordinator_epoch, has_new_epoch, .. } = self.task;
        let marker = EndMarker { commits, coordinator_epoch: coordinator_epoch.get() };
        EndTransaction { producer, marker, has_new_epoch, may_end: (!has_new_epoch).then_some(named) }
    }

    /// Whether an answer of `place` to this round still counts.
    pub fn waits_for(&self, round: u64, place: PartitionId) -> bool {
        round == self.round && self.open.contains(&place)
    }

    /// Handles an answer. Returns whether the round is over.
    pub fn answered(&mut self, round: u64, place: PartitionId, code: ErrorCode) -> bool {
        if !self.waits_for(round, place) {
            return false;
        }
        self.open.remove(&place);
        if code.is_none() || ends_marker(code) {
            self.missing.remove(&place);
        }
        self.open.is_empty()
    }

    pub fn pause(&self) -> u64 {
        (PAUSE_MS << self.round.min(10)).min(PAUSE_MAX_MS)
    }
}
