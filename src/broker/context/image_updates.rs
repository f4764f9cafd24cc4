//! Gives background tasks each new metadata image.

use std::sync::Arc;
use std::time::Duration;

use ketcd_metadata::image::ClusterImage;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::BrokerContext;

/// The metadata images that a task receives until it must stop.
pub(crate) struct ImageUpdates {
    images: watch::Receiver<Arc<ClusterImage>>,
    stop: CancellationToken,
}

impl ImageUpdates {
    pub fn new(cx: &BrokerContext, stop: CancellationToken) -> Self {
        let mut images = cx.metadata.images();
        images.mark_changed();
        Self { images, stop }
    }

    /// The newest image: immediately if it is new, or else after `pause` (`None`: not before the next one).
    /// `None` if the task must stop.
    pub async fn next(&mut self, pause: Option<Duration>) -> Option<Arc<ClusterImage>> {
        let paused = async {
            match pause {
                // A task whose next round is always due must let others run.
                Some(pause) => tokio::time::sleep(pause.max(Duration::from_millis(1))).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = self.stop.cancelled() => return None,
            changed = self.images.changed() => changed.ok()?,
            () = paused => {}
        }
        Some(Arc::clone(&self.images.borrow_and_update()))
    }

    /// Sleeps between two rounds of the task.
    pub async fn rest(&self, time: Duration) {
        self.stop.run_until_cancelled(tokio::time::sleep(time)).await;
    }
}
