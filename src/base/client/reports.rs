//! The names and types of ketcd's reports: read-only entries of DescribeConfigs whose values are JSON. `ARCHITECTURE.md` says how they may change.
//!
//! All but the last two are entries of a broker, and all but the first one are returned only if they are requested by name.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Millis, Offset, RestoreId, TopicId, TopicName, enumeration,
};

/// An array of the broker's problems, each with `kind`, `count` and `text`.
pub const PROBLEMS_ENTRY: &str = "ketcd.problems";
/// An array of its warnings, in the same form.
pub const WARNINGS_ENTRY: &str = "ketcd.warnings";
/// Its version and its recent traffic.
pub const STATUS_ENTRY: &str = "ketcd.status";
/// The nodes of all registered brokers that have one, by their ids. Earlier versions lack this entry.
pub const NODES_ENTRY: &str = "ketcd.nodes";
/// An array of its stray logs.
pub const STRAYS_ENTRY: &str = "ketcd.strays";
/// An array of the deleted topics that can be undeleted.
pub const DELETED_TOPICS_ENTRY: &str = "ketcd.deleted.topics";
/// What a rebalance would move.
pub const PREVIEW_ENTRY: &str = "ketcd.rebalance.plan";
/// An array with one report of its logs after a restore of etcd, or with `null` while it cannot give one. Earlier versions lack this entry.
pub const RESTORED_LOGS_ENTRY: &str = "ketcd.restored.report";
/// What earlier versions use instead: an array with the log of each replica whose record comes from a backup.
pub const RESTORED_REPLICAS_ENTRY: &str = "ketcd.restored";
/// Followed by a [`LinkProbe`], the entry with a [`LinkReport`]. Earlier versions lack this entry.
pub const LINK_ENTRY: &str = "ketcd.link.";
/// Followed by an array of topic ids with partition indexes, the entry with a [`RestoredLog`] for each of them that can be compared now.
/// Earlier versions lack this entry.
pub const LOGS_ENTRY: &str = "ketcd.logs.";
/// Followed by the name of a partition, the entry with an array of its [`RemovalReport`]s. Earlier versions lack this entry.
pub const REMOVALS_ENTRY: &str = "ketcd.removals.";
/// The entry of a topic with an array of the tiers of the partitions that the broker leads. Earlier versions lack this entry.
pub const TIERS_ENTRY: &str = "ketcd.tiers";
/// A tagged field of a partition in DeleteRecords, with a range of offsets in JSON: only its unreadable records are deleted. The offset
/// of such a request is [`UNREADABLE_OFFSET`].
pub const UNREADABLE_TAG: i32 = 10_000;
/// Brokers that do not know [`UNREADABLE_TAG`] refuse this offset.
pub const UNREADABLE_OFFSET: i64 = -2;
/// Followed by a partition index, the entry of a topic that says why the partition has its leader.
pub const WHY_ENTRY: &str = "ketcd.why.";

enumeration! {
    /// A kind of problem. Its name is stable, because alerts use it. The comments of the variants are the table in `docs/health.md`.
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ProblemKind {
        /// Log directories are offline after an I/O error, or could not be opened.
        ///
        /// Repair: [Replace the disk](failures.md#replace-a-disk), or repair it and restart the broker.
        LogDirectoryFailed => "log_directory_failed",
        /// Log directories take no records because their disk is full.
        ///
        /// Repair: [Free space or grow the disk](failures.md#a-disk-is-full).
        LogDirectoryFull => "log_directory_full",
        /// The disks of log directories do not respond, or did not a short time ago.
        ///
        /// Repair: [Check the disk or volume](failures.md#a-disk-hangs).
        LogDirectoryHangs => "log_directory_hangs",
        /// No files can be written in log directories, although their disks work.
        ///
        /// Repair: Give the files back to the broker's user with `chown -R`.
        LogDirectoryNotWritable => "log_directory_not_writable",
        /// Writes to logs keep failing although their directories work.
        ///
        /// Repair: [Remove the cause](failures.md#a-log-cannot-be-written) that the message names.
        LogsNotWritten => "logs_not_written",
        /// Replicas of this broker keep failing to fetch from their leaders.
        ///
        /// Repair: Remove the cause that the message names, such as a wrong password on the inter-broker listener.
        ReplicasNotFetched => "replicas_not_fetched",
        /// Writes with acks=all wait for followers that are still in the ISR.
        ///
        /// Repair: Check the problems of the brokers that the message names, and their network.
        FollowersStalled => "followers_stalled",
        /// Writes with acks=all wait long for followers, again and again.
        ///
        /// Repair: Check the disk, CPU and network of the follower.
        FollowersSlow => "followers_slow",
        /// This broker cannot reach other registered brokers, or could not a short time ago.
        ///
        /// Repair: [Repair the network](failures.md#broken-links).
        BrokersUnreachable => "brokers_unreachable",
        /// This broker reaches too few replicas of partitions that it leads, and does not hand them over by itself.
        ///
        /// Repair: [Repair the network](failures.md#broken-links), or drain this broker.
        LeaderCutOff => "leader_cut_off",
        /// Elections wait until registered replicas say how complete their logs are.
        ///
        /// Repair: Wait for the broker that the message names, or [elect without it](failures.md#a-partition-has-no-leader).
        LogsNotCompared => "logs_not_compared",
        /// Logs cannot be opened although their directories work.
        ///
        /// Repair: [Remove the cause](failures.md#a-log-cannot-be-written) that the message names.
        LogsNotOpened => "logs_not_opened",
        /// etcd does not respond.
        ///
        /// Repair: [Check etcd and the network to it](failures.md#etcd-is-unreachable).
        EtcdUnreachable => "etcd_unreachable",
        /// etcd's database has reached its limit: etcd refuses every write.
        ///
        /// Repair: [Compact and defragment etcd](failures.md#etcd-is-full).
        EtcdFull => "etcd_full",
        /// etcd's database is near its limit.
        ///
        /// Repair: [Compact and defragment etcd](failures.md#etcd-is-full).
        EtcdNearlyFull => "etcd_nearly_full",
        /// Members of etcd do not respond, do not vote or are behind.
        ///
        /// Repair: Start the member, or [replace it](failures.md#a-member-of-etcd-is-lost).
        EtcdMembers => "etcd_members",
        /// etcd has found that the data of a member is corrupt, and refuses every write.
        ///
        /// Repair: [Replace the member](failures.md#a-member-of-etcd-is-lost) of `etcdctl alarm list`, then run `etcdctl alarm disarm`.
        EtcdCorrupt => "etcd_corrupt",
        /// This broker's session in etcd has ended: other brokers may take over its partitions.
        ///
        /// Repair: The broker registers again by itself. If it cannot, the message says why.
        Fenced => "fenced",
        /// Replicas have newer leader epochs than etcd, which was restored from a backup.
        ///
        /// Repair: [Choose the newer or the older metadata](disaster-recovery.md#etcd-was-restored-from-a-snapshot).
        EtcdRolledBack => "etcd_rolled_back",
        /// This broker follows an etcd that another broker refuses, because that one has seen later changes.
        ///
        /// Repair: [Choose the newer or the older metadata](disaster-recovery.md#etcd-was-restored-from-a-snapshot).
        EtcdRefusedByOther => "etcd_refused_by_other",
        /// Restored values that would delete records or open access wait for an operator.
        ///
        /// Repair: [Confirm or replace the values](disaster-recovery.md#values-that-are-held-back).
        RestoredValuesHeld => "restored_values_held",
        /// This broker runs with `etcd.accept.rollback`: it would also accept an etcd that lost everything.
        ///
        /// Repair: Remove `etcd.accept.rollback`, and restart the broker.
        RollbackAccepted => "rollback_accepted",
        /// Values in etcd cannot be read.
        ///
        /// Repair: Correct the keys that the broker's log names, or [restore the
        /// metadata](disaster-recovery.md#undo-a-mistake-in-the-metadata).
        EtcdUnreadable => "etcd_unreadable",
        /// Logs of topics that etcd does not contain are kept and not served.
        ///
        /// Repair: [Adopt or delete the strays](disaster-recovery.md#strays).
        StrayLogs => "stray_logs",
        /// Some records of a log are corrupt and not served.
        ///
        /// Repair: Another replica repairs them. Without one, [repair the log](failures.md#records-are-corrupt).
        DamagedRecords => "damaged_records",
        /// Logs are corrupt and not served, and no other replica has their records.
        ///
        /// Repair: [Repair the log](failures.md#records-are-corrupt).
        DamagedLogs => "damaged_logs",
        /// Logs of compacted topics are not compacted.
        ///
        /// Repair: Enable the log cleaner, or remove the cause that the broker's log names. Then restart the broker.
        NotCompacted => "not_compacted",
        /// No replica has some committed records any more.
        ///
        /// Repair: Produce the records again from their source, if you can.
        LostRecords => "lost_records",
        /// Logs are missing, and the number of their records is unknown.
        ///
        /// Repair: Produce the records again from their source, if there were any.
        LostLogs => "lost_logs",
        /// This broker was asked to stop, and waits until its partitions can do without it.
        ///
        /// Repair: Start the broker that the message names, or send a second signal to stop at once.
        Draining => "draining",
        /// This broker has given all its replicas away, and still runs.
        ///
        /// Repair: Stop the broker, or use it again with `ketcd cluster drain ID --undo`.
        Drained => "drained",
        /// The controller cannot replace replicas of brokers that are gone.
        ///
        /// Repair: Add a broker or disk space, as the message says.
        ReplicasNotReplaced => "replicas_not_replaced",
        /// An advertised address refuses connections.
        ///
        /// Repair: Correct `advertised.listeners`. On Kubernetes, add the Service for the node port.
        AddressRefused => "address_refused",
        /// A certificate of this broker has expired, or is not valid yet.
        ///
        /// Repair: [Renew the certificate](security.md#renewal-and-expiry).
        CertificateInvalid => "certificate_invalid",
        /// There are other brokers, and a TLS handshake of this broker with itself fails on the listener between them.
        ///
        /// Repair: [Correct the certificate or the trust store](security.md#renewal-and-expiry).
        InterBrokerTls => "inter_broker_tls",
        /// The controller cannot apply the files in `resources.path`.
        ///
        /// Repair: Correct the files. `ketcd apply -f DIR --dry-run` shows all errors.
        ResourcesNotApplied => "resources_not_applied",
        /// Topics of `create.topics` cannot be created.
        ///
        /// Repair: Correct `create.topics`, or start the brokers that its replicas need.
        TopicsNotCreated => "topics_not_created",
        /// The state of share partitions that this broker leads cannot be loaded or stored.
        ///
        /// Repair: Bring the partitions of `__share_group_state` back in sync.
        ShareStateUnavailable => "share_state_unavailable",
        /// Share groups that this broker coordinates have lost the state of partitions.
        ///
        /// Repair: Stop the group's members, and choose a position with `ketcd group seek`.
        ShareStateLost => "share_state_lost",
        /// Records of share groups wait for dead-letter topics that cannot be written.
        ///
        /// Repair: Make the [dead-letter topic](share-groups.md#a-dead-letter-topic) writable, or unset it.
        DeadLettersNotWritten => "dead_letters_not_written",
        /// The object storage of tiered topics does not respond or refuses calls, or manifests in it cannot be used.
        ///
        /// Repair: [Find the cause](tiered-storage.md#the-store-fails).
        RemoteStorageFailing => "remote_storage_failing",
        /// Records that only the bucket should have are missing or damaged there.
        ///
        /// Repair: [Bring the objects back, or give the records up](tiered-storage.md#records-in-the-bucket-are-unreadable).
        RemoteRecordsUnreadable => "remote_records_unreadable",
        /// The backup of the metadata or of committed offsets cannot be written to the bucket.
        ///
        /// Repair: [Find the cause](tiered-storage.md#the-store-fails).
        RemoteBackupFailing => "remote_backup_failing",
    }
}

/// A problem of this broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// What kind of problem.
    pub kind: ProblemKind,
    /// How many directories, partitions or records are affected; 1 if there is nothing to count.
    pub count: u64,
    /// One sentence: what is wrong, and what an operator should do.
    pub text: String,
}

impl Problem {
    pub fn new(kind: ProblemKind, count: usize, text: String) -> Self {
        Self { kind, count: count as u64, text }
    }
}

enumeration! {
    /// A kind of warning. Its name is stable, because alerts use it. The comments of the variants are the table in `docs/health.md`.
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum WarningKind {
        /// Replicas of a partition share a rack although another rack has none. Only the controller reports it.
        ///
        /// Repair: Run `ketcd cluster rebalance`.
        ReplicasShareRack => "replicas_share_rack",
        /// Replicas of a partition share a node although another node has fewer. Only the controller reports it.
        ///
        /// Repair: Run `ketcd cluster rebalance`.
        ReplicasShareNode => "replicas_share_node",
        /// Records that the winner of an election lacked are kept as strays.
        ///
        /// Repair: [Read or delete the records](failures.md#records-that-the-new-leader-lacks).
        RecordsSetAside => "records_set_aside",
        /// The settings describe a cluster with other nodes, but this broker has its own embedded store.
        ///
        /// Repair: [Give all containers the same voters](compose.md#several-brokers).
        SeparateCluster => "separate_cluster",
        /// The clock of this broker differs from those of the others.
        ///
        /// Repair: Synchronize the [clocks](failures.md#clocks), for example with NTP.
        ClockDiffers => "clock_differs",
        /// `etcd.dedicated` is set, and etcd does not let this broker compact its history.
        ///
        /// Repair: Give the broker's etcd user the role `root`, or start etcd with `--auto-compaction-retention=1h`.
        EtcdCompactionRefused => "etcd_compaction_refused",
        /// etcd does not show this broker its status.
        ///
        /// Repair: Give the broker's etcd user the role `root`, or upgrade etcd to 3.7.
        EtcdStatusRefused => "etcd_status_refused",
        /// The keys that check the tokens of OAUTHBEARER cannot be read again.
        ///
        /// Repair: Repair the provider, or correct `sasl.oauthbearer.jwks.endpoint.url`.
        TokenKeysNotRead => "token_keys_not_read",
        /// A certificate of this broker expires soon.
        ///
        /// Repair: [Renew the certificate](security.md#renewal-and-expiry).
        CertificateExpires => "certificate_expires",
        /// Certificate files have changed and cannot be used, so the old certificates stay.
        ///
        /// Repair: Correct the files before the broker restarts.
        CertificateNotReloaded => "certificate_not_reloaded",
        /// The passwords of `scram.initial.users` cannot be read again or written, so the old ones stay.
        ///
        /// Repair: Correct the file that the message names.
        PasswordsNotReloaded => "passwords_not_reloaded",
        /// The store works, but not all brokers have it, or a setting for it has no effect.
        ///
        /// Repair: Change the setting that the message names.
        RemoteStorageSetup => "remote_storage_setup",
        /// A topic is too large for the backup in the bucket, or has lost records that its backup has.
        ///
        /// Repair: [Make the topic fit, or restore it](tiered-storage.md#the-backup-of-a-topic-is-incomplete).
        RemoteBackupIncomplete => "remote_backup_incomplete",
        /// Records have waited long to be copied to the bucket.
        ///
        /// Repair: [Find what holds the copy back](tiered-storage.md#copying-is-behind).
        RemoteCopyBehind => "remote_copy_behind",
        /// Tiered partitions have 50,000 or more remote segments, whose list of 5 MB each new leader loads.
        ///
        /// Repair: Raise `segment.bytes` and `segment.ms`, or lower the retention.
        RemotePiecesMany => "remote_pieces_many",
        /// The cluster is the rehearsal of a restore, and does not change the bucket.
        ///
        /// Repair: Nothing is wrong. Remove the cluster when the [rehearsal](disaster-recovery.md#restore-from-the-bucket) is over.
        RemoteStorageReadOnly => "remote_storage_read_only",
        /// A TLS handshake of this broker with itself fails on the listener between brokers, but no other broker is known to suffer.
        ///
        /// Repair: [Correct the certificate or the trust store](security.md#renewal-and-expiry) before another broker joins.
        InterBrokerTls => "inter_broker_tls",
    }
}

/// A warning of this broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Warning {
    pub kind: WarningKind,
    /// How many partitions are affected; 1 if there is nothing to count.
    pub count: usize,
    /// One sentence: what may happen, and what an operator can do.
    pub text: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    pub version: String,
    /// The oldest first.
    pub traffic: Vec<Sample>,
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
    /// Its wall clock.
    #[serde(default)]
    pub now_ms: Option<Millis>,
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
    pub pieces: usize,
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
    /// The offset after its last record.
    pub end_offset: Offset,
    /// The broker opened the log when the topic still existed. It cannot be renamed before a restart.
    pub is_open: bool,
    /// Its topic was deleted, and can be undeleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_deleted_topic: bool,
    /// When its records were set aside because the winner of an election lacked them. Only such a stray expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_aside_ms: Option<Millis>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    pub name: TopicName,
    pub id: TopicId,
    pub partitions: usize,
    pub deleted_ms: Millis,
    pub until_ms: Millis,
    /// `None`: the broker that lists the topic runs an earlier version.
    #[serde(default)]
    pub logs: Option<KeptLogs>,
}

/// Where the records of a deleted topic are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptLogs {
    /// Brokers that may have records which no other running broker has.
    pub needed: Vec<BrokerId>,
    /// Those of them that are offline or unregistered, or have a directory that is offline.
    pub missing: Vec<BrokerId>,
    /// All brokers that were in sync for a partition may have lost data since.
    pub may_be_incomplete: bool,
}

/// The moves that a rebalance would make, or still has to make.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// A broker's logs of the partitions that wait for an election by logs, and of the partitions that etcd lacks.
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
pub struct AuditEntry {
    pub at: String,
    pub broker: i32,
    pub who: String,
    pub what: String,
    pub revision: i64,
}
