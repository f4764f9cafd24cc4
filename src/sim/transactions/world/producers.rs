//! Producer instances: when they start, send, wait and begin transactions.

use std::collections::BTreeMap;

use ketcd_protocol::error::ErrorCode;

use super::super::checker::{Expected, TransactionOutcome};
use super::super::client::{Client, NextAction, Step, transactional_id};
use super::super::network::{Caller, Response};
use super::{Event, LAST_BEGIN_MS, REQUEST_TIMEOUT_MS, World};

impl World {
    /// Starts a producer instance. An earlier one with the same id may go on.
    pub fn start(&mut self, slot: usize) {
        let timeout_ms = self.random.pick(&[1_000, 3_000, 8_000]);
        let is_new = !self.has_old_clients_only && self.random.chance(50);
        self.clients.push(Client::new(slot, is_new, timeout_ms));
        self.at(self.now, Event::Send { client: self.clients.len() - 1, attempt: 0 });
    }

    pub(super) fn client_sends(&mut self, client: usize, attempt: u64) {
        let this = &mut self.clients[client];
        if this.attempt != attempt || this.is_dead {
            return;
        }
        let Some((place, request)) = this.request() else { return };
        this.attempt += 1;
        let attempt = this.attempt;
        let lane = (!this.is_new).then_some((client as u64, place));
        if this.steps.front() == Some(&Step::End) && this.commits {
            self.checker.commits(this.transaction, this.producer);
        }
        let caller = Caller::Client { client, attempt };
        self.send(lane, &Event::Request { place, request, caller });
        self.at(self.now + REQUEST_TIMEOUT_MS, Event::TimedOut { client, attempt });
    }

    pub(super) fn client_answered(
        &mut self,
        client: usize,
        attempt: u64,
        response: &Response,
    ) -> Result<(), String> {
        let this = &mut self.clients[client];
        if this.attempt != attempt || this.is_dead {
            return Ok(());
        }
        this.attempt += 1;
        let step = this.steps.front().copied();
        let after = this.answered(response);
        let slot = this.slot;
        let transaction = this.transaction;
        let producer = this.producer;
        if let Response::Code(ErrorCode::ProducerFenced) = response
            && let Some(Step::Init { .. }) = step
            && let Some(first) = this.first
        {
            self.checker.fenced(&transactional_id(slot), first)?;
        }
        if matches!(response, Response::Continue(_)) {
            match step {
                Some(Step::Init { .. }) => self.checker.started(slot, producer),
                Some(Step::End) if this.commits => {
                    self.checker.committed(transaction)?;
                    self.check_offsets(transaction)?;
                }
                _ => {}
            }
        }
        self.client_goes_on(client, after);
        Ok(())
    }

    pub(super) fn client_goes_on(&mut self, client: usize, after: NextAction) {
        let is_idle = self.clients[client].steps.is_empty();
        let pause = match after {
            NextAction::Dies => {
                self.checker.counters.dead += 1;
                if self.is_busy && self.now < LAST_BEGIN_MS {
                    let slot = self.clients[client].slot;
                    let at = self.now + self.random.between(10, 1_000);
                    self.at(at, Event::Starts { slot });
                }
                return;
            }
            NextAction::Retry => self.random.between(10, 100),
            NextAction::GoOn if !is_idle => 0,
            NextAction::GoOn if self.is_busy && self.now < LAST_BEGIN_MS => {
                self.begin_any(client);
                self.random.pick(&[0, 0, 20, 400])
            }
            NextAction::GoOn => return,
        };
        let attempt = self.clients[client].attempt;
        self.at(self.now + pause, Event::Send { client, attempt });
    }

    fn begin_any(&mut self, client: usize) {
        let count = self.random.between(1, 5);
        let partitions: Vec<i32> = (0..count).map(|_| i32::try_from(self.random.below(3)).unwrap()).collect();
        let has_offsets = self.random.chance(50);
        let commits = self.random.chance(75);
        self.begin(client, &partitions, has_offsets, commits);
    }

    /// Lets a producer begin a transaction with a record for each of `partitions`. Returns its number.
    pub fn begin(&mut self, client: usize, partitions: &[i32], has_offsets: bool, commits: bool) -> u64 {
        self.started += 1;
        let transaction = self.started;
        let records: Vec<(i32, u64)> = partitions.iter().copied().zip(transaction * 100..).collect();
        let mut by_partition: BTreeMap<i32, Vec<u64>> = BTreeMap::new();
        for (partition, record) in &records {
            by_partition.entry(*partition).or_default().push(*record);
        }
        let this = &mut self.clients[client];
        let slot = this.slot;
        let fate = TransactionOutcome::Absent;
        let expected = Expected { slot, fate, records: by_partition, has_offsets };
        self.checker.transactions.insert(transaction, expected);
        this.begin(transaction, &records, has_offsets, commits);
        transaction
    }
}
