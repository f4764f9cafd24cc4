//! The current image, for readers.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::error::MetadataError;
use crate::image::ClusterImage;

/// How long a reader waits for a revision before the feed requests the server's progress.
const NUDGE_AFTER: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct ImageCell {
    current: ArcSwap<ClusterImage>,
    sender: watch::Sender<Arc<ClusterImage>>,
    /// A reader waits for a revision that no event has shown yet.
    pub(super) nudge: Notify,
    /// The highest revision that etcd is known to have reached.
    pub(super) confirmed: AtomicI64,
    /// Why the last full read failed.
    last_error: Mutex<Option<String>>,
}

impl ImageCell {
    #[inline]
    pub fn image(&self) -> Arc<ClusterImage> {
        self.current.load_full()
    }

    pub fn images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.sender.subscribe()
    }

    /// Why the last full read failed.
    pub fn last_error(&self) -> Option<String> {
        self.last_error.lock().clone()
    }

    pub(super) fn set_last_error(&self, why: String) {
        *self.last_error.lock() = Some(why);
    }

    /// Both copies change under the channel's lock, so a task that has seen an image in one of them finds no
    /// older one in the other.
    pub(super) fn publish(&self, image: Arc<ClusterImage>) {
        // Freeing the old image can take long, so it outlives the lock.
        let _old = self.image();
        self.sender.send_modify(|sent| {
            self.current.store(Arc::clone(&image));
            *sent = image;
        });
    }

    /// Waits until the image has reached `revision`, which etcd has confirmed: a watch that does not deliver
    /// it is opened again.
    pub async fn wait_for_confirmed(&self, revision: i64, timeout: Duration) -> Result<(), MetadataError> {
        self.confirm(revision);
        self.wait_for(revision, timeout).await
    }

    pub(super) fn confirm(&self, revision: i64) {
        self.confirmed.fetch_max(revision, Ordering::AcqRel);
    }

    /// Waits until the image has reached `revision`.
    pub async fn wait_for(&self, revision: i64, timeout: Duration) -> Result<(), MetadataError> {
        let mut images = self.images();
        let mut reached = std::pin::pin!(images.wait_for(|image| image.revision >= revision));
        if tokio::time::timeout(NUDGE_AFTER.min(timeout), &mut reached).await.is_ok() {
            return Ok(());
        }
        // There may be no event for this cluster at that revision: then only a progress notification shows
        // that it is reached.
        self.nudge.notify_one();
        match tokio::time::timeout(timeout, &mut reached).await {
            Ok(_) => Ok(()),
            Err(_) => Err(MetadataError::NotYetVisible { revision, waited: timeout }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receivers_are_never_behind_the_current_image() {
        const LAST: i64 = 20_000;
        let cell = ImageCell::default();
        let images = cell.images();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for revision in 1..=LAST {
                    cell.publish(Arc::new(ClusterImage { revision, ..ClusterImage::default() }));
                }
            });

            let mut seen = 0;
            while seen < LAST {
                seen = cell.image().revision;
                assert!(images.borrow().revision >= seen);
            }
        });
    }
}
