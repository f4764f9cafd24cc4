//! The state of a partition for `ketcd why`: its leader, the replicas in sync and whether their data is
//! intact, and who changed it last and why. Pure: the command reads image and audit trail from etcd, or asks
//! a broker for the report.

use jiff::Timestamp;
use ketcd_base::types::{BrokerId, LeaderEpoch, Millis};
use ketcd_client::reports::{PartitionReport, ReplicaReport};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry, TopicImage};
use ketcd_metadata::keys::AuditValue;
use ketcd_replication::{election, members};

use super::history::{is_about, shown};

/// Maximum number of entries from the audit trail.
pub const AUDIT_MAX: usize = 10;

pub fn report(
    image: &ClusterImage,
    topic: &TopicImage,
    index: usize,
    state: &PartitionImage,
    audit: &[AuditValue],
) -> PartitionReport {
    let partition = i32::try_from(index).unwrap_or(i32::MAX);
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect();
    let replicas = state.replicas.iter().map(|id| replica(image, state, *id)).collect();
    let about = audit.iter().rev().filter(|entry| is_about(entry, topic.name.as_str(), Some(partition)));
    PartitionReport {
        topic: topic.name.to_string(),
        topic_id: topic.id.to_string(),
        partition,
        leader: state.leader.map(|leader| leader.id.get()),
        led: election::leader_now(image, state).is_some(),
        leader_epoch: state.leader_epoch.get(),
        partition_epoch: state.partition_epoch.get(),
        why: last_change(image, topic, state).to_owned(),
        adding: state.arriving().map(BrokerId::get).collect(),
        removing: ids(&state.removing),
        last_known_leader: state.last_known_leader.map(BrokerId::get),
        recovering: state.recovering,
        replicas,
        audit: about.take(AUDIT_MAX).map(shown).collect(),
        unclean_epoch: state.unclean_epoch.map(LeaderEpoch::get),
        removals: Vec::new(),
    }
}

fn last_change<'s>(image: &ClusterImage, topic: &TopicImage, state: &'s PartitionImage) -> &'s str {
    if members::waits_for_logs(image, topic, state) {
        return "etcd was restored, and the election waits for the brokers that `ketcd cluster health` names";
    }

    // The progress of a tiered partition is written without a reason.
    if state.why.is_empty() { "as the topic was created" } else { &state.why }
}

/// Formats a time for a report: in UTC, to the millisecond.
pub fn time(at_ms: Millis) -> String {
    format!("{:.3}", Timestamp::from_millisecond(at_ms).unwrap_or_default())
}

fn replica(image: &ClusterImage, state: &PartitionImage, id: BrokerId) -> ReplicaReport {
    let live = image.brokers.get(&id);
    let entry_in = |entries: &[ReplicaEntry]| entries.iter().find(|entry| entry.id == id).copied();
    let (member, entry) = match (entry_in(&state.isr), entry_in(&state.elr)) {
        (Some(entry), _) => (Some("isr"), Some(entry)),
        (None, Some(entry)) => (Some("elr"), Some(entry)),
        (None, None) => (None, None),
    };
    ReplicaReport {
        broker: id.get(),
        state: match live {
            None => "away",
            Some(live) if live.stopping => "stopping",
            Some(live) if live.draining => "draining",
            Some(_) => "alive",
        }
        .to_owned(),
        member: member.map(str::to_owned),
        standing: entry.map(|entry| {
            match image.replica_data(entry) {
                ReplicaData::Intact => "counts",
                ReplicaData::BrokerOffline => "unknown",
                ReplicaData::MaybeLost => "refuted",
            }
            .to_owned()
        }),
        leader: state.leader.is_some_and(|leader| leader.id == id),
        preferred: state.replicas.first() == Some(&id),
        entry_epoch: entry.map(|entry| entry.epoch.get()),
        broker_epoch: live.map(|live| live.epoch.get()),
    }
}
