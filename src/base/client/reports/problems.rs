//! The kinds of problems that a broker reports, and the form of their messages.

use std::fmt;

use serde::{Serialize, Serializer};

use crate::types::enumeration;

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

/// What health says about a problem. Each part becomes a sentence, and begins with a word or a `command`, not with the name of a setting.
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
    /// A kind of problem. Its name is stable, because alerts use it. The comments of the variants are the tables in `docs/health.md`.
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
        /// Elections wait for replicas that are offline, or that have not said yet how complete their logs are.
        ///
        /// Repair: Start or wait for the brokers that the message names, or [elect without them](failures.md#a-partition-has-no-leader).
        LogsNotCompared => "logs_not_compared",
        /// Logs cannot be opened although their directories work.
        ///
        /// Repair: [Remove the cause](failures.md#a-log-cannot-be-written) that the message names.
        LogsNotOpened => "logs_not_opened",
        /// Logs are not served until they are recovered, because the broker was not stopped cleanly.
        ///
        /// Repair: [Wait for the recovery](failures.md#a-broker-recovers-its-logs).
        LogsRecovering => "logs_recovering",
        /// etcd does not respond, or has come back without the cluster's metadata.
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
        /// Repair: The broker registers again, or says why not. If it refuses the metadata, [restore or accept it](disaster-recovery.md#etcd-was-restored-from-a-snapshot).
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
        /// Repair: Another replica repairs them. Without one, [give them up](failures.md#records-are-corrupt).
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
        /// Repair: Check `log.dirs`, and that [no other broker has this id](failures.md#two-brokers-have-one-id). Then produce the records again from their source, and run `ketcd cluster accept-loss`.
        LostRecords => "lost_records",
        /// Logs are missing, and the number of their records is unknown.
        ///
        /// Repair: Check `log.dirs`, and that [no other broker has this id](failures.md#two-brokers-have-one-id). Then produce the missing records again, and run `ketcd cluster accept-loss`.
        LostLogs => "lost_logs",
        /// This broker was asked to stop, and waits until its partitions can do without it.
        ///
        /// Repair: Start the broker that the message names, or send a second signal to stop at once.
        Draining => "draining",
        /// This broker has given all its replicas away, and still runs.
        ///
        /// Repair: Stop the broker, or use it again with `ketcd cluster drain ID --undo`.
        Drained => "drained",
        /// The controller cannot replace replicas of brokers that are gone, or that `ketcd cluster drain --replicas` is to empty.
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
        /// The time has jumped, or this broker was stopped for long, so expiry waits for up to 10 minutes.
        ///
        /// Repair: Wait, or correct the [clock](failures.md#clocks) before the jump counts.
        ClockJumped => "clock_jumped",
        /// `etcd.endpoints` has the address of a member that was replaced by one at another address.
        ///
        /// Repair: Correct `etcd.endpoints`, and restart the brokers one by one.
        EtcdEndpointsOutdated => "etcd_endpoints_outdated",
        /// `etcd.dedicated` is set, and etcd does not let this broker compact its history.
        ///
        /// Repair: Give the broker's etcd user the role `root`, or start etcd with `--auto-compaction-retention=1h`.
        EtcdCompactionRefused => "etcd_compaction_refused",
        /// etcd does not show this broker its status.
        ///
        /// Repair: Give the broker's etcd user the role `root`, or upgrade etcd to 3.7.
        EtcdStatusRefused => "etcd_status_refused",
        /// `etcd.user` is set, but etcd serves clients without a login. A broker with a client certificate for etcd does not check this.
        ///
        /// Repair: [Create the user, and enable authentication](security.md#tls-and-sasl-authentication-on-a-broker).
        EtcdAuthenticationOff => "etcd_authentication_off",
        /// This broker takes no leaderships, because an operator has drained it.
        ///
        /// Repair: After the [maintenance](operations.md#take-a-broker-out-of-service), run `ketcd cluster drain ID --undo`.
        LeadershipsDrained => "leaderships_drained",
        /// The state of idempotent producers takes more than an eighth of this broker's memory.
        ///
        /// Repair: Make applications reuse their producers, or lower `producer.id.expiration.ms`.
        ProducersMany => "producers_many",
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
        RemoteSegmentsMany => "remote_pieces_many",
        /// The cluster is the rehearsal of a restore, and does not change the bucket.
        ///
        /// Repair: Nothing is wrong. Remove the cluster when the [rehearsal](disaster-recovery.md#restore-from-the-bucket) is over.
        RemoteStorageReadOnly => "remote_storage_read_only",
        /// A TLS handshake of this broker with itself fails on the listener between brokers, but no other broker is known to suffer.
        ///
        /// Repair: [Correct the certificate or the trust store](security.md#renewal-and-expiry) before another broker joins.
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
