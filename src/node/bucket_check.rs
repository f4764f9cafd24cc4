//! Keeps a broker from creating a new cluster beside the bucket of a lost one.

use std::sync::Arc;
use std::time::Duration;

use ketcd_config::StoreConfig;
use ketcd_metadata::MetadataError;
use ketcd_tier::{Store, TierResult};

/// One check repeats its failed calls for this long, and waits no longer for each call.
const TIMEOUT_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(500);

pub struct BucketCheck {
    store: Store,
}

impl BucketCheck {
    pub fn new(config: StoreConfig) -> Self {
        let request_timeout = config.request_timeout.min(TIMEOUT_MAX);
        Self { store: Store::new(StoreConfig { request_timeout, ..config }) }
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

    /// Fails unless the store shows that the bucket has no cluster.
    pub async fn allows_new_cluster(self: Arc<Self>) -> Result<(), MetadataError> {
        let url = self.store.config().url.clone().unwrap_or_default();
        match self.find_cluster().await {
            Ok(None) => Ok(()),
            Ok(Some(cluster_id)) => Err(MetadataError::ClusterInBucket { url, cluster_id }),
            Err(error) => Err(MetadataError::BucketUnknown { url, why: error.to_string() }),
        }
    }
}
