//! Connects the partitions that this broker leads to its links: a write that waits has the link to its follower probed, and a link that
//! changes has the ISRs checked.

use std::collections::BTreeSet;
use std::sync::Arc;

use ketcd_replication::links::{LinkState, SLOW_WRITE};
use ketcd_replication::{Partition, PartitionSet};

use super::Replicas;
use crate::context::BrokerContext;
use crate::context::links::PROBE_INTERVAL;

/// Watches the partitions that are not idle. An append costs nothing for this, and neither does an idle cluster.
pub(super) async fn watch_writes(cx: &BrokerContext, busy: &PartitionSet) {
    loop {
        busy.until_filled().await;
        tokio::time::sleep(PROBE_INTERVAL).await;
        check_waiting_writes(cx, &busy.all());
    }
}

fn check_waiting_writes(cx: &BrokerContext, partitions: &[Arc<Partition>]) {
    let mut awaited = BTreeSet::new();
    let mut slow = BTreeSet::new();
    for partition in partitions {
        let followers = partition.waits_for(PROBE_INTERVAL / 2);
        if followers.is_empty() {
            continue;
        }

        // The follower may have had all records when its link broke.
        if followers.iter().any(|id| cx.links.to(*id).state() == LinkState::Broken) {
            partition.request_isr_check();
        }
        // Another follower may have got the oldest record just before its link broke too.
        partition.with_leader(|leader| awaited.extend(leader.committed.isr.iter().map(|entry| entry.id)));
        slow.extend(partition.waits_for(SLOW_WRITE));
    }

    for id in awaited {
        cx.links.suspect(id);
    }
    // The followers of a deposed leader fetch elsewhere.
    if !cx.may_be_deposed() {
        for id in slow {
            cx.links.update(id, |link, now| link.delayed_write(PROBE_INTERVAL, now));
        }
    }
}

pub(super) async fn follow_changes(replicas: &Replicas) {
    let links = &replicas.cx.links;
    let mut changes = links.changes();
    while links.has_early_reactions() && changes.changed().await.is_ok() {
        replicas.fetchers.wake();
        for partition in replicas.cx.partitions.all() {
            if partition.check_leader(None).is_ok() {
                partition.request_isr_check();
            }
        }
    }
}
