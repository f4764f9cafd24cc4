//! The logs that wait for their recovery, and the end of that state in the broker's registration.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ketcd_base::{debug, info};
use ketcd_log::Log;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::BrokerContext;
use super::partitions::{PartitionId, Topic};

/// Interval of the checks during the recovery. Each visits one log, and those that are done.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Pause after etcd has not taken the change of the registration.
const RETRY: Duration = Duration::from_secs(1);

/// The logs that were not recovered when they were opened. A log leaves when its recovery has ended, with any
/// result.
#[derive(Default)]
pub struct RecoveringLogs {
    logs: Mutex<BTreeMap<PartitionId, Weak<Log>>>,
}

impl RecoveringLogs {
    /// Adds the logs of `topic` that need a recovery. It starts those that no role has started, as when a
    /// leader waits for the bucket first.
    pub(crate) fn add(&self, topic: &Topic) {
        for partition in topic.partitions() {
            if partition.offline_state().is_none() && !partition.log().is_ready() {
                let id = (topic.id, partition.name().partition);
                self.logs.lock().insert(id, Arc::downgrade(partition.log()));
            }
        }
    }

    pub fn remaining(&self) -> Vec<Arc<Log>> {
        let mut logs = self.logs.lock();
        logs.retain(|_, log| is_recovering(log));
        logs.values().filter_map(Weak::upgrade).collect()
    }

    fn has_remaining(&self) -> bool {
        let mut logs = self.logs.lock();
        while let Some(first) = logs.first_entry() {
            if is_recovering(first.get()) {
                return true;
            }
            first.remove();
        }
        false
    }
}

fn is_recovering(log: &Weak<Log>) -> bool {
    log.upgrade().is_some_and(|log| log.is_recovering())
}

/// Tells the other brokers when the logs of the first image are recovered. That image must have been applied.
pub async fn run(cx: Arc<BrokerContext>, stop: CancellationToken) {
    // If the registration has ended meanwhile, the next one may have the flag.
    if cx.image().brokers.get(&cx.id()).is_none_or(|live| live.recovers_logs) {
        stop.run_until_cancelled(announce_end(&cx)).await;
    }
}

async fn announce_end(cx: &BrokerContext) {
    while cx.recovering_logs.has_remaining() {
        sleep(POLL_INTERVAL).await;
    }
    info!("no logs are left to recover");

    while let Err(cause) = cx.metadata.set_logs_recovered().await {
        debug!(%cause, "the end of the recovery cannot be registered, retrying");
        sleep(RETRY).await;
    }
}
