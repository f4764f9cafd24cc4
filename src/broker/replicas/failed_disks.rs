//! Follows the health of the disks (rule B5). The replicas whose logs fail are passed to their
//! [lives](ketcd_replication::lifecycle), which decide whether they go offline.
//!
//! This task also lists two kinds of log directories in the broker's registration in etcd, so that they get
//! no new replicas: the directories that accept no records, and the directories that an operator has
//! cordoned.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::task;
use ketcd_base::{debug, info, warn};
use ketcd_log::LogHealth;
use ketcd_metadata::Directories;
use ketcd_replication::Partition;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Replicas;
use crate::context::BrokerContext;

/// The pause before the state of the log directories is sent to etcd again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Reacts to each change in the health of a log directory or a log, until `stop`.
pub async fn run(replicas: Arc<Replicas>, stop: CancellationToken) {
    let cx = &replicas.cx;
    let mut known = Vec::new();
    let mut announced = registered(cx);
    loop {
        for topic in cx.partitions.topics() {
            topic.partitions().for_each(|partition| observe_if_failing(&replicas, partition));
        }

        let offline = cx.log_dirs.offline();
        if offline != known {
            report(&offline);
            known.clone_from(&offline);
        }
        let directories = Directories { offline, cordoned: cx.log_dirs.cordoned() };
        let announcing = Some(&directories) != announced.as_ref();
        if announcing {
            match cx.metadata.set_directories(directories.clone()).await {
                Ok(_) => announced = Some(directories),
                Err(cause) => {
                    // The broker's next registration would carry the state that has just failed. So the state
                    // must be sent again even if the directories return to what was last announced.
                    announced = None;
                    debug!(%cause, "the state of the log directories cannot be registered, retrying");
                }
            }
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = cx.log_dirs.health_changed() => {}
            () = tokio::time::sleep(RETRY_AFTER), if announcing => {}
        }
    }
}

/// The directories that this broker's registration lists, if it has one.
fn registered(cx: &BrokerContext) -> Option<Directories> {
    let image = cx.image();
    let me = image.brokers.get(&cx.id())?;
    Some(Directories { offline: me.offline_directories.clone(), cordoned: me.cordoned_directories.clone() })
}

fn report(directories: &[Uuid]) {
    if directories.is_empty() {
        info!("all log directories take records again");
    } else {
        warn!(
            ?directories,
            "log directories take no records: other brokers lead their partitions where possible"
        );
    }
}

/// Lets the life of a replica observe it, if its log fails or has failed until now.
pub(super) fn observe_if_failing(replicas: &Replicas, partition: &Partition) {
    let log = partition.log();
    let is_offline_for_its_disk =
        || partition.offline_state().is_some_and(|(reason, _)| reason.is_temporary());
    if log.health() != LogHealth::Works || log.has_failed() || is_offline_for_its_disk() {
        replicas.partition_events.to_observe.add(partition);
    }
}

/// Repeats, in the background, the operation that has failed on a log. The health of the log then shows the
/// result.
pub(super) fn repeat_operation(partition: &Arc<Partition>, is_replaceable: bool) {
    let works = partition.log().try_again(is_replaceable);
    let partition = Arc::clone(partition);
    task::spawn(async move {
        // The partition's role may have waited for the log.
        if works.await
            && let Err(cause) = partition.ready().await
        {
            debug!(partition = %partition.name(), %cause, "a log still cannot be used");
        }
    });
}
