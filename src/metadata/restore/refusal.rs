//! Lets a broker that refuses a rollback of etcd warn the brokers that have not seen the lost changes. Those
//! brokers then do not start, and remove no records (rule S16).
//!
//! The refusing broker keeps an etcd lease alive, whose id all brokers can compute. It does not write a key,
//! because a write would change the revisions by which brokers compare the restored metadata.

use std::time::Duration;

use etcd_client::{Client, LeaseGrantOptions};
use ketcd_base::debug;
use ketcd_base::types::checksum::crc32c;

use crate::error::MetadataError;
use crate::etcd::call_error::CallError;
use crate::etcd::client::Connector;
use crate::keys::{ClusterValue, Key, Keys};
use crate::state_file::StateFile;

/// The lease's time to live in seconds, which is long enough to outlast a restart of the refusing broker.
const TTL_S: i64 = 60;

/// Returns the id of the lease that announces a refusal. The id contains the generation of the metadata. An
/// operator's decision begins a new generation, so the old lease no longer counts after it.
fn lease_id(keys: &Keys, restore_generation: u32) -> i64 {
    i64::from(crc32c(keys.prefix().as_bytes()) >> 1) << 32 | i64::from(restore_generation)
}

impl Connector {
    /// Stores the refusal in the broker's state file and announces it to the other brokers, if `error` proves
    /// a rollback. It must be stored because etcd's revision may have caught up by the broker's next start.
    pub(crate) async fn note_refusal(&self, keys: &Keys, state_file: &StateFile, error: &MetadataError) {
        if !error.is_older_etcd() {
            return;
        }

        state_file.update_soon(|state| state.has_refused_rollback = true).await;
        if let Err(error) = self.announce_refusal(keys, state_file.state().restore_generation).await {
            debug!(%error, "other brokers cannot be told that etcd is refused");
        }
    }

    async fn announce_refusal(&self, keys: &Keys, seen_generation: u32) -> Result<(), MetadataError> {
        let (stored, _) = self.read(keys.bytes(&Key::Cluster)).await?;
        let Some(stored) = stored else { return Ok(()) };
        let generation = stored.decode::<ClusterValue>()?.value.restore_generation;
        if generation > seen_generation {
            return Ok(());
        }

        let id = lease_id(keys, generation);
        if self.is_refused(keys, generation).await? {
            self.keep_alive(id).await?;
        } else {
            let grant = move |client: Client| async move {
                client.lease_client().grant(TTL_S, Some(LeaseGrantOptions::new().with_id(id))).await
            };
            self.call(grant).await?;
        }
        Ok(())
    }

    /// Whether a broker has lately refused this generation of the metadata.
    pub(crate) async fn is_refused(&self, keys: &Keys, restore_generation: u32) -> Result<bool, CallError> {
        Ok(self.time_to_live(lease_id(keys, restore_generation)).await?.left > Duration::ZERO)
    }
}
