//! Connects the partitions that this broker leads with the state of its *links*, the network paths to other
//! brokers (rules L14, L15).
//!
//! When a write waits for a follower, the link to that follower is probed. When the state of a link changes,
//! the ISRs are checked. So a follower behind a broken link can leave the ISR long before
//! `replica.lag.time.max.ms` has passed.

use std::collections::BTreeSet;
use std::sync::Arc;

use ketcd_replication::links::{LinkState, SLOW_WRITE};
use ketcd_replication::{Partition, PartitionSet};

use super::Replicas;
use crate::context::BrokerContext;
use crate::context::links::PROBE_INTERVAL;

/// Looks for waiting writes in the `busy` partitions at each probe interval. This polling adds no cost to an
/// append, and it pauses while all partitions are idle.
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

        // The check after the link broke may have kept the follower in the ISR, because it had all records
        // then.
        if followers.iter().any(|id| cx.links.to(*id).state() == LinkState::Broken) {
            partition.request_isr_check();
        }
        // Probe the links to the whole ISR: another follower may have got the oldest waiting record just
        // before its own link broke.
        partition.with_leader(|leader| awaited.extend(leader.committed.isr.iter().map(|entry| entry.id)));
        slow.extend(partition.waits_for(SLOW_WRITE));
    }

    for id in awaited {
        cx.links.suspect(id);
    }
    // If another broker may have taken over, the followers fetch from that broker, and the delay says nothing
    // about the links.
    if !cx.may_be_deposed() {
        for id in slow {
            cx.links.update(id, |link, now| link.delayed_write(PROBE_INTERVAL, now));
        }
    }
}

/// Wakes the fetchers and requests a check of the ISR for all partitions that this broker leads, each time
/// the state of a link changes.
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
