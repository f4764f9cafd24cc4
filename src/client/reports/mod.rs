//! ketcd's reports: information for which Kafka's protocol has no API.
//!
//! A report travels as JSON in a read-only entry of DescribeConfigs that is not a setting. Each constant in
//! this file binds the name of such an entry to the types of its value and its argument. A client asks with
//! [`BrokerConn::report`](crate::BrokerConn::report), and `handlers/reports.rs` has the table of the answers.
//! There are reports about:
//!
//! - a broker's problems, warnings, status, clients and links to other brokers;
//! - a broker's logs: how far they reach, which of them are strays or damaged, and their last removals of
//!   records;
//! - the cluster: the nodes of all brokers, the offline brokers that may get replicas, deleted topics, its
//!   history, its limits, and the plans of a rebalance or a drain;
//! - a group: its last rebalances, and for how long its offsets have been the same;
//! - a topic: the state of its tiered partitions, whether it is a mirror, the settings that a writer needs,
//!   and why a partition has its leader.
//!
//! A report about a topic or a group is an entry of that resource. [`HISTORY`] and [`LIMITS`] are entries of
//! all brokers, and the other reports are entries of one broker. [`DAMAGED`] is an entry of both a topic and
//! a broker. Only [`PROBLEMS`] is returned without being requested by name.
//!
//! The commands and the web UI read reports. Brokers read them from each other too, for example to elect
//! leaders after a restore of etcd.
//!
//! ketcd has one more extension of DescribeConfigs, which is not a report: the resource type 99 holds the
//! owners of the objects that `ketcd apply` manages.
//!
//! # How to change a report
//!
//! The reader of a report may be of another version than the broker. A reader ignores fields that it does not
//! know, and a broker omits an entry that it does not know. So give each new field a default, and expect that
//! an entry may be missing. For any other change, add a new entry and keep serving the old entry.

mod clients;
mod entry;
mod history;
mod limits;
mod problems;
mod repairs;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ketcd_base::types::mirror::{MirrorMark, Promotion};
use ketcd_base::types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Millis, Offset, RestoreId, TopicId, TopicName, TopicPartition,
};
use serde::{Deserialize, Serialize};

pub use self::clients::{ClientFigures, ClientFilter, ClientIdentity, ClientList, ClientReport};
pub use self::entry::{Argument, JsonArgument, Report};
pub use self::history::{AuditEntry, History, HistoryFilter, Rebalance};
pub use self::limits::LimitReport;
pub use self::problems::{Message, Problem, ProblemKind, Severity};

/// The broker's problems that are failures. A reader must expect kinds that it does not know.
pub const PROBLEMS: Report<Vec<Problem>> = Report::new("ketcd.problems");
/// Its warnings, for which `ketcd cluster health` does not fail.
pub const WARNINGS: Report<Vec<Problem>> = Report::new("ketcd.warnings");
/// Its version and its recent traffic.
pub const STATUS: Report<Status> = Report::new("ketcd.status");
/// The nodes of all registered brokers that have one, by their ids.
pub const NODES: Report<BTreeMap<i32, String>> = Report::new("ketcd.nodes");
/// The brokers that are offline or shutting down, and that may get new replicas.
pub const OFFLINE_BROKERS: Report<Vec<i32>> = Report::new("ketcd.offline.brokers");
/// Its clients that the argument selects.
pub const CLIENTS: Report<ClientList, ClientFilter> = Report::new("ketcd.clients.");
/// The changes of the cluster that the argument selects.
pub const HISTORY: Report<History, HistoryFilter> = Report::new("ketcd.history.");
/// The limits of the prefixes that the user may see, each with its use on this broker.
pub const LIMITS: Report<Vec<LimitReport>> = Report::new("ketcd.limits");
/// Its stray logs.
pub const STRAYS: Report<Vec<StrayLog>> = Report::new("ketcd.strays");
/// The deleted topics that can be undeleted.
pub const DELETED_TOPICS: Report<Vec<DeletedTopic>> = Report::new("ketcd.deleted.topics");
/// What a rebalance would move.
pub const REBALANCE_PREVIEW: Report<RebalancePreview> = Report::new("ketcd.rebalance.plan");
/// What would move if the broker in the argument left.
pub const DRAIN_PREVIEW: Report<RebalancePreview, BrokerId> = Report::new("ketcd.drain.plan.");
/// One report of its logs after a restore of etcd, or one `None` while it cannot give it.
pub const RESTORED_LOGS: Report<Vec<Option<RestoredLogs>>> = Report::new("ketcd.restored.report");
/// The response to the [`LinkProbe`] in the argument.
pub const LINK: Report<LinkReport, LinkProbe> = Report::new("ketcd.link.");
/// The logs that can be compared now, among the partitions in the argument.
pub const LOGS: Report<Vec<RestoredLog>, Vec<(TopicId, i32)>> = Report::new("ketcd.logs.");
/// The response to the [`HolesQuestion`] in the argument; `None` while that log is not open.
pub const HOLES: Report<Option<ReplicaHoles>, HolesQuestion> = Report::new("ketcd.holes.");
/// The broker's replicas that are known to be damaged. As an entry of a topic, it lists that topic's damaged
/// replicas on all brokers.
pub const DAMAGED: Report<Vec<DamagedReplica>> = Report::new("ketcd.damaged");
/// What an operator can give up on the broker, with [`UNREADABLE_TAG`].
pub const LOSSES: Report<Vec<LostRange>> = Report::new("ketcd.losses");
/// The last removals of records from the partition in the argument.
pub const REMOVALS: Report<Vec<RemovalReport>, TopicPartition> = Report::new("ketcd.removals.");
/// The tiers of those partitions of a topic that the broker leads.
pub const TIERS: Report<Vec<TierReport>> = Report::new("ketcd.tiers");
/// The mark of a topic, or `None` if the topic is no mirror.
pub const MIRROR: Report<Option<MirrorMark>> = Report::new("ketcd.mirror");
/// Whether a topic was a mirror, and has been promoted.
pub const PROMOTED: Report<bool> = Report::new("ketcd.mirror.promoted");
/// Where the source of a promoted topic ended at the promotion, if that is known.
pub const PROMOTION: Report<Option<Promotion>> = Report::new("ketcd.mirror.promotion");
/// The values of a topic's [`WRITER_SETTING_KEYS`], for a user who may write to it.
pub const WRITER_SETTINGS: Report<BTreeMap<String, String>> = Report::new("ketcd.writer.settings");
/// The settings that decide whether a topic accepts a record, and whether it deletes the record at once.
pub const WRITER_SETTING_KEYS: [&str; 4] =
    ["cleanup.policy", "max.message.bytes", "message.timestamp.type", "retention.ms"];
/// Why a partition of a topic has its leader. The argument is its index.
pub const WHY: Report<PartitionReport, usize> = Report::new("ketcd.why.");
/// The last rebalances of a group, the oldest first. Only its coordinator knows them.
pub const REBALANCES: Report<Vec<Rebalance>> = Report::new("ketcd.rebalances");
/// For how many milliseconds each committed offset of a group has been the same, by topic and partition.
pub const OFFSET_AGES: Report<BTreeMap<String, BTreeMap<i32, Millis>>> = Report::new("ketcd.offset.ages");

/// A tagged field of a partition in DeleteRecords, with a range of offsets in JSON: only its unreadable
/// records are deleted. The offset of such a request is [`UNREADABLE_OFFSET`]. In the response, the field has
/// the reason for a refusal.
pub const UNREADABLE_TAG: i32 = 10_000;
/// Brokers that do not know [`UNREADABLE_TAG`] refuse this offset.
pub const UNREADABLE_OFFSET: i64 = -2;
/// A tagged field of a partition in DeleteRecords, without a value: the user wants to empty the partition,
/// even if its topic is only compacted. Kafka refuses such a topic.
pub const EMPTYING_TAG: i32 = 10_001;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    pub version: String,
    /// The oldest first.
    pub traffic: Vec<Sample>,
    /// The number of topics in the cluster, if ACLs may hide some of them from the asker.
    pub topics: Option<usize>,
}

/// What producers wrote and consumers read per second, in the interval that ends at `at_ms`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub at_ms: Millis,
    pub records_in: f64,
    pub bytes_in: f64,
    pub records_out: f64,
    pub bytes_out: f64,
}

/// How well the link between two brokers works, the best first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    #[default]
    Up,
    /// It works again, but not yet for long enough to rely on it.
    Recovering,
    Broken,
}

/// A broker's test of its link to another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkProbe {
    pub from: BrokerId,
    /// The receiver should test the link too: a firewall may block only the connections that it opens.
    pub asks_for_probe: bool,
    /// A registration that the sender has given up, and may be unable to end in etcd.
    pub ended_session: Option<BrokerEpoch>,
    /// The response repeats the name of the entry, so this makes the packets of both directions large.
    pub padding: String,
}

/// The response to a [`LinkProbe`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReport {
    /// What the receiver's own probes and fetches show of the link.
    pub state: LinkState,
    /// The etcd revision of its metadata.
    pub revision: i64,
    /// Whether the sender of the probe is registered at that revision.
    pub is_sender_registered: bool,
    /// Whether its own session and its link to etcd are in order.
    pub has_etcd: bool,
    /// It has got the signal to stop. Without etcd, its registration cannot say so.
    #[serde(default)]
    pub is_asked_to_stop: bool,
    /// Its wall clock.
    #[serde(default)]
    pub now_ms: Option<Millis>,
}

/// A replica asks another for its holes, and to check some of its offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolesQuestion {
    pub asker: BrokerId,
    pub topic_id: TopicId,
    pub partition: i32,
    pub offsets: Range<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaHoles {
    /// From the first segment that has a file to the end of the log.
    pub with_files: Range<i64>,
    /// The offsets that it is known not to serve, in order.
    pub holes: Vec<Range<i64>>,
    /// Whether the replica has read all offsets of the question, and also agrees that the asker cuts its log
    /// now.
    pub is_checked: bool,
}

impl ReplicaHoles {
    /// Returns whether a hole touches `offsets`. A hole without offsets counts, because it stops readers too.
    pub fn has_hole_in(&self, offsets: &Range<i64>) -> bool {
        self.holes
            .iter()
            .any(|hole| hole.start == offsets.start || (hole.start < offsets.end && offsets.start < hole.end))
    }
}

/// A replica with records that it is known not to serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedReplica {
    pub broker: BrokerId,
    pub topic_id: TopicId,
    pub partition: i32,
    /// The offsets of these records, in order.
    pub holes: Vec<Range<i64>>,
}

/// Offsets of a partition with lost or damaged records; none if their number is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRange {
    pub topic: TopicName,
    pub partition: i32,
    pub offsets: Range<i64>,
    /// Consumers stop there. Otherwise they skip the offsets already.
    pub is_damaged: bool,
}

/// The two tiers of a partition, as of its leader's last round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierReport {
    pub partition: i32,
    pub local_start: Offset,
    /// The size of the leader's log.
    pub local_size_bytes: u64,
    /// `None` while the manifest is unknown.
    pub remote: Option<RemoteExtent>,
    pub uncopied_bytes: u64,
    /// The timestamp of the first record that is not copied.
    pub oldest_uncopied_ms: Option<Millis>,
    /// How long that record has waited on the leader, whatever its timestamp is.
    #[serde(default)]
    pub copy_lag_ms: Millis,
}

/// What a partition has in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteExtent {
    pub start: Offset,
    pub end: Offset,
    pub size_bytes: u64,
    #[serde(rename = "pieces")]
    pub remote_segments: usize,
}

/// A stray log, as brokers report it to each other and to the command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayLog {
    /// The topic's name when the log was written; `None` if the directory's name does not contain it.
    pub topic: Option<TopicName>,
    /// The topic's id; `None` if `partition.metadata` is missing or damaged: such a log cannot be adopted.
    pub topic_id: Option<TopicId>,
    pub partition: i32,
    pub directory: String,
    /// Total size of its files.
    pub size_bytes: u64,
    /// The newest leader epoch in it; -1 if there is none.
    pub leader_epoch: LeaderEpoch,
    /// Its log start offset, or 0 if that is unknown.
    #[serde(default)]
    pub start_offset: Offset,
    /// The offset after its last record.
    pub end_offset: Offset,
    /// The broker opened the log when the topic still existed. It cannot be renamed before a restart.
    pub is_open: bool,
    /// Its topic was deleted, and can be undeleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_deleted_topic: bool,
    /// When its records were set aside because the winner of an election lacked them. Only such a stray
    /// expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_aside_ms: Option<Millis>,
    /// Why its end cannot be read. `leader_epoch` and `end_offset` then mean nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    pub name: TopicName,
    pub id: TopicId,
    pub partitions: usize,
    pub deleted_ms: Millis,
    pub until_ms: Millis,
    pub logs: KeptLogs,
}

/// Where the records of a deleted topic are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptLogs {
    /// Brokers that may have records which no other running broker has.
    pub needed: Vec<BrokerId>,
    /// The brokers in `needed` that are offline or unregistered, or have a directory that is offline.
    pub missing: Vec<BrokerId>,
    /// The brokers in `missing` that are not running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offline: Vec<BrokerId>,
    /// Running brokers that have not set their logs aside yet. Until they have, `needed` and `missing` may
    /// list too many.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<BrokerId>,
    /// All brokers that were in sync for a partition may have lost data since.
    pub may_be_incomplete: bool,
}

/// The moves that a rebalance or a drain would make, or still has to make.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebalancePreview {
    /// A rebalance was requested and is not finished.
    pub asked: bool,
    /// Partitions with a reassignment in progress.
    pub moving: usize,
    /// Partitions that get other replicas.
    pub partitions: usize,
    /// Replicas that must be copied.
    pub copies: usize,
    /// Partitions that only get another preferred leader.
    pub leaders: usize,
    /// Some of the partitions that get other replicas.
    pub moves: Vec<PlannedMove>,
    /// The size of all copies.
    pub bytes: u64,
    /// Partitions that would move if the disks had room.
    pub partitions_left_out: usize,
    /// Some of those.
    pub left_out: Vec<PlannedMove>,
    pub disks: Vec<PlannedDisk>,
    /// Brokers that have not described their disks.
    pub unmeasured: Vec<i32>,
}

/// The space that is used on the disk of a log directory, now and after all moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedDisk {
    pub broker: i32,
    pub directory: String,
    pub total_bytes: u64,
    pub before_bytes: u64,
    pub after_bytes: u64,
    /// The part of `before_bytes` that its replicas take.
    pub replica_bytes: u64,
}

/// A partition and its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The current replicas.
    pub from: Vec<i32>,
    /// The planned replicas.
    pub to: Vec<i32>,
    /// The size of its copies.
    #[serde(default)]
    pub bytes: u64,
}

/// A broker's logs of the partitions that wait for an election by logs, and of the partitions that etcd
/// lacks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RestoredLogs {
    /// The restore that it is about.
    pub restore: RestoreId,
    pub logs: Vec<RestoredLog>,
    /// Partitions whose logs may still grow, or cannot be read.
    pub unknown: BTreeSet<(TopicId, i32)>,
    /// The broker has no other log of such a partition. False if one of its log directories cannot be read.
    pub is_complete: bool,
}

/// A log that may decide an election.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestoredLog {
    pub topic_id: TopicId,
    pub partition: i32,
    pub leader_epoch: LeaderEpoch,
    /// It is 0 if the broker does not report it.
    #[serde(default)]
    pub start_offset: Offset,
    pub end_offset: Offset,
    pub may_lead: bool,
}

/// A partition, as `-o json` prints it.
#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionReport {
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
    pub replicas: Vec<ReplicaReport>,
    pub audit: Vec<AuditEntry>,
    /// The leader epoch of the last election whose winner may have lacked acknowledged records.
    #[serde(default)]
    pub unclean_epoch: Option<i32>,
    /// The newest first. Only brokers know them.
    #[serde(default)]
    pub removals: Vec<RemovalReport>,
}

/// The last removal of a partition's records on one broker for one reason.
#[derive(Debug, Serialize, Deserialize)]
pub struct RemovalReport {
    pub at: String,
    pub broker: i32,
    /// As in the metric `ketcd_log_removals_total`.
    pub reason: String,
    pub evidence: String,
    pub start_offset: i64,
    /// `None`: the end of the log, which is unknown.
    pub end_offset: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub broker: i32,
    /// `alive`, `draining`, `stopping` or `away`.
    pub state: String,
    /// `isr`, `elr` or nothing.
    pub member: Option<String>,
    /// `counts` if the data is intact and the broker is registered, `unknown` while the broker is offline,
    /// `refuted` if it may have lost data since.
    pub standing: Option<String>,
    pub leader: bool,
    pub preferred: bool,
    /// The broker epoch that was in sync.
    pub entry_epoch: Option<i64>,
    /// The current broker epoch.
    pub broker_epoch: Option<i64>,
}
