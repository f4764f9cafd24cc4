//! A log in memory with controllable commits, appends and errors.

use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_protocol::records::batch::BatchHeader;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::runtime::{CoordinatorLog, ShardLogError};

/// The log of one partition, shared by the leader epochs.
#[derive(Clone)]
pub struct MemoryLog(Arc<Shared>);

struct Shared {
    inner: Mutex<Inner>,
    /// High watermark, and the epoch in which this broker leads.
    seen: watch::Sender<(i64, LeaderEpoch)>,
}

#[derive(Default)]
struct Inner {
    batches: Vec<Bytes>,
    epochs: Vec<LeaderEpoch>,
    end: i64,
    /// The high watermark does not advance.
    holds_commits: bool,
    /// Appends wait for [`MemoryLog::let_append`].
    holds_appends: bool,
    held: Vec<oneshot::Sender<()>>,
    fails: Option<ShardLogError>,
    lacks_replicas: bool,
}

impl MemoryLog {
    pub fn new() -> Self {
        let seen = watch::Sender::new((0, LeaderEpoch(1)));
        Self(Arc::new(Shared { inner: Mutex::default(), seen }))
    }

    /// Appends stay above the high watermark until [`MemoryLog::commit`].
    pub fn hold_commits(&self) {
        self.0.inner.lock().holds_commits = true;
    }

    /// Commits everything appended so far.
    pub fn commit(&self) {
        let end = self.end_offset().get();
        self.0.seen.send_modify(|seen| seen.0 = end);
    }

    /// Copies the log to the next leader, which has the first `count` batches. Only what is committed here is
    /// committed there.
    pub fn taken_over(&self, count: usize, epoch: LeaderEpoch) -> Self {
        let next = Self::new();
        next.hold_commits();
        let inner = self.0.inner.lock();
        for (batch, epoch) in inner.batches.iter().zip(&inner.epochs).take(count) {
            next.write(batch, *epoch);
        }
        let high_watermark = self.0.seen.borrow().0;
        next.0.seen.send_modify(|seen| *seen = (high_watermark, epoch));
        next
    }

    /// Whether everything is committed.
    pub fn is_committed(&self) -> bool {
        self.0.seen.borrow().0 == self.end_offset().get()
    }

    /// The number of batches, and of those that are committed.
    pub fn counts(&self) -> (usize, usize) {
        let high_watermark = self.0.seen.borrow().0;
        let inner = self.0.inner.lock();
        let committed = inner
            .batches
            .iter()
            .take_while(|batch| BatchHeader::parse(batch).unwrap().next_offset() <= high_watermark);
        (inner.batches.len(), committed.count())
    }

    /// Delays appends until [`MemoryLog::let_append`].
    pub fn hold_appends(&self) {
        self.0.inner.lock().holds_appends = true;
    }

    /// Number of delayed appends.
    pub fn held_appends(&self) -> usize {
        self.0.inner.lock().held.len()
    }

    /// Runs the delayed appends and ends the delay.
    pub fn let_append(&self) {
        let mut inner = self.0.inner.lock();
        inner.holds_appends = false;
        for held in inner.held.drain(..) {
            let _ = held.send(());
        }
    }

    /// Whether enough replicas are in sync.
    pub fn set_in_sync(&self, is_in_sync: bool) {
        self.0.inner.lock().lacks_replicas = !is_in_sync;
    }

    /// The next append fails with `refused`.
    pub fn fail_next(&self, refused: ShardLogError) {
        self.0.inner.lock().fails = Some(refused);
    }

    /// Makes this broker the leader in `epoch`.
    pub fn lead_in(&self, epoch: LeaderEpoch) {
        self.0.seen.send_modify(|seen| seen.1 = epoch);
    }

    /// The epochs of the appends, in order.
    pub fn epochs(&self) -> Vec<LeaderEpoch> {
        self.0.inner.lock().epochs.clone()
    }

    pub fn batches(&self) -> Vec<Bytes> {
        self.0.inner.lock().batches.clone()
    }

    /// Adds a batch without an append.
    pub fn put(&self, batch: &Bytes) {
        self.write(batch, LeaderEpoch(0));
        self.commit();
    }

    fn write(&self, batch: &Bytes, epoch: LeaderEpoch) -> Offset {
        let header = BatchHeader::parse(batch).unwrap();
        let mut inner = self.0.inner.lock();
        let mut bytes = batch.to_vec();
        bytes[..8].copy_from_slice(&inner.end.to_be_bytes());
        inner.end += i64::from(header.last_offset_delta) + 1;
        inner.batches.push(bytes.into());
        inner.epochs.push(epoch);
        let end = inner.end;
        let commits = !inner.holds_commits;
        drop(inner);
        if commits {
            self.0.seen.send_modify(|seen| seen.0 = end);
        }
        Offset::new(end).unwrap()
    }
}

impl CoordinatorLog for MemoryLog {
    fn ready(&self) -> MaybeFuture<Result<(), ShardLogError>> {
        MaybeFuture::Ready(Ok(()))
    }

    fn start_offset(&self) -> Offset {
        Offset::ZERO
    }

    fn end_offset(&self) -> Offset {
        Offset::new(self.0.inner.lock().end).unwrap()
    }

    fn batch_bytes_max(&self) -> usize {
        1 << 20
    }

    fn accepts_records(&self) -> bool {
        !self.0.inner.lock().lacks_replicas
    }

    fn append(&self, batch: Bytes, epoch: LeaderEpoch) -> MaybeFuture<Result<Offset, ShardLogError>> {
        if self.0.seen.borrow().1 != epoch {
            return MaybeFuture::Ready(Err(ShardLogError::NotLeader(epoch)));
        }
        let mut inner = self.0.inner.lock();
        if inner.lacks_replicas {
            return MaybeFuture::Ready(Err(ShardLogError::NotEnoughReplicas));
        }
        if let Some(refused) = inner.fails.take() {
            return MaybeFuture::Ready(Err(refused));
        }
        if !inner.holds_appends {
            drop(inner);
            return MaybeFuture::Ready(Ok(self.write(&batch, epoch)));
        }
        let (sender, receiver) = oneshot::channel();
        inner.held.push(sender);
        let log = self.clone();
        MaybeFuture::Pending(Box::pin(async move {
            receiver.await.unwrap();
            Ok(log.write(&batch, epoch))
        }))
    }

    fn read(
        &self,
        from: Offset,
        end: Offset,
        max_bytes: usize,
    ) -> MaybeFuture<Result<Vec<Bytes>, ShardLogError>> {
        let mut chunks: Vec<Bytes> = Vec::new();
        let mut bytes = 0;
        for batch in &self.0.inner.lock().batches {
            let header = BatchHeader::parse(batch).unwrap();
            let inside = header.next_offset() > from.get() && header.next_offset() <= end.get();
            if inside && (chunks.is_empty() || bytes + batch.len() <= max_bytes) {
                bytes += batch.len();
                chunks.push(batch.clone());
            } else if inside {
                break;
            }
        }
        MaybeFuture::Ready(Ok(chunks))
    }

    fn committed(&self, end: Offset, epoch: LeaderEpoch) -> MaybeFuture<Result<(), ShardLogError>> {
        let done = move |(watermark, leads): (i64, LeaderEpoch)| {
            if leads == epoch {
                (watermark >= end.get()).then_some(Ok(()))
            } else {
                Some(Err(ShardLogError::NotLeader(epoch)))
            }
        };
        let now = *self.0.seen.borrow();
        if let Some(done) = done(now) {
            return MaybeFuture::Ready(done);
        }
        let mut seen = self.0.seen.subscribe();
        MaybeFuture::Pending(Box::pin(async move {
            let seen = *seen.wait_for(|seen| done(*seen).is_some()).await.unwrap();
            done(seen).unwrap()
        }))
    }
}
