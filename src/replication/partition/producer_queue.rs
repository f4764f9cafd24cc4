//! Keeps the order of a producer's appends while they cannot be stored, for example because the role has not
//! begun or the transaction coordinator has not answered.
//!
//! For example, batch 1 of a producer waits for the coordinator. Batch 2 then queues behind it, although it
//! could be stored at once. If batch 1 fails, batch 2 fails too. A batch that arrives after the failure may
//! be the producer's retry, and is stored.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ketcd_base::types::ProducerId;
use ketcd_protocol::records::batch::ProducedBatch;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The waiting appends of one partition, by producer. The appends of one producer are stored one after
/// another, in the order in which they arrived.
#[derive(Debug, Default)]
pub(super) struct WaitingAppends {
    /// Invariant: a producer has a queue exactly as long as it has an [`AppendPermit`] that is neither
    /// dropped nor cancelled.
    queues: Mutex<HashMap<ProducerId, ProducerQueue>>,
    /// The number of waiting appends of all producers. While it is 0, [`WaitingAppends::has`] takes no lock.
    count: AtomicUsize,
}

#[derive(Debug, Default)]
struct ProducerQueue {
    count: usize,
    /// Resolves when the last append in the queue has finished.
    last: Option<oneshot::Receiver<()>>,
    /// How many appends have failed while they waited.
    failed: usize,
    cancelled: CancellationToken,
}

impl WaitingAppends {
    /// Returns whether an append of this producer is waiting. The producer's next append must then wait too.
    pub fn has(&self, producer: ProducerId) -> bool {
        self.count.load(Ordering::Acquire) > 0 && self.queues.lock().contains_key(&producer)
    }

    /// Adds an append to the end of this producer's queue.
    pub fn join(self: &Arc<Self>, producer: ProducerId) -> AppendPermit {
        let (done, next) = oneshot::channel();
        let mut queues = self.queues.lock();
        self.count.fetch_add(1, Ordering::AcqRel);

        let queue = queues.entry(producer).or_default();
        queue.count += 1;
        let before = queue.last.replace(next);

        let appends = Arc::clone(self);
        let cancelled = queue.cancelled.clone();
        AppendPermit { appends, producer, before, failed_before: queue.failed, cancelled, _done: done }
    }

    /// Cancels all waiting appends. Later appends do not wait for them.
    pub fn cancel(&self) {
        let mut queues = self.queues.lock();
        queues.drain().for_each(|(_, queue)| queue.cancelled.cancel());
        self.count.store(0, Ordering::Release);
    }
}

/// The place of an append in its producer's queue. Dropping it lets the next append proceed.
#[derive(Debug)]
pub(super) struct AppendPermit {
    appends: Arc<WaitingAppends>,
    producer: ProducerId,
    before: Option<oneshot::Receiver<()>>,
    /// The queue's count of failed appends at the time when this append joined it.
    failed_before: usize,
    /// Cancelled by [`WaitingAppends::cancel`]. From then on, the producer's queue belongs to later appends,
    /// and this permit must not change it.
    cancelled: CancellationToken,
    /// Dropping this sender wakes the next append in the queue.
    _done: oneshot::Sender<()>,
}

impl AppendPermit {
    /// Waits until all earlier appends have finished.
    pub async fn acquire(&mut self) {
        if let Some(before) = self.before.take() {
            // The earlier append drops its sender, so this always returns an error.
            let _ = self.cancelled.run_until_cancelled(before).await;
        }
    }

    /// Resolves when the append is cancelled.
    pub async fn cancelled(&self) {
        self.cancelled.cancelled().await;
    }

    /// Notes that this append has failed. The appends that now wait behind it must not be stored without it.
    pub fn fail(&self) {
        let mut queues = self.appends.queues.lock();
        if self.cancelled.is_cancelled() {
            return;
        }

        debug_assert!(queues.contains_key(&self.producer), "a queue lasts as long as its permits");
        if let Some(queue) = queues.get_mut(&self.producer) {
            queue.failed += 1;
        }
    }

    /// Returns whether an earlier append of the producer has failed since this append joined the queue.
    pub fn follows_failure(&self) -> bool {
        self.appends.queues.lock().get(&self.producer).is_some_and(|queue| queue.failed != self.failed_before)
    }
}

impl Drop for AppendPermit {
    fn drop(&mut self) {
        let mut queues = self.appends.queues.lock();
        if self.cancelled.is_cancelled() {
            return;
        }

        debug_assert!(queues.contains_key(&self.producer), "a queue lasts as long as its permits");
        if let Some(queue) = queues.get_mut(&self.producer) {
            queue.count -= 1;
            if queue.count == 0 {
                queues.remove(&self.producer);
            }
        }
        self.appends.count.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Returns the producer in whose queue a batch waits, or -1 if the batch has no producer. A batch with an
/// unreadable header gets -1, and the log refuses it later. A transaction marker gets -1 too: it must not
/// queue behind its producer's next batch, which may be waiting for the marker.
pub(super) fn producer_of(batch: &ProducedBatch) -> ProducerId {
    let header = batch.header.ok().filter(|header| !header.is_control());
    ProducerId(header.map_or(-1, |header| header.producer_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn appends_that_joined_before_a_failure_follow_it_and_others_do_not() {
        let appends = Arc::new(WaitingAppends::default());
        let producer = ProducerId(1);
        let other = ProducerId(2);
        let first = appends.join(producer);
        let mut second = appends.join(producer);
        let other = appends.join(other);
        assert!(!first.follows_failure());
        first.fail();
        let mut third = appends.join(producer);
        drop(first);
        second.acquire().await;
        assert!(second.follows_failure() && !other.follows_failure());
        drop(second);
        third.acquire().await;
        assert!(!third.follows_failure());
        drop((third, other));
        assert!(!appends.has(producer) && appends.queues.lock().is_empty());
    }
}
