//! Keeps a broker from starting on the directories of one adoption with the etcd of another.
//!
//! Two adoptions of one Kafka cluster have the same cluster id and the same topic ids. With the metadata of
//! the first, a broker would not serve the topics that Kafka has got since, and would apply outdated settings
//! to the records of the others.
//!
//! An adoption writes an incarnation for each broker into the broker's new log directories, and into etcd as
//! the broker's last registration. Each registration replaces the value in etcd. So until the first
//! registration from these directories, etcd must have the incarnation that they have. This also tells two
//! adoptions of an unchanged Kafka apart, whose incarnations are equal, once the first has been served.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::BrokerId;
use uuid::Uuid;

use super::error::MetadataError;
use super::inspect::StoredCluster;
use super::keys::{ClusterValue, Key};
use super::options::MetadataOptions;
use super::state_file;

/// The time between two attempts to read etcd.
const RETRY: Duration = Duration::from_millis(250);

/// What an adoption has written into the log directories of one broker.
#[derive(Debug, Clone)]
pub struct AdoptedBroker {
    pub cluster_id: String,
    pub id: BrokerId,
    pub incarnation: Uuid,
    pub has_logs: bool,
}

impl AdoptedBroker {
    /// Fails unless the cluster in etcd was made from this broker's directories. Waits for etcd as a
    /// registration does, and writes nothing.
    pub fn check_etcd(self, options: MetadataOptions) -> BoxFuture<'static, Result<(), MetadataError>> {
        Box::pin(async move {
            // An earlier start has passed this check, and may have registered before it ended.
            if state_file::exists(&options.state_dir) {
                return Ok(());
            }

            let stored = StoredCluster::new(options.connection.clone(), options.keys())?;
            let mut wait = options.start_wait();
            loop {
                match self.compare_with(&stored).await {
                    Ok(()) => break,
                    Err(error) if error.is_empty_etcd() && options.accept_rollback => break,
                    Err(error) => wait.failed(error)?,
                }
                tokio::time::sleep(RETRY).await;
            }
            wait.end();
            Ok(())
        })
    }

    async fn compare_with(&self, stored: &StoredCluster) -> Result<(), MetadataError> {
        let mismatch = |found| MetadataError::ClusterIdMismatch { expected: self.cluster_id.clone(), found };
        let (cluster, _) = stored.connector.read(stored.keys.bytes(&Key::Cluster)).await?;
        let cluster = cluster.ok_or_else(|| mismatch("none".to_owned()))?.decode::<ClusterValue>()?.value;
        if cluster.cluster_id != self.cluster_id {
            return Err(mismatch(cluster.cluster_id));
        }

        let is_same_adoption = match stored.last_incarnation(self.id).await? {
            Some(last) => last == self.incarnation,
            // An adoption does not wait for a broker without replicas. And the brokers' copies of the
            // metadata, from which etcd may have been restored, lack the key of a broker that was offline.
            None => !self.has_logs || cluster.restored_revision != 0,
        };
        if is_same_adoption {
            return Ok(());
        }
        Err(MetadataError::OtherAdoption { prefix: stored.keys.prefix().to_owned(), id: self.id })
    }
}
