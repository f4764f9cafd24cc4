//! Checks that etcd belongs to the adoption that has written the broker's log directories.

use std::sync::Arc;

use ketcd_base::types::{Clock, task};
use ketcd_config::{Config, EtcdEndpoints};
use ketcd_log::{LogDirs, UnopenedAdoption};
use ketcd_metadata::WaitReason;
use ketcd_metadata::adoption::AdoptedBroker;

use super::options;

/// Fails if the log directories come from an adoption, no broker has opened them yet, and the cluster in etcd
/// was not made from them. It must run before the directories are opened, which changes them.
pub async fn check_etcd(config: &Arc<Config>, clock: &Clock, waits_for: &WaitReason) -> anyhow::Result<()> {
    let keys = config.broker();
    // An embedded etcd is a file that the same adoption has written.
    let EtcdEndpoints::Servers(endpoints) = &keys.etcd.endpoints else { return Ok(()) };
    if keys.accept_moved {
        return Ok(());
    }

    let directories = keys.log_dirs.clone();
    let found = task::spawn_blocking(move || LogDirs::unopened_adoption(&directories)).await?;
    let Some(UnopenedAdoption { cluster_id, broker, incarnation, has_logs }) = found else { return Ok(()) };

    let etcd = options::etcd_servers(config, endpoints);
    let mut options = options::metadata(keys, etcd, options::registration(keys, &[]));
    options.clock = clock.clone();
    options.start_waits_for = waits_for.clone();
    Ok(AdoptedBroker { cluster_id, id: broker, incarnation, has_logs }.check_etcd(options).await?)
}
