//! The state of a partition for `ketcd why`: its leader, the replicas in sync and whether their data is intact, and who changed it last and
//! why. Pure: the command reads image and audit trail from etcd, or asks a broker for the report.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry, TopicImage};
use crate::metadata::keys::AuditValue;
use crate::replication::election;
use crate::types::BrokerId;

/// Maximum number of entries from the audit trail.
const AUDIT_MAX: usize = 10;

/// A partition, as `-o json` prints it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub topic: String,
    pub topic_id: String,
    pub partition: i32,
    pub leader: Option<i32>,
    /// Whether the leader's registration is still the one that was elected.
    pub led: bool,
    pub leader_epoch: i32,
    /// Revision of the record in etcd; 0 if the partition has not changed since its topic was created.
    pub partition_epoch: i64,
    /// Why the record was last changed.
    pub why: String,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    pub last_known_leader: Option<i32>,
    pub recovering: bool,
    pub replicas: Vec<Replica>,
    pub audit: Vec<Audit>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Replica {
    pub broker: i32,
    /// `alive`, `draining`, `stopping` or `away`.
    pub state: String,
    /// `isr`, `elr` or nothing.
    pub member: Option<String>,
    /// `counts` if the data is intact and the broker is registered, `unknown` while the broker is offline, `refuted` if it may have lost
    /// data since.
    pub standing: Option<String>,
    pub leader: bool,
    pub preferred: bool,
    /// The broker epoch that was in sync.
    pub entry_epoch: Option<i64>,
    /// The current broker epoch.
    pub broker_epoch: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Audit {
    pub at: String,
    pub broker: i32,
    pub who: String,
    pub what: String,
    pub revision: i64,
}

pub fn report(
    image: &ClusterImage,
    topic: &TopicImage,
    index: usize,
    state: &PartitionImage,
    audit: &[AuditValue],
) -> Report {
    let partition = i32::try_from(index).unwrap_or(i32::MAX);
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect();
    let replicas = state.replicas.iter().map(|id| replica(image, state, *id)).collect();
    let why = match (state.why.as_str(), state.partition_epoch.get()) {
        ("", 0) => "as the topic was created".to_owned(),
        (why, _) => why.to_owned(),
    };
    let about = audit.iter().rev().filter(|entry| is_about(entry, topic.name.as_str(), partition));
    Report {
        topic: topic.name.to_string(),
        topic_id: topic.id.to_string(),
        partition,
        leader: state.leader.map(|leader| leader.id.get()),
        led: election::leader_now(image, state).is_some(),
        leader_epoch: state.leader_epoch.get(),
        partition_epoch: state.partition_epoch.get(),
        why,
        adding: ids(&state.adding),
        removing: ids(&state.removing),
        last_known_leader: state.last_known_leader.map(BrokerId::get),
        recovering: state.recovering,
        replicas,
        audit: about.take(AUDIT_MAX).map(audit_entry).collect(),
    }
}

fn replica(image: &ClusterImage, state: &PartitionImage, id: BrokerId) -> Replica {
    let live = image.brokers.get(&id);
    let entry_in = |entries: &[ReplicaEntry]| entries.iter().find(|entry| entry.id == id).copied();
    let (member, entry) = match (entry_in(&state.isr), entry_in(&state.elr)) {
        (Some(entry), _) => (Some("isr"), Some(entry)),
        (None, Some(entry)) => (Some("elr"), Some(entry)),
        (None, None) => (None, None),
    };
    Replica {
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

/// Whether the audit entry names the topic or this partition.
pub fn is_about(entry: &AuditValue, topic: &str, partition: i32) -> bool {
    let place = format!("{topic}-{partition}");
    let mut words = entry.what.split(|letter: char| letter.is_whitespace() || matches!(letter, ',' | ':'));
    words.any(|word| word == topic || word == place)
}

fn audit_entry(entry: &AuditValue) -> Audit {
    Audit {
        at: format!("{:.3}", Timestamp::from_millisecond(entry.at_ms).unwrap_or_default()),
        broker: entry.broker.get(),
        who: entry.who.clone(),
        what: entry.what.clone(),
        revision: entry.revision,
    }
}
