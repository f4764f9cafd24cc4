//! The jobs that repair replicas with damaged or missing records, and the report of records that no replica
//! has (rule S9). [`ketcd_replication::lifecycle`] decides which job runs.
//!
//! A *hole* is a range of a log that is damaged or whose file is missing. A replica with a hole in its open
//! log keeps its files, stays in the ISR and serves its other records. If it leads, it hands the leadership
//! over to a better replica. As a follower, it *cuts* its log: it truncates the log before the hole and
//! fetches the rest again. Records that no replica has are reported until an operator gives them up.
//!
//! For example, broker 1 leads a log that ends at offset 100, and finds a hole from 40 to 50. It hands over
//! to broker 2 (`leading.rs`). It then asks broker 2 to read and check its own records from offset 40 on
//! (`checks.rs`). Only when that has succeeded does broker 1 leave the ISR, cut its log at 40 and fetch the
//! offsets from 40 to 100 again (`repair.rs`). Meanwhile, the health report shows the hole (`reported.rs`).

pub(super) mod checks;
mod leading;
pub(super) mod repair;
pub(crate) mod reported;

use std::sync::Arc;

use ketcd_replication::Partition;
use tokio_util::sync::CancellationToken;

use super::Replicas;

/// Keeps the file `ketcd-damage` current, until `stop` is cancelled.
pub async fn run(replicas: Arc<Replicas>, stop: CancellationToken) {
    stop.run_until_cancelled(replicas.keep_reported()).await;
    replicas.store_reported().await;
}

impl Replicas {
    /// Returns the hosted replicas whose open logs are known to have holes.
    pub(super) fn with_holes(&self) -> Vec<Arc<Partition>> {
        let logs = self.cx.log_dirs.damaged();
        let names = logs.iter().map(|log| log.partition());
        names.filter_map(|name| self.cx.partitions.partition(name.topic.as_str(), name.partition)).collect()
    }
}
