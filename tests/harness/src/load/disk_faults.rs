//! Faults of a disk that end without a restart of its broker. They need
//! [`Options::disks`](crate::cluster::Options::disks).

use super::faults::{InjectedFaults, led_by, until_others_lead};
use super::{Load, TOPIC};
use crate::Cluster;
use crate::client::View;

/// Freezes the file system of a broker until the others have taken over. Needs short sessions.
pub async fn freeze_disk(cluster: &Cluster, load: &Load, id: i32, count: &mut InjectedFaults) {
    cluster.until_in_sync(TOPIC).await;
    let led = led_by(cluster, id).await;
    let frozen = load.at_full_pace(|| cluster.disks[&id].freeze()).await;
    let took = until_others_lead(cluster, id, &led, count).await;
    let without = |view: &View| view.partitions.values().all(|known| !known.isr.contains(&id));
    cluster.until(TOPIC, &format!("in-sync replicas without {id}"), without).await;
    load.progress(&load.window(&format!("while the disk of {id} is frozen"))).await;
    drop(frozen);
    cluster.until_in_sync(TOPIC).await;
    count.frozen_disks += 1;
    eprintln!("disk of {id}, leader of {}, was frozen: others lead after {took:?}", led.len());
}

/// Makes all writes in the folder of one partition fail, until its replica has left the in-sync replicas. It
/// is one that `id` leads, if there is one.
pub async fn fail_folder(cluster: &Cluster, load: &Load, id: i32, count: &mut InjectedFaults) {
    cluster.until_in_sync(TOPIC).await;
    let partition = led_by(cluster, id).await.first().copied().unwrap_or_default();
    let folder = format!("{TOPIC}-{partition}");
    let immutable = load.at_full_pace(|| cluster.disks[&id].make_immutable(&folder)).await;
    let without = |view: &View| view.partitions.get(&partition).is_some_and(|known| !known.isr.contains(&id));
    cluster.until(TOPIC, &format!("{folder} goes on without {id}"), without).await;
    load.progress(&load.window(&format!("while {folder} of {id} cannot be written"))).await;
    drop(immutable);
    // Until the journal is committed, a failure of the disk would make the folder immutable again.
    cluster.disks[&id].sync();
    cluster.until_in_sync(TOPIC).await;
    count.failed_folders += 1;
}
