//! The kinds of problems that a broker reports, and the form of their messages.

use std::fmt;

use ketcd_base::types::enumeration;
use serde::{Serialize, Serializer};

/// A problem of this broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub kind: ProblemKind,
    /// How many directories, partitions or records are affected; 1 if there is nothing to count.
    pub count: u64,
    /// Usually a [`Message`].
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// The cluster is not healthy.
    Failure,
    /// A risk that is not yet a failure.
    Warning,
}

impl Severity {
    pub fn kinds(self) -> impl Iterator<Item = ProblemKind> {
        ProblemKind::ALL.into_iter().filter(move |kind| kind.severity() == self)
    }
}

/// What health says about a problem. Each part becomes a sentence, and begins with a word or a `command`, not
/// with the name of a setting.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    /// What is wrong. It follows the broker's id, so it keeps its small first letter.
    pub fact: &'a str,
    /// What that means for clients or for their records.
    pub consequence: &'a str,
    /// What an operator does, with the command if there is one.
    pub repair: &'a str,
}

impl Message<'_> {
    pub fn of(self, kind: ProblemKind, count: usize) -> Problem {
        Problem { kind, count: count as u64, text: self.to_string() }
    }
}

impl fmt::Display for Message<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}. {}.", self.fact, capitalized(self.consequence), capitalized(self.repair))
    }
}

/// etcd's name is written with a small letter also at the beginning of a sentence.
fn capitalized(sentence: &str) -> String {
    let mut sentence = sentence.to_owned();
    if !sentence.starts_with("etcd")
        && let Some(first) = sentence.get_mut(..1)
    {
        first.make_ascii_uppercase();
    }
    sentence
}

enumeration! {
    /// A kind of problem. Its name is stable, because alerts use it. The comments of the variants are the
    /// tables in `docs/health.md`.
    pub enum ProblemKind {
        /// A log directory is offline, because it had an I/O error or could not be opened.
        LogDirectoryFailed => "log_directory_failed",
        /// A log directory takes no records, because its disk is full.
        LogDirectoryFull => "log_directory_full",
        /// The disk of a log directory does not respond, or has only just begun to respond again.
        LogDirectoryHangs => "log_directory_hangs",
        /// The broker cannot write files in a log directory although the disk works, usually because the
        /// files have another owner.
        LogDirectoryNotWritable => "log_directory_not_writable",
        /// Writes to the logs of some partitions keep failing, although their log directory works.
        LogsNotWritten => "logs_not_written",
        /// Replicas of this broker keep failing to fetch from their leaders.
        ReplicasNotFetched => "replicas_not_fetched",
        /// Writes with `acks=all` are stuck, because a follower that is still in the ISR does not fetch them.
        FollowersStalled => "followers_stalled",
        /// Writes with `acks=all` repeatedly wait more than a second for a follower.
        FollowersSlow => "followers_slow",
        /// This broker cannot reach another registered broker, or has only just reached it again.
        BrokersUnreachable => "brokers_unreachable",
        /// This broker leads partitions but reaches too few of their followers, and it cannot hand the
        /// leadership over by itself.
        LeaderCutOff => "leader_cut_off",
        /// A leader election must compare the logs of all replicas, and waits for replicas that are offline
        /// or have not answered yet.
        LogsNotCompared => "logs_not_compared",
        /// The logs of some partitions cannot be opened, although their log directory works.
        LogsNotOpened => "logs_not_opened",
        /// The broker was not stopped cleanly, and still has logs to recover before it can serve them.
        LogsRecovering => "logs_recovering",
        /// etcd does not respond, or has come back without the cluster's metadata.
        EtcdUnreachable => "etcd_unreachable",
        /// etcd's database has reached its quota, so etcd refuses every write.
        EtcdFull => "etcd_full",
        /// etcd's database is close to its quota.
        EtcdNearlyFull => "etcd_nearly_full",
        /// A member of etcd does not respond, is a learner that does not vote, or is behind the other
        /// members.
        EtcdMembers => "etcd_members",
        /// etcd has found that the data of a member is corrupt, and refuses every write.
        EtcdCorrupt => "etcd_corrupt",
        /// This broker's lease in etcd has ended, so other brokers may become the leaders of its partitions.
        Fenced => "fenced",
        /// etcd was restored from a backup: the logs of this broker have newer leader epochs than etcd knows.
        EtcdRolledBack => "etcd_rolled_back",
        /// This broker uses the metadata in etcd, but another broker refuses that metadata because it has
        /// seen later changes.
        EtcdRefusedByOther => "etcd_refused_by_other",
        /// A restore has brought back old settings or ACLs that would delete records or open access. They do
        /// not apply until you confirm them.
        RestoredValuesHeld => "restored_values_held",
        /// This broker runs with `etcd.accept.rollback=true`, so it would even accept an etcd that has lost
        /// all metadata.
        RollbackAccepted => "rollback_accepted",
        /// The broker cannot parse some of the cluster's values in etcd.
        EtcdUnreadable => "etcd_unreadable",
        /// This broker has strays: logs that it keeps but does not serve, usually because their topic is
        /// missing in etcd.
        StrayLogs => "stray_logs",
        /// Some records of a log are corrupt, and this broker does not serve them.
        DamagedRecords => "damaged_records",
        /// A log is so corrupt that the broker does not serve it at all, and no other replica has its
        /// records.
        DamagedLogs => "damaged_logs",
        /// The log cleaner does not compact some logs of compacted topics.
        NotCompacted => "not_compacted",
        /// A log has been due for compaction for as long as its `max.compaction.lag.ms`, or for an hour.
        CompactionBehind => "compaction_behind",
        /// The topics of a prefix have used 80 % of their limit of bytes on this broker.
        PrefixNearlyFull => "prefix_nearly_full",
        /// The topics of a prefix are over their limit of bytes on this broker, which refuses writes to them.
        PrefixFull => "prefix_full",
        /// Some committed records are lost: no replica has them any more.
        LostRecords => "lost_records",
        /// The whole log of a partition is missing on all of its replicas, so an unknown number of records is
        /// lost.
        LostLogs => "lost_logs",
        /// A broker with this id has run on other log directories, as the only in-sync replica of partitions.
        /// The records that it has accepted are missing.
        RecordsOnOtherDisks => "records_on_other_disks",
        /// This broker was asked to stop, but keeps running because some partitions would have too few
        /// in-sync replicas without it.
        Draining => "draining",
        /// All replicas of this broker have moved to other brokers so that it can be removed, but it still
        /// runs.
        Drained => "drained",
        /// The controller finds no place for the replicas of a broker that is gone or is being removed.
        ReplicasNotReplaced => "replicas_not_replaced",
        /// An address that this broker advertises to clients refuses connections.
        AddressRefused => "address_refused",
        /// A certificate of this broker or of etcd has expired, or is not valid yet.
        CertificateInvalid => "certificate_invalid",
        /// The broker's certificate or trust store does not work for the inter-broker listener, so brokers
        /// cannot replicate.
        InterBrokerTls => "inter_broker_tls",
        /// The controller cannot apply the files in `resources.path`.
        ResourcesNotApplied => "resources_not_applied",
        /// Topics of `create.topics` cannot be created.
        TopicsNotCreated => "topics_not_created",
        /// Partitions of a mirror are no longer copied, for example because their source was truncated. One
        /// broker reports this for the whole cluster.
        MirrorStopped => "mirror_stopped",
        /// This broker leads a partition that a share group reads, and cannot load or store the group's state
        /// for it.
        ShareStateUnavailable => "share_state_unavailable",
        /// A share group has lost its state for a partition, so it does not know which records are finished.
        ShareStateLost => "share_state_lost",
        /// Records of share groups wait for dead-letter topics that cannot be written.
        DeadLettersNotWritten => "dead_letters_not_written",
        /// The object store of tiered topics does not respond or refuses requests, or a manifest in the
        /// bucket cannot be used.
        RemoteStorageFailing => "remote_storage_failing",
        /// Records that have left the disks are missing or corrupt in the bucket.
        RemoteRecordsUnreadable => "remote_records_unreadable",
        /// The backup of the metadata or of committed offsets cannot be written to the bucket.
        RemoteBackupFailing => "remote_backup_failing",
        /// Two replicas of a partition are in one rack, although another rack has none. Only the controller
        /// reports this.
        ReplicasShareRack => "replicas_share_rack",
        /// Two replicas of a partition are on one machine (`broker.node`), although another machine has
        /// fewer. Only the controller reports this.
        ReplicasShareNode => "replicas_share_node",
        /// A new leader lacked records that this broker had. The broker has kept those records in a stray.
        RecordsSetAside => "records_set_aside",
        /// The settings of this container describe a cluster of several nodes, but the broker runs alone with
        /// an embedded etcd.
        SeparateCluster => "separate_cluster",
        /// This broker's clock differs from the clocks of the other brokers.
        ClockDiffers => "clock_differs",
        /// The clock has jumped, or this broker was stopped for a long time. For up to 10 minutes, nothing
        /// expires by the new time.
        ClockJumped => "clock_jumped",
        /// `etcd.endpoints` still has the old address of an etcd member that was replaced.
        EtcdEndpointsOutdated => "etcd_endpoints_outdated",
        /// `etcd.dedicated` is set, but the broker's etcd user may not compact etcd's history.
        EtcdCompactionRefused => "etcd_compaction_refused",
        /// The broker's etcd user may not read etcd's status, so the broker cannot check the health of etcd.
        EtcdStatusRefused => "etcd_status_refused",
        /// etcd serves clients that have neither a password nor a certificate. With logins or ACLs, a broker
        /// does not start again on it, unless `etcd.insecure` is set.
        EtcdAuthenticationOff => "etcd_authentication_off",
        /// This broker leads no partitions that another broker can lead, because you have drained it.
        LeadershipsDrained => "leaderships_drained",
        /// The state of idempotent producers takes more than an eighth of this broker's memory.
        ProducersMany => "producers_many",
        /// This broker uses more logs than it may keep open, so it closes and opens them in turn.
        OpenLogsLimited => "open_logs_limited",
        /// The broker cannot refresh the OAuth provider's public keys, and keeps using the old keys.
        TokenKeysNotRead => "token_keys_not_read",
        /// A certificate of this broker or of etcd expires in less than 14 days.
        CertificateExpires => "certificate_expires",
        /// The files of a certificate have changed, but the broker cannot use them, and keeps the old
        /// certificate.
        CertificateNotReloaded => "certificate_not_reloaded",
        /// The broker cannot update the users of `scram.initial.users`, so they keep their old passwords.
        PasswordsNotReloaded => "passwords_not_reloaded",
        /// The object store works, but a broker lacks `remote.storage.url`, or a setting for the object store
        /// has no effect.
        RemoteStorageSetup => "remote_storage_setup",
        /// A topic of `remote.storage.backup.topics` is too large for the backup in the bucket, or has lost
        /// records that its backup still has.
        RemoteBackupIncomplete => "remote_backup_incomplete",
        /// Records of tiered topics have waited too long to be uploaded to the bucket.
        RemoteCopyBehind => "remote_copy_behind",
        /// A tiered partition has 50,000 or more remote segments. Each new leader must load their list, which
        /// has 5 MB or more.
        RemoteSegmentsMany => "remote_pieces_many",
        /// This cluster was restored with `--rehearse`, so it reads the bucket but never changes it.
        RemoteStorageReadOnly => "remote_storage_read_only",
        /// The broker's certificate or trust store does not work for the inter-broker listener. No other
        /// broker is known to be affected yet.
        InterBrokerTlsRisk => "inter_broker_tls",
    }
}

impl ProblemKind {
    pub const fn severity(self) -> Severity {
        match self {
            Self::ReplicasShareRack
            | Self::ReplicasShareNode
            | Self::RecordsSetAside
            | Self::SeparateCluster
            | Self::ClockDiffers
            | Self::ClockJumped
            | Self::EtcdEndpointsOutdated
            | Self::EtcdCompactionRefused
            | Self::EtcdStatusRefused
            | Self::EtcdAuthenticationOff
            | Self::LeadershipsDrained
            | Self::ProducersMany
            | Self::OpenLogsLimited
            | Self::CompactionBehind
            | Self::PrefixNearlyFull
            | Self::PrefixFull
            | Self::TokenKeysNotRead
            | Self::CertificateExpires
            | Self::CertificateNotReloaded
            | Self::PasswordsNotReloaded
            | Self::RemoteStorageSetup
            | Self::RemoteBackupIncomplete
            | Self::RemoteCopyBehind
            | Self::RemoteSegmentsMany
            | Self::RemoteStorageReadOnly
            | Self::InterBrokerTlsRisk => Severity::Warning,
            _ => Severity::Failure,
        }
    }
}

impl Serialize for ProblemKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_is_serialized_as_kind_count_and_three_sentences() {
        let message = Message { fact: "/a is full", consequence: "etcd waits", repair: "free space" };
        let json = serde_json::to_string(&message.of(ProblemKind::LogDirectoryFull, 2)).unwrap();
        assert_eq!(
            json,
            r#"{"kind":"log_directory_full","count":2,"text":"/a is full. etcd waits. Free space."}"#
        );
    }
}
