//! A leader's log, and its rounds in the order of `tier/leader/round.rs`. Each record has one byte.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use ketcd_base::types::{LeaderEpoch, Millis, Offset};
use ketcd_log::Permit;
use ketcd_log::SegmentSummary;
use ketcd_log::format::leader_epochs::Epochs;
use ketcd_log::testing::ANY_REASON;
use ketcd_protocol::records::batch::BatchHeader;
use ketcd_replication::tiered::offsets_to_note;
use ketcd_tier::fence::{Expected, Fence, Limits};
use ketcd_tier::plan::{self, Comparison, Local, Planner, Progress};
use ketcd_tier::{Block, Bucket as _, Manifest, RemoteSegment, RemoteSegmentMeta, Term, TierError};

use super::super::at;
use super::store::next_step;
use super::world::Shared;

pub const PREFIX: &str = "p";
pub const LIMITS: Limits = Limits { recent_remote_segments: 3, manifests: 4 };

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

    /// The batch with the offset before `end`. Only every other one has a fingerprint, so that epochs have to
    /// decide too.
    fn batch_before(&self, end: usize) -> Option<BatchHeader> {
        let offset = end.checked_sub(1).filter(|offset| *offset >= self.start && offset.is_multiple_of(2))?;
        let record = self.records[offset];
        Some(BatchHeader {
            base_offset: at(offset).get(),
            last_offset_delta: 0,
            record_count: 1,
            crc: record.epoch.into(),
            max_timestamp: record.timestamp,
            ..BatchHeader::EMPTY
        })
    }

    fn local(&self, copied_end: Offset) -> Local {
        let mut from = index(copied_end).max(self.start);
        let mut uncopied = Vec::new();
        for (end, is_sealed) in self.rolls.iter().map(|end| (*end, true)).chain([(self.records.len(), false)])
        {
            if end > from {
                let size_bytes = (end - from) as u64;
                let last_written_ms = self.records[end - 1].timestamp;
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
            ..Local::default()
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
        let mut fence = Fence::new(PREFIX.to_owned(), term, LIMITS);
        while self.claim(&mut fence).await.is_err() {
            next_step().await;
        }
        self.manifest.replace(Some(Arc::clone(fence.wanted())));
        self.compare(fence.wanted());
        loop {
            next_step().await;
            self.apply_retention(&mut fence);
            self.copy(&mut fence).await;
            match self.commit(&mut fence).await {
                Ok(()) => drop(self.manifest.replace(Some(Arc::clone(fence.wanted())))),
                Err(TierError::Fenced(_)) => self.shared.counters.borrow_mut().fenced += 1,
                Err(_) => {}
            }
            self.remove_expired(&fence);
            self.evict(&mut fence).await;
            let local_start = at(self.log.borrow().start);
            let _ = fence.compare_with_listing(&self.shared.store, local_start).await;
            let _ = fence.delete_garbage(&self.shared.store).await;
        }
    }

    async fn claim(&self, fence: &mut Fence) -> Result<(), TierError> {
        let shared = &self.shared;
        let offsets = shared.offsets.get();
        let expected = Expected {
            had_manifest: shared.had_manifest.get(),
            copied_end: offsets.copied_end,
            expired_end: offsets.expired_end,
            is_restored: false,
        };
        let has_manifest = fence.claim(&shared.store).await?;
        fence.keep_unlisted_if_outdated(expected);

        let start = at(self.log.borrow().start);
        if has_manifest && expected.has_expired_gap(fence.wanted(), start) {
            trim(fence, start);
        }

        let local = self.log.borrow().local(fence.wanted().end);
        let planner = Planner {
            manifest: fence.wanted(),
            local: &local,
            config: &shared.config,
            now: shared.now.get(),
        };
        match fence.check_claim(&shared.store, has_manifest, expected, planner).await {
            // A leader whose log is shorter than the last leader's log cannot tell that these records have
            // expired. An operator can tell.
            Err(TierError::Gap(end)) if index(end) <= shared.expired_end.get() => trim(fence, end),
            checked => checked?,
        }

        self.commit(fence).await
    }

    async fn commit(&self, fence: &mut Fence) -> Result<(), TierError> {
        let shared = &self.shared;
        let committed = fence.commit(&shared.store).await;

        if let Some(progress) = Self::progress(fence) {
            shared.had_manifest.set(true);
            shared.offsets.update(|noted| offsets_to_note(noted, progress));
        }
        committed
    }

    fn progress(fence: &Fence) -> Option<Progress> {
        Some(Progress { confirmed_end: fence.confirmed()?.end, start: fence.wanted().start })
    }

    fn remove_expired(&self, fence: &Fence) {
        let start = Self::progress(fence).unwrap().allowed_start(self.shared.offsets.get().expired_end);
        self.log.borrow_mut().raise_start(start);
    }

    fn compare(&self, manifest: &Manifest) {
        let log = &mut *self.log.borrow_mut();
        let epoch_of = |offset| Some(LeaderEpoch(log.records[index(offset)].epoch.into()));
        let batch = log.batch_before(log.records.len().min(index(manifest.end)));
        if plan::compare(manifest, at(log.start)..at(log.records.len()), batch, false, epoch_of)
            != Comparison::Continues
        {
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

    fn plan<T>(&self, manifest: &Manifest, decide: impl FnOnce(Planner<'_>) -> T) -> T {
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
            trim(fence, start);
            self.manifest.replace(Some(Arc::clone(fence.wanted())));
        }
        self.remove_expired(fence);
    }

    async fn copy(&self, fence: &mut Fence) {
        if self.plan(fence.wanted(), |planner| planner.should_roll(&self.shared.store_config)) {
            let log = &mut *self.log.borrow_mut();
            log.rolls.push(log.records.len());
        }
        for _ in 0..3 {
            let missing = fence.missing().map(|(remote_segment, _)| remote_segment);
            let Some(offsets) = self.plan(fence.wanted(), |planner| {
                planner.next_remote_segment(&self.shared.store_config, missing)
            }) else {
                return;
            };
            if self.upload(fence, offsets).await.is_err() {
                return fence.abandon_upload();
            }
        }
    }

    async fn upload(&self, fence: &mut Fence, Range { start, end }: Range<Offset>) -> Result<(), TierError> {
        let records = self.log.borrow().records[index(start)..index(end)].to_vec();
        let mut epochs = Epochs::default();
        for (offset, record) in (start.get()..).zip(&records) {
            epochs.assign(record.epoch.into(), offset);
        }
        let last_crc = self.log.borrow().batch_before(index(end)).map(|batch| batch.crc);
        let largest_timestamp = records.last().unwrap().timestamp;
        let meta = RemoteSegmentMeta::new(
            vec![Block { end, largest_timestamp, ..Block::default() }],
            Vec::new(),
            None,
        )
        .encode();
        let remote_segment = RemoteSegment {
            start,
            end,
            version: fence.begin_upload(),
            size_bytes: records.len() as u64,
            meta_bytes: meta.len(),
            largest_timestamp,
            uploaded_ms: self.shared.now.get(),
        };

        let store = &self.shared.store;
        store
            .put(&remote_segment.log_name(PREFIX), records.iter().map(|record| record.epoch).collect())
            .await?;
        store.put(&remote_segment.meta_name(PREFIX), meta.into()).await?;

        self.shared.counters.borrow_mut().uploaded_again += u64::from(start < fence.wanted().end);
        fence.add(remote_segment, &epochs, last_crc);
        Ok(())
    }

    async fn evict(&self, fence: &mut Fence) {
        let store = &self.shared.store;
        let confirmed = Arc::clone(fence.confirmed().unwrap());
        let start = at(self.log.borrow().start);
        let due_end = self.plan(&confirmed, |planner| planner.local_from());

        // No evidence shows what vanishes after it.
        let vanished_before = store.vanished.borrow().clone();
        let Some(end) = fence.verify(store, start..due_end).await.ok().filter(|end| *end > start) else {
            return;
        };
        let evicted =
            confirmed.remote_segments_from(start).take_while(|remote_segment| remote_segment.end <= end);
        for (name, _) in evicted.flat_map(|remote_segment| remote_segment.objects(PREFIX)) {
            let is_lost = vanished_before.contains_key(&name) && store.vanished.borrow().contains_key(&name);
            assert!(!is_lost, "the last copy of {name} is evicted");
        }

        self.log.borrow_mut().raise_start(end);
        self.shared.evicted_end.update(|known| known.max(index(end)));
        self.shared.counters.borrow_mut().evictions += 1;
    }
}

fn trim(fence: &mut Fence, start: Offset) {
    fence.trim(&Permit::new(&"simulation", &ANY_REASON, &(0..0)).unwrap(), start);
}
