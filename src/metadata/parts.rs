//! Where the parts of an adoption meet before their cluster exists: in keys beside the cluster's prefix
//! ([`Keys::parts`]).
//!
//! A part ends with the lease of the process that has locked its directories, so none describes files that
//! have long changed.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use uuid::Uuid;

use super::error::MetadataError;
use super::image::apply::Change;
use super::inspect::StoredCluster;
use super::keys::{BrokerLastValue, ClusterValue, Key, Keys};
use super::options::ConnectionOptions;
use super::txn::{BYTES_MAX, GuardedTxn};
use super::watch::load::load;

const TIME_TO_LIVE: Duration = Duration::from_secs(15);
/// A part has all metadata of its cluster, which may be more than etcd takes at once.
const CHUNK_BYTES: usize = BYTES_MAX / 2;

/// The lease of a published part.
#[derive(Debug, Clone, Copy)]
pub struct PartLease(i64);

impl StoredCluster {
    /// Does what a broker with `etcd.login.create` does, because parts have the credentials of users.
    pub async fn create_login(&self, options: &ConnectionOptions) -> Result<(), MetadataError> {
        Ok(self.connector.enable_auth(&self.keys, options).await?)
    }

    /// Fails if etcd must be protected and serves everybody, as the start of a broker does.
    pub async fn check_protection(&self) -> Result<(), MetadataError> {
        self.connector.check_protection().await
    }

    pub async fn publish_part(&self, part: &[u8]) -> Result<PartLease, MetadataError> {
        self.check_protection().await?;
        if self.connector.holds_kubernetes().await? {
            return Err(MetadataError::SharedWithKubernetes);
        }

        let (lease, _) = self.connector.grant(TIME_TO_LIVE).await?;
        for (number, chunk) in part.chunks(CHUNK_BYTES).enumerate() {
            let key = self.keys.part_chunk(lease, number);
            self.submit(GuardedTxn::new("part of an adoption").put_leased(key, chunk.to_vec(), lease))
                .await?;
            self.renew_part(PartLease(lease)).await;
        }
        Ok(PartLease(lease))
    }

    /// Returns whether the part is known to be still there.
    pub async fn renew_part(&self, PartLease(lease): PartLease) -> bool {
        let renewed = async { self.connector.keep_alive(lease).await?.renew().await };
        matches!(tokio::time::timeout(TIME_TO_LIVE, renewed).await, Ok(Ok(left)) if !left.is_zero())
    }

    pub async fn withdraw_part(&self, PartLease(lease): PartLease) {
        // After an error the lease expires.
        let _ = self.connector.revoke(lease).await;
    }

    /// All parts. One that is being published lacks its end.
    pub async fn parts(&self) -> Result<Vec<Vec<u8>>, MetadataError> {
        let mut parts: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        for entry in load(&self.connector, &self.keys.parts()).await?.entries {
            let lease = Keys::lease_of_part_chunk(&entry.key);
            if let Change::Put { value, .. } = entry.change {
                parts.entry(lease.to_vec()).or_default().extend(value);
            }
        }
        Ok(parts.into_values().collect())
    }

    /// `None` while there is no cluster.
    pub async fn cluster_id(&self) -> Result<Option<String>, MetadataError> {
        let (stored, _) = self.connector.read(self.keys.bytes(&Key::Cluster)).await?;
        stored.map(|stored| Ok(stored.decode::<ClusterValue>()?.value.cluster_id)).transpose()
    }

    pub async fn last_incarnation(&self, broker: BrokerId) -> Result<Option<Uuid>, MetadataError> {
        let (stored, _) = self.connector.read(self.keys.bytes(&Key::BrokerLast(broker))).await?;
        stored.map(|stored| Ok(stored.decode::<BrokerLastValue>()?.value.incarnation)).transpose()
    }
}
