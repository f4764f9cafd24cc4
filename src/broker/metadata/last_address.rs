//! Stores the address of this broker in etcd after each registration, so that DescribeCluster can list brokers whose session has ended
//! (fenced brokers).

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::broker::Broker;
use crate::metadata::MetadataError;
use crate::types::BrokerId;

/// Pause before a failed write is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Broker {
    /// Removes a broker that is not registered from the metadata.
    pub async fn unregister(&self, id: BrokerId, who: &str) -> Result<(), MetadataError> {
        let revision = self.metadata().forget_broker(id).await?;
        self.audit(who, format!("unregistered broker {id}"), revision);
        Ok(())
    }
}

/// Runs until `stop`.
pub async fn run(broker: Arc<Broker>, stop: CancellationToken) {
    let mut registrations = broker.metadata().registrations();
    let store = async {
        loop {
            registrations.borrow_and_update();
            while let Err(cause) = broker.metadata().note_seen().await {
                debug!(%cause, "the address of this broker is not stored yet");
                tokio::time::sleep(RETRY_AFTER).await;
            }
            if registrations.changed().await.is_err() {
                return;
            }
        }
    };
    stop.run_until_cancelled(store).await;
}
