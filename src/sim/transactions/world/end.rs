//! Checks of offsets, and of everything when all faults are over.

use std::collections::BTreeSet;

use ketcd_coordinator::group::command::{OffsetFetch, OffsetFetchTopic};
use ketcd_coordinator::transaction::command::{Command, List, Response};
use ketcd_coordinator::transaction::state::State;
use ketcd_metadata::image::ClusterImage;

use super::super::checker::TransactionOutcome;
use super::super::network::Caller;
use super::super::{GROUP, TOPIC};
use super::World;

impl World {
    /// The committed offset for the partition with the number of a transaction; `None` if it may still
    /// change.
    pub(super) fn offset(&self, transaction: u64) -> Option<i64> {
        let partitions = vec![i32::try_from(transaction).unwrap()];
        let topic = OffsetFetchTopic { name: TOPIC.into(), partitions, ..OffsetFetchTopic::default() };
        let fetch = OffsetFetch {
            group: GROUP.into(),
            topics: Some(vec![topic]),
            require_stable: true,
            ..OffsetFetch::default()
        };
        let topics = self.groups.leader.as_ref()?.shard().offsets().fetch(&ClusterImage::default(), &fetch);
        let fetched = &topics[0].partitions[0];
        fetched.error.is_none().then_some(fetched.offset)
    }

    /// Rule T8: after an acknowledged commit, no consumer gets the offset before it.
    pub(super) fn check_offsets(&self, transaction: u64) -> Result<(), String> {
        let has_offsets = self.checker.transactions.get(&transaction).is_some_and(|one| one.has_offsets);
        if has_offsets && self.offset(transaction) == Some(-1) {
            return Err(format!("the offsets of transaction {transaction} are lost"));
        }
        Ok(())
    }

    /// The offsets of a transaction do not count before its commit.
    pub(super) fn check_pending_offsets(&self) -> Result<(), String> {
        let mut present = self.clients.iter().map(|client| client.transaction);
        let is_early = |number: &u64| {
            let expected = self.checker.transactions.get(number);
            expected.is_some_and(|one| one.fate == TransactionOutcome::Absent)
                && self.offset(*number).is_some_and(|at| at >= 0)
        };
        match present.find(is_early) {
            Some(number) => Err(format!("the offsets of transaction {number} count before its commit")),
            None => Ok(()),
        }
    }

    /// Checks that everything is decided, and what readers have seen.
    ///
    /// # Errors
    /// The violated invariant.
    pub fn check_end(&mut self) -> Result<(), String> {
        let leader = self.transactions.leader.is_some() && self.groups.leader.is_some();
        if !leader || !self.transactions.ask(self.now, Command::List(List), Caller::Simulation) {
            return Err("no coordinator".to_owned());
        }
        let response = self.transactions.responses().pop();
        let Some((_, Ok(Response::List(all)))) = response else {
            return Err(format!("no list: {response:?}"));
        };
        let ends = [State::Empty, State::CompleteCommit, State::CompleteAbort].map(State::name);
        if let Some(one) = all.iter().find(|one| !ends.contains(&&*one.state)) {
            return Err(format!("a transaction does not end: {one:?}"));
        }
        for partition in &mut self.data {
            let stable = partition.last_stable_offset();
            let end = partition.log.end();
            if stable != end {
                let index = partition.index;
                return Err(format!("partition {index}: the last stable offset stays at {stable} of {end}"));
            }
        }
        let mut offsets = BTreeSet::new();
        for transaction in self.checker.transactions.keys() {
            match self.offset(*transaction) {
                None => return Err(format!("the offsets of transaction {transaction} stay undecided")),
                Some(-1) => {}
                Some(_) => drop(offsets.insert(*transaction)),
            }
        }
        let seen: Vec<&[u64]> = self.data.iter().map(|partition| &*partition.seen).collect();
        self.checker.compare(&seen, &offsets)
    }
}
