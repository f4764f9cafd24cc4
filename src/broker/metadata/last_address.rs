//! Stores the address of this broker in etcd after each registration, so that DescribeCluster can list
//! brokers whose session has ended (fenced brokers).

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::debug;
use tokio_util::sync::CancellationToken;

use crate::context::BrokerContext;

/// Pause before a failed write is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Runs until `stop`.
pub async fn run(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let mut registrations = cx.metadata.registrations();
    let store = async {
        loop {
            registrations.borrow_and_update();
            while let Err(cause) = cx.metadata.note_seen().await {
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
