//! Checks during a load that `cluster health` is not good while writes with acks=all fail for a long time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use super::Load;
use super::history::{History, Op};
use crate::{pause, program};

/// After so long without an acknowledgement in a partition, health must not be good.
const FAILING_MAX: Duration = Duration::from_secs(15);
/// The cluster may have recovered just before it was asked: clients get this time to notice.
const CLIENT_GRACE_PERIOD: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(500);

/// The check runs until this is dropped, which must happen before the producers stop. A violation is an error
/// in the load's history.
pub struct HealthCheck(JoinHandle<()>);

impl HealthCheck {
    pub fn start(load: &Load, brokers: &[String]) -> Self {
        Self(tokio::spawn(check(Arc::clone(&load.history), brokers.join(","))))
    }
}

impl Drop for HealthCheck {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn check(history: Arc<History>, brokers: String) {
    // The acknowledged sends of each partition, and since when that number is the same.
    let mut seen: BTreeMap<i32, (u64, Instant)> = BTreeMap::new();
    loop {
        pause(INTERVAL).await;
        for (partition, acked) in history.acked_by_partition() {
            if seen.get(&partition).is_none_or(|(before, _)| *before != acked) {
                seen.insert(partition, (acked, Instant::now()));
            }
        }
        let failing = seen.iter().find(|(_, (_, since))| since.elapsed() > FAILING_MAX);
        let Some((partition, (acked, since))) = failing else { continue };
        if !is_good(&brokers).await {
            continue;
        }
        pause(CLIENT_GRACE_PERIOD).await;
        if is_good(&brokers).await && history.acked_by_partition()[partition] == *acked {
            let why = format!(
                "health is good, but partition {partition} has acknowledged nothing for {:?}",
                since.elapsed()
            );
            return history.note("the test", Op::Error { why });
        }
    }
}

async fn is_good(brokers: &str) -> bool {
    let brokers = brokers.to_owned();
    let health = move || program::run(&["cluster", "health", "--timeout", "5s", "-b", &brokers]);
    tokio::task::spawn_blocking(health).await.expect("the command runs").code == 0
}
