//! Keeps a broker from creating a new cluster beside the bucket of a lost one.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::warn;
use ketcd_config::StoreConfig;
use ketcd_metadata::MetadataError;
use ketcd_tier::{Store, TierResult};
use parking_lot::Mutex;

/// The first start of a cluster waits no longer for its store, and for each call.
const TIMEOUT_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(500);

pub struct BucketCheck {
    store: Store,
    /// The id of the cluster that the store has last shown. A later failure does not end the wait for its
    /// restore.
    found: Mutex<Option<String>>,
}

impl BucketCheck {
    pub fn new(config: StoreConfig) -> Self {
        let request_timeout = config.request_timeout.min(TIMEOUT_MAX);
        Self { store: Store::new(StoreConfig { request_timeout, ..config }), found: Mutex::default() }
    }

    async fn find_cluster(&self) -> TierResult<Option<String>> {
        let began = tokio::time::Instant::now();
        loop {
            match self.store.find_cluster().await {
                Err(_) if began.elapsed() < TIMEOUT_MAX => tokio::time::sleep(PAUSE).await,
                found => return found,
            }
        }
    }

    pub async fn allows_new_cluster(self: Arc<Self>) -> Result<(), MetadataError> {
        match self.find_cluster().await {
            Ok(found) => *self.found.lock() = found,
            Err(error) => warn!(%error, "the object store does not tell whether it has a cluster to restore"),
        }

        let Some(cluster_id) = self.found.lock().clone() else { return Ok(()) };
        let url = self.store.config().url.clone().unwrap_or_default();
        Err(MetadataError::ClusterInBucket { url, cluster_id })
    }
}
