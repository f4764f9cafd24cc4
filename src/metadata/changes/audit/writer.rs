//! Appends this broker's entries to the audit trail, in batches.

use std::collections::VecDeque;
use std::time::Duration;

use ketcd_base::{debug, warn};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::{BYTES_KEPT, REMOVER, new_entry, numbers_of, removal};
use crate::context::EtcdContext;
use crate::error::{MetadataError, Remedy};
use crate::keys::Key;
use crate::txn::builders;

/// Maximum number of entries in one Txn. This many of the longest ones fit, even if each character needs an
/// escape sequence.
const BATCH_MAX: usize = 50;
/// The pause after a batch that was not full. It lets a series of changes share its writes.
const PAUSE: Duration = Duration::from_millis(20);
/// Time between attempts while etcd does not respond.
const RETRY: Duration = Duration::from_secs(1);
/// How long a reader waits for the entries in the queue.
const WRITTEN_WITHIN: Duration = Duration::from_secs(2);
/// How often a broker looks for entries that have expired.
const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);

/// The encoded entries that are not in etcd yet. It holds as many bytes as the trail itself, because one
/// request may delete thousands of topics or groups.
#[derive(Debug, Clone, Default)]
pub(crate) struct Queue(watch::Sender<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    /// The oldest entry comes first. An entry stays here while it is being written.
    entries: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The number of entries that have left the queue.
    done: usize,
}

impl Queue {
    /// Adds an entry. Returns false if the queue is full.
    pub fn add(&self, entry: Vec<u8>) -> bool {
        self.0.send_if_modified(|waiting| {
            let fits = waiting.bytes + entry.len() <= BYTES_KEPT;
            if fits {
                waiting.bytes += entry.len();
                waiting.entries.push_back(entry);
            }
            fits
        })
    }

    /// Waits for the entries that are in the queue now, but at most for [`WRITTEN_WITHIN`].
    pub fn written(&self) -> impl Future<Output = ()> + use<> {
        let mut queue = self.0.subscribe();
        let all = {
            let waiting = queue.borrow();
            waiting.done + waiting.entries.len()
        };
        async move {
            let _ = tokio::time::timeout(WRITTEN_WITHIN, queue.wait_for(|waiting| waiting.done >= all)).await;
        }
    }

    /// Waits for entries, and returns copies of the oldest ones.
    async fn next_batch(&self) -> Vec<Vec<u8>> {
        let _ = self.0.subscribe().wait_for(|waiting| !waiting.entries.is_empty()).await;
        self.0.borrow().entries.iter().take(BATCH_MAX).cloned().collect()
    }

    fn remove_oldest(&self, count: usize) {
        self.0.send_modify(|waiting| {
            waiting.bytes -= waiting.entries.drain(..count).map(|entry| entry.len()).sum::<usize>();
            waiting.done += count;
        });
    }
}

/// Writes the entries of `queue` and deletes expired ones, until shutdown.
pub(crate) async fn write_entries(context: EtcdContext, queue: Queue, closing: CancellationToken) {
    let mut writer = Writer { context, queue, closing, next_number: 0, measured_at: 0 };
    let mut expiry = tokio::time::interval_at(Instant::now() + EXPIRY_INTERVAL, EXPIRY_INTERVAL);
    expiry.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            batch = writer.queue.next_batch() => writer.write(&batch).await,
            () = writer.closing.cancelled() => return,
            _ = expiry.tick() => writer.expire().await,
        }
    }
}

struct Writer {
    context: EtcdContext,
    queue: Queue,
    closing: CancellationToken,
    /// The number that follows this broker's last entry.
    next_number: u64,
    /// The value of `next_number` when this broker last made room in the trail.
    measured_at: u64,
}

impl Writer {
    /// Writes the oldest entries of the queue, and removes them from it.
    async fn write(&mut self, batch: &[Vec<u8>]) {
        while let Err(error) = self.append(batch).await {
            if error.remedy() == Remedy::OtherRequest || self.closing.is_cancelled() {
                self.context.counters.lock().audit_dropped += batch.len() as u64;
                warn!(%error, entries = batch.len(), "audit entries are lost");
                break;
            }
            debug!(%error, "cannot write audit entries, retrying");
            self.rest(RETRY).await;
        }
        self.queue.remove_oldest(batch.len());

        if removal::may_be_full(self.measured_at, self.next_number) {
            self.make_room().await;
        }
        if batch.len() < BATCH_MAX {
            self.rest(PAUSE).await;
        }
    }

    /// Appends entries after the last one in etcd. After a lost response they are written again: a duplicate
    /// is better than a missing one.
    ///
    /// To find the last key, etcd reads all keys of a range. So the range begins after this broker's
    /// previous entry.
    async fn append(&mut self, entries: &[Vec<u8>]) -> Result<(), MetadataError> {
        let EtcdContext { session, connector, keys, .. } = &self.context;
        session.check_reachable()?;
        let write = |first| builders::append_audit(keys, numbered(first, entries));
        let first = connector.append(keys, &Key::Audit(self.next_number), self.next_number, write).await?;
        self.next_number = first.saturating_add(entries.iter().map(|entry| numbers_of(entry.len())).sum());
        Ok(())
    }

    /// Brings the trail back to its size, and writes into it what was removed. After a failure, the next
    /// batch tries again.
    async fn make_room(&mut self) {
        match self.closing.run_until_cancelled(removal::make_room(&self.context)).await {
            Some(Ok(removals)) => {
                self.measured_at = self.next_number;
                for what in removals {
                    warn!(what, "the history is full");
                    self.queue.add(new_entry(&self.context, REMOVER, &what, 0));
                }
            }
            Some(Err(error)) => debug!(%error, "cannot make room for audit entries"),
            None => {}
        }
    }

    async fn expire(&self) {
        if let Some(Err(error)) = self.closing.run_until_cancelled(removal::expire(&self.context)).await {
            debug!(%error, "cannot delete expired audit entries");
        }
    }

    async fn rest(&self, time: Duration) {
        self.closing.run_until_cancelled(tokio::time::sleep(time)).await;
    }
}

/// Gives each entry the last of the numbers that its size takes, beginning with `first`.
fn numbered(first: u64, entries: &[Vec<u8>]) -> Vec<(u64, Vec<u8>)> {
    let mut end = first;
    let with_number = |entry: &Vec<u8>| {
        end = end.saturating_add(numbers_of(entry.len()));
        (end - 1, entry.clone())
    };
    entries.iter().map(with_number).collect()
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerId;

    use super::*;
    use crate::changes::audit::texts;
    use crate::keys::{AuditValue, Keys, Record};

    #[test]
    fn the_longest_entries_fit_into_one_transaction() {
        let longest = "\u{1}".repeat(100_000);
        let (who, what) = texts(&longest, &longest);
        let entry = AuditValue { at_ms: i64::MAX, broker: BrokerId(i32::MAX), who, what, revision: i64::MAX };
        let entries = vec![Record::new(entry).encode(); BATCH_MAX];
        let keys = Keys::of_cluster(&"c".repeat(250));
        assert_eq!(builders::append_audit(&keys, numbered(1_000, &entries)).check(), Ok(()));
    }

    #[test]
    fn long_entry_takes_several_numbers() {
        let entries = [100, 600, 100].map(|bytes| vec![0; bytes]);
        let numbers: Vec<u64> = numbered(7, &entries).into_iter().map(|(number, _)| number).collect();
        assert_eq!(numbers, [7, 10, 11]);
    }

    #[test]
    fn queue_is_bounded_by_its_bytes() {
        let queue = Queue::default();
        assert!((0..16_384).all(|_| queue.add(vec![0; 1_024])));
        assert!(!queue.add(vec![0]));
        queue.remove_oldest(1);
        assert!(queue.add(vec![0]));
    }
}
