//! A leader's log, and its rounds in the order of `tier/leader/round.rs`. Each record has one byte.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::super::at;
use super::store::next_step;
use super::world::Shared;
use crate::log::Permit;
use crate::log::SegmentSummary;
use crate::log::format::leader_epochs::Epochs;
use crate::log::testing::ANY_REASON;
use crate::tier::fence::Fence;
use crate::tier::plan::{self, Comparison, Local, Planner};
use crate::tier::{Bucket as _, Manifest, Piece, Term, TierError};
use crate::types::{LeaderEpoch, Millis, Offset};

pub const PREFIX: &str = "p";

/// Epoch and offset identify a record.
#[derive(Debug, Clone, Copy, Default)]
pub struct Record {
    pub epoch: u8,
    pub timestamp: Millis,
}

#[derive(Debug, Clone, Default)]
pub struct Log {
    pub start: usize,
    pub high_watermark: usize,
    /// By offset. Those before the start mean nothing.
    pub records: Vec<Record>,
    /// The ends of the sealed segments.
    pub rolls: Vec<usize>,
}

pub fn index(offset: Offset) -> usize {
    usize::try_from(offset.get()).unwrap()
}

impl Log {
    fn raise_start(&mut self, to: Offset) {
        self.start = self.start.max(index(to).min(self.high_watermark));
    }

    fn local(&self, copied_end: Offset) -> Local {
        let (mut from, mut uncopied) = (index(copied_end).max(self.start), Vec::new());
        for (end, is_sealed) in self.rolls.iter().map(|end| (*end, true)).chain([(self.records.len(), false)])
        {
            if end > from {
                let (size_bytes, last_written_ms) = ((end - from) as u64, self.records[end - 1].timestamp);
                uncopied.push(SegmentSummary { end: at(end), size_bytes, last_written_ms, is_sealed });
                from = end;
            }
        }
        let high_watermark = at(self.high_watermark);
        Local {
            start: at(self.start),
            last_stable_offset: high_watermark,
            high_watermark,
            uncopied,
            idle_since_ms: Millis::MAX,
        }
    }
}

pub struct Leader {
    pub shared: Rc<Shared>,
    pub epoch: u8,
    pub log: RefCell<Log>,
    /// What its readers go by.
    pub manifest: RefCell<Option<Arc<Manifest>>>,
    /// It was elected uncleanly, and has not compared its log with the bucket yet.
    pub is_recovering: Cell<bool>,
}

impl Leader {
    pub async fn run(self: Rc<Self>) {
        let term = Term { leader_epoch: LeaderEpoch(self.epoch.into()), ..Term::default() };
        let mut fence = Fence::new(PREFIX.to_owned(), term, 3);
        while fence.claim(&self.shared.store).await.is_err()
            || fence.commit(&self.shared.store).await.is_err()
        {
            next_step().await;
        }
        self.manifest.replace(Some(Arc::clone(fence.wanted())));
        self.compare(fence.wanted());
        loop {
            next_step().await;
            self.apply_retention(&mut fence);
            self.copy(&mut fence).await;
            match fence.commit(&self.shared.store).await {
                Ok(()) => drop(self.manifest.replace(Some(Arc::clone(fence.wanted())))),
                Err(TierError::Fenced(_)) => self.shared.counters.borrow_mut().fenced += 1,
                Err(_) => {}
            }
            self.evict(fence.confirmed().unwrap());
            let _ = fence.delete_garbage(&self.shared.store).await;
        }
    }

    fn compare(&self, manifest: &Manifest) {
        let log = &mut *self.log.borrow_mut();
        let epoch_of = |offset| Some(LeaderEpoch(log.records[index(offset)].epoch.into()));
        if plan::compare(manifest, at(log.start)..at(log.records.len()), epoch_of) != Comparison::Continues {
            assert!(self.is_recovering.get(), "a leader that was in sync does not continue the bucket");
            let end = index(manifest.end);
            *log = Log {
                start: end,
                high_watermark: end,
                records: vec![Record::default(); end],
                rolls: Vec::new(),
            };
            self.shared.counters.borrow_mut().restarts += 1;
        }
        self.is_recovering.set(false);
    }

    fn plan<T>(&self, manifest: &Manifest, decide: fn(Planner<'_>) -> T) -> T {
        let local = self.log.borrow().local(manifest.end);
        decide(Planner { manifest, local: &local, config: &self.shared.config, now: self.shared.now.get() })
    }

    fn apply_retention(&self, fence: &mut Fence) {
        let start = self.plan(fence.wanted(), |planner| planner.retained_from());
        if start > fence.wanted().start {
            let kept_bytes = (self.log.borrow().records.len() - index(start)) as u64;
            let is_allowed = self.shared.config.retention_bytes.is_some_and(|least| kept_bytes >= least);
            assert!(is_allowed, "retention keeps only {kept_bytes} bytes");
            self.shared.expired_end.update(|end| end.max(index(start)));
            fence.trim(&Permit::new(&"simulation", &ANY_REASON, &(0..0)).unwrap(), start);
            self.manifest.replace(Some(Arc::clone(fence.wanted())));
        }
        self.log.borrow_mut().raise_start(start);
    }

    async fn copy(&self, fence: &mut Fence) {
        if self.plan(fence.wanted(), |planner| planner.should_roll()) {
            let log = &mut *self.log.borrow_mut();
            log.rolls.push(log.records.len());
        }
        for _ in 0..3 {
            let Some(offsets) = self.plan(fence.wanted(), |planner| planner.next_piece()) else { return };
            if self.upload(fence, offsets).await.is_err() {
                return fence.note_orphans();
            }
        }
    }

    async fn upload(&self, fence: &mut Fence, Range { start, end }: Range<Offset>) -> Result<(), TierError> {
        let records = self.log.borrow().records[index(start)..index(end)].to_vec();
        let mut epochs = Epochs::default();
        for (offset, record) in (start.get()..).zip(&records) {
            epochs.assign(record.epoch.into(), offset);
        }
        let piece = Piece {
            start,
            end,
            version: fence.next_version(),
            size_bytes: records.len() as u64,
            meta_bytes: 0,
            largest_timestamp: records.last().unwrap().timestamp,
            uploaded_ms: self.shared.now.get(),
        };
        self.shared
            .store
            .put(&piece.log_name(PREFIX), records.iter().map(|record| record.epoch).collect())
            .await?;
        fence.add(piece, &epochs, None);
        Ok(())
    }

    fn evict(&self, confirmed: &Manifest) {
        let start = self.plan(confirmed, |planner| planner.local_from());
        if index(start) > self.log.borrow().start {
            self.log.borrow_mut().raise_start(start);
            self.shared.evicted_end.update(|end| end.max(index(start)));
            self.shared.counters.borrow_mut().evictions += 1;
        }
    }
}
