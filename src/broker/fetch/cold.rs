//! Limits how long a response waits for records that are not in memory, because its other partitions wait
//! too.
//!
//! A fetch loads one partition at a time, so the queue of the storage threads does not grow with its
//! partitions. After [`DISK_WAIT_MAX`] it leaves out the partitions that need the disk, and responds. The
//! next fetch of the connection begins with them, and [`super::behind`] loads them meanwhile.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use ketcd_replication::fetch_waiter::PartitionKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::fetched::Fetched;

/// After this time a fetch begins no other read that needs the disk. It always completes the one that it has
/// begun.
pub const DISK_WAIT_MAX: Duration = Duration::from_millis(50);

/// The time since the first read of a response had to wait. Until then it reads no clock.
#[derive(Debug, Default)]
pub(crate) struct DiskWait {
    since: Option<Instant>,
}

impl DiskWait {
    /// Awaits `read`. It is pinned by the caller, because this future would otherwise hold a second copy.
    pub fn measure<F: Future>(&mut self, mut read: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            let polled = read.as_mut().poll(cx);
            if polled.is_pending() {
                self.since.get_or_insert_with(Instant::now);
            }
            polled
        })
    }

    #[inline]
    pub fn is_over(&self) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= DISK_WAIT_MAX)
    }
}

/// The partition with which the next fetch of a connection begins, if the last one has left out cold
/// partitions. Otherwise those at the end of a request would starve.
#[derive(Debug, Default)]
pub struct FetchRotation {
    first: Mutex<Option<PartitionKey>>,
}

impl FetchRotation {
    #[inline]
    pub(super) fn take_first(&self) -> Option<PartitionKey> {
        self.first.lock().take()
    }

    /// Notes the first partition that was left out. The very first one has had its turn, also if its records
    /// are still in the bucket.
    pub(super) fn note_left_out<'a>(&self, in_order_of_reads: impl Iterator<Item = &'a Fetched>) {
        let left_out = in_order_of_reads.skip(1).find(|one| one.is_left_out());
        *self.first.lock() = left_out.map(|one| one.asked.key.clone());
    }
}

/// The places of `keys` in a cycle that begins with `first`. It follows the order of the keys, because that
/// of a session changes with each fetch.
pub(super) fn rotated_places<'a>(
    keys: impl Iterator<Item = &'a PartitionKey>,
    first: &PartitionKey,
) -> Vec<usize> {
    let mut sorted: Vec<_> = keys.zip(0..).collect();
    sorted.sort_unstable();

    let earlier = sorted.partition_point(|(key, _)| *key < first);
    sorted.rotate_left(earlier);
    sorted.into_iter().map(|(_, place)| place).collect()
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures_util::FutureExt as _;
    use ketcd_replication::fetch_waiter::TopicKey;

    use super::*;

    #[test]
    fn time_counts_only_from_the_first_read_that_waits() {
        let mut wait = DiskWait::default();
        assert_eq!(wait.measure(pin!(ready(1))).now_or_never(), Some(1));
        assert_eq!(wait.since, None);

        assert_eq!(wait.measure(pin!(pending::<()>())).now_or_never(), None);
        assert!(wait.since.is_some());
    }

    #[test]
    fn rotation_goes_on_also_if_its_first_partition_is_no_longer_fetched() {
        let key = |index| PartitionKey { topic: TopicKey::Name("t".into()), index };
        let keys = [5, 1, 7, 3].map(key);

        for (first, expected) in [(3, [3, 5, 7, 1]), (4, [5, 7, 1, 3]), (8, [1, 3, 5, 7])] {
            let places = rotated_places(keys.iter(), &key(first));
            assert_eq!(places.iter().map(|place| keys[*place].index).collect::<Vec<_>>(), expected);
        }
    }
}
