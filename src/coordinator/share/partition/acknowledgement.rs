//! Acknowledgements: a member accepts, releases or rejects the records that it has acquired.

use std::ops::Range;

use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_fetch::AcknowledgementBatch;

use super::{SharePartition, Step};

/// An error, and its message.
pub type Refused = (ErrorCode, &'static str);

/// The type of an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// Compaction has removed it from its batch.
    Gap,
    Accept,
    Release,
    Reject,
    /// The member needs more time.
    Renew,
}

/// The well-formed acknowledgements of one request for one partition.
#[derive(Debug, Clone, Default)]
pub struct Acknowledgements(Vec<(Range<i64>, AcknowledgeType)>);

impl Acknowledgements {
    /// Reads the batches of a request, which says with `renews` whether it may renew locks.
    pub fn read(batches: &[AcknowledgementBatch], renews: bool) -> Result<Self, Refused> {
        let invalid = |why| (ErrorCode::InvalidRequest, why);

        let mut all = Vec::new();
        let mut next = 0;
        for batch in batches {
            let end = batch.last_offset.saturating_add(1);
            if batch.first_offset < next || batch.first_offset >= end {
                return Err(invalid("the acknowledged offsets do not ascend"));
            }
            let each = match i64::try_from(batch.types.len()) {
                Ok(1) => end - batch.first_offset,
                Ok(types) if types == end - batch.first_offset => 1,
                _ => return Err(invalid("a batch needs one type for all its offsets, or one for each")),
            };

            next = batch.first_offset;
            for same in batch.types.chunk_by(i8::eq) {
                let kind = match same.first() {
                    Some(0) => AcknowledgeType::Gap,
                    Some(1) => AcknowledgeType::Accept,
                    Some(2) => AcknowledgeType::Release,
                    Some(3) => AcknowledgeType::Reject,
                    Some(4) if renews => AcknowledgeType::Renew,
                    _ => return Err(invalid("this request cannot have this type of acknowledgement")),
                };
                let first = next;
                next += each * i64::try_from(same.len()).unwrap_or_default();
                all.push((first..next, kind));
            }
        }

        Ok(Self(all))
    }

    /// The number of records with this type of acknowledgement.
    pub fn count(&self, kind: AcknowledgeType) -> i64 {
        let with_it = self.0.iter().filter(|(_, of_these)| *of_these == kind);
        with_it.map(|(offsets, _)| offsets.end - offsets.start).sum()
    }
}

impl SharePartition {
    /// Applies all acknowledgements, or none. Those below the start offset succeed without an effect, as in
    /// Kafka.
    pub fn acknowledge(&mut self, step: &Step, acknowledgements: &Acknowledgements) -> Result<(), Refused> {
        let start = self.progress.start();
        let open = acknowledgements.0.iter().filter(|(offsets, _)| offsets.end > start);
        let open = open.map(|(offsets, kind)| (offsets.start.max(start)..offsets.end, *kind));
        open.clone().try_for_each(|(offsets, kind)| self.check(step, &offsets, kind))?;
        for (offsets, kind) in open {
            self.apply(step, offsets, kind);
        }
        // The start offset that makes them succeed may not be stored yet.
        if acknowledgements.0.first().is_some_and(|(offsets, _)| offsets.start < start) {
            self.version += 1;
        }
        Ok(())
    }

    fn check(&self, step: &Step, offsets: &Range<i64>, kind: AcknowledgeType) -> Result<(), Refused> {
        let wrong_state = |why| Err((ErrorCode::InvalidRecordState, why));
        // A new leader does not know what the previous one has delivered: there, the request is not at fault.
        if offsets.end > self.end() && !self.locks.is_empty() {
            Err((ErrorCode::InvalidRequest, "the offsets are past the acquired records"))
        } else if self.locks.gaps(offsets).next().is_some() {
            wrong_state("a record is not acquired: its lock may have expired")
        } else if self.locks.overlapping(offsets).any(|(_, lock)| lock.holder != step.holder) {
            wrong_state("another member has acquired a record")
        } else if kind == AcknowledgeType::Renew && !step.rules.may_renew {
            wrong_state("share.renew.acknowledge.enable is false for this group")
        } else {
            Ok(())
        }
    }
}
