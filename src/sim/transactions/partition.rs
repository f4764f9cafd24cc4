//! The leader of a partition with records (`broker/transactions/append.rs`).

use std::collections::{BTreeMap, VecDeque};

use ketcd_base::types::{LeaderEpoch, ProducerId};
use ketcd_coordinator::group::command::EndTransaction;
use ketcd_log::testing::standalone::StandaloneLog;
use ketcd_log::{AppendError, AppendOptions, Origin, VerificationGuard};
use ketcd_protocol::error::ErrorCode;

use super::network::{Caller, Produce, Response};

/// What the leader does next for a producer.
pub enum Next {
    /// Answer at once.
    Response(Caller, Response),
    /// Ask the transaction coordinator.
    Confirm(Produce, VerificationGuard),
}

pub struct Partition {
    pub index: i32,
    pub epoch: i32,
    pub log: StandaloneLog,
    pub high_watermark: i64,
    /// Who gets an answer when the replicas have everything.
    waiting: Vec<Caller>,
    /// Batches that wait for a confirmation of the first one.
    lines: BTreeMap<ProducerId, VecDeque<(Produce, Caller)>>,
    /// The offset up to which [`Partition::read`] has read.
    position: i64,
    /// The records that a consumer with `read_committed` has read.
    pub seen: Vec<u64>,
}

impl Partition {
    pub fn new(index: i32) -> Self {
        Self {
            index,
            epoch: 1,
            log: StandaloneLog::default(),
            high_watermark: 0,
            waiting: Vec::new(),
            lines: BTreeMap::new(),
            position: 0,
            seen: Vec::new(),
        }
    }

    /// Another replica leads. It has all that is committed, and `more` of 100 parts of the rest.
    pub fn fail_over(&mut self, more: usize) {
        self.epoch += 1;
        self.waiting.clear();
        self.lines.clear();
        let mut batches = std::mem::take(&mut self.log).batches;
        let committed = batches.iter().take_while(|one| one.header.next_offset() <= self.high_watermark);
        let committed = committed.count();
        batches.truncate(committed + (batches.len() - committed) * more / 100);
        self.log = StandaloneLog::recovered(batches);
    }

    /// Handles a batch of a client.
    pub fn produce(&mut self, produce: Produce, caller: Caller) -> Vec<Next> {
        let producer = produce.add.producer;
        if !self.lines.contains_key(&producer.id)
            && self.log.verification_guard(producer, LeaderEpoch(self.epoch)).is_none()
        {
            return self.append(&produce, caller, None).into_iter().collect();
        }
        let line = self.lines.entry(producer.id).or_default();
        line.push_back((produce, caller));
        if line.len() == 1 { self.next_in_line(producer.id) } else { Vec::new() }
    }

    /// The coordinator has answered for the first batch of a line.
    pub fn confirmed(
        &mut self,
        producer: ProducerId,
        guard: VerificationGuard,
        code: ErrorCode,
    ) -> Vec<Next> {
        let front = self.lines.get_mut(&producer).and_then(VecDeque::pop_front);
        let Some((produce, caller)) = front else { return Vec::new() };
        let mut next = if code.is_none() {
            self.append(&produce, caller, Some(guard)).into_iter().collect()
        } else {
            vec![Next::Response(caller, Response::Code(code))]
        };
        next.extend(self.next_in_line(producer));
        next
    }

    fn next_in_line(&mut self, producer: ProducerId) -> Vec<Next> {
        let mut next = Vec::new();
        while let Some((produce, caller)) = self.lines.get(&producer).and_then(|line| line.front()).cloned() {
            let guard = self.log.verification_guard(produce.add.producer, LeaderEpoch(self.epoch));
            if let Some(guard) = guard {
                next.push(Next::Confirm(produce, guard));
                return next;
            }
            self.lines.get_mut(&producer).and_then(VecDeque::pop_front);
            next.extend(self.append(&produce, caller, None));
        }
        self.lines.remove(&producer);
        next
    }

    fn append(
        &mut self,
        produce: &Produce,
        caller: Caller,
        verified: Option<VerificationGuard>,
    ) -> Option<Next> {
        let options = AppendOptions { verified, ..AppendOptions::default() };
        let appended = self.log.append(produce.header, &[], produce.number, LeaderEpoch(self.epoch), options);
        self.appended(appended, caller)
    }

    /// Handles a marker.
    pub fn end_transaction(&mut self, end: EndTransaction, caller: Caller) -> Option<Next> {
        let origin = Origin::Marker { has_new_epoch: end.has_new_epoch, may_end: end.may_end };
        let options = AppendOptions { origin, ..AppendOptions::default() };
        let batch = end.marker.batch(end.producer, 0);
        let appended = self.log.append_marker(&batch, LeaderEpoch(self.epoch), options);
        self.appended(appended, caller)
    }

    fn appended(&mut self, appended: Result<(i64, i64), AppendError>, caller: Caller) -> Option<Next> {
        let code = match appended {
            Ok((_, end)) if end > self.high_watermark => {
                self.waiting.push(caller);
                return None;
            }
            Ok(_) => ErrorCode::None,
            Err(AppendError::OtherTransaction { open }) => {
                return Some(Next::Response(caller, Response::OtherTransaction(open)));
            }
            Err(AppendError::InvalidProducerEpoch { .. }) => ErrorCode::InvalidProducerEpoch,
            Err(AppendError::OutOfOrderSequence { .. }) => ErrorCode::OutOfOrderSequenceNumber,
            Err(AppendError::UnverifiedTransaction) => ErrorCode::CoordinatorNotAvailable,
            Err(_) => ErrorCode::UnknownServerError,
        };
        Some(Next::Response(caller, Response::Code(code)))
    }

    /// The replicas have everything that was appended so far. Returns who gets an answer.
    pub fn commit(&mut self) -> Vec<Caller> {
        self.high_watermark = self.log.end();
        std::mem::take(&mut self.waiting)
    }

    pub fn last_stable_offset(&mut self) -> i64 {
        self.log.last_stable_offset(self.high_watermark)
    }

    /// Reads on as a consumer with `read_committed` does. Returns the records.
    ///
    /// # Errors
    /// The last stable offset went back.
    pub fn read(&mut self) -> Result<Vec<u64>, String> {
        let to = self.last_stable_offset();
        if to < self.position {
            return Err(format!(
                "partition {}: the last stable offset {} became {to}",
                self.index, self.position
            ));
        }
        let aborted = self.log.aborted(self.position, to);
        let count = self.seen.len();
        let first = self.log.batches.partition_point(|one| one.header.base_offset < self.position);
        let read = self.log.batches.iter().skip(first).take_while(|one| one.header.base_offset < to);
        for batch in read.filter(|one| one.marker.is_none()) {
            let offset = batch.header.base_offset;
            let is_aborted = aborted.iter().any(|one| {
                one.producer_id == batch.header.producer_id
                    && (one.first_offset..one.last_offset).contains(&offset)
            });
            if !is_aborted {
                self.seen.push(batch.number);
            }
        }
        self.position = to;
        Ok(self.seen[count..].to_vec())
    }
}
