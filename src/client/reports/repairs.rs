//! Where the manual says how to repair each kind of problem.

use super::ProblemKind;

impl ProblemKind {
    /// The section of the manual with the repair. A test checks that it exists.
    pub const fn repair(self) -> &'static str {
        match self {
            Self::LogDirectoryFailed => "docs/failures.md#replace-a-disk",
            Self::LogDirectoryFull => "docs/failures.md#a-disk-is-full",
            Self::LogDirectoryHangs => "docs/failures.md#a-disk-hangs",
            Self::LogDirectoryNotWritable | Self::LogsNotWritten | Self::LogsNotOpened => {
                "docs/failures.md#a-log-cannot-be-written"
            }
            Self::DamagedRecords | Self::DamagedLogs => "docs/failures.md#records-are-corrupt",
            Self::LostRecords | Self::LostLogs => "docs/failures.md#records-are-lost",
            Self::RecordsOnOtherDisks => "docs/failures.md#two-brokers-have-one-id",
            Self::RecordsSetAside => "docs/failures.md#records-that-the-new-leader-lacks",
            Self::NotCompacted => "docs/failures.md#a-topic-is-not-compacted",
            Self::MirrorStopped => "docs/failures.md#a-mirror-has-stopped",
            Self::PrefixNearlyFull | Self::PrefixFull => "docs/sharing.md#limit-the-bytes",
            Self::CompactionBehind => "docs/failures.md#compaction-falls-behind",
            Self::ReplicasNotFetched | Self::FollowersStalled | Self::FollowersSlow => {
                "docs/failures.md#partitions-are-under-replicated"
            }
            Self::LogsNotCompared => "docs/failures.md#a-partition-has-no-leader",
            Self::BrokersUnreachable | Self::LeaderCutOff => "docs/failures.md#broken-links",
            Self::AddressRefused => "docs/failures.md#a-client-cannot-connect",
            Self::LogsRecovering => "docs/failures.md#a-broker-recovers-its-logs",
            Self::Fenced => "docs/failures.md#a-broker-is-fenced",
            Self::Draining => "docs/failures.md#a-broker-does-not-stop",
            Self::ReplicasNotReplaced => "docs/failures.md#a-broker-is-permanently-gone",
            Self::ProducersMany => "docs/failures.md#a-broker-runs-short-of-memory",
            Self::OpenLogsLimited => "docs/failures.md#a-broker-cannot-keep-its-logs-open",
            Self::ClockDiffers | Self::ClockJumped => "docs/failures.md#clocks-are-wrong",
            Self::EtcdUnreachable => "docs/failures.md#etcd-is-unreachable",
            Self::EtcdFull | Self::EtcdNearlyFull => "docs/failures.md#etcd-is-full",
            Self::EtcdMembers | Self::EtcdCorrupt | Self::EtcdEndpointsOutdated => {
                "docs/failures.md#a-member-of-etcd-is-lost"
            }
            Self::RemoteStorageFailing | Self::RemoteBackupFailing => {
                "docs/failures.md#the-object-store-fails"
            }
            Self::RemoteRecordsUnreadable => "docs/failures.md#records-in-the-bucket-are-unreadable",
            Self::RemoteCopyBehind => "docs/failures.md#uploads-are-behind",
            Self::RemoteBackupIncomplete => "docs/failures.md#the-backup-of-a-topic-is-incomplete",
            Self::EtcdRolledBack | Self::EtcdRefusedByOther | Self::RollbackAccepted => {
                "docs/disaster-recovery.md#etcd-was-restored-from-a-snapshot"
            }
            Self::EtcdUnreadable => "docs/disaster-recovery.md#keys-were-changed-in-etcd",
            Self::RestoredValuesHeld => "docs/disaster-recovery.md#values-that-are-held-back",
            Self::StrayLogs => "docs/disaster-recovery.md#strays",
            Self::RemoteStorageReadOnly => "docs/disaster-recovery.md#rehearse-the-restore",
            Self::EtcdCompactionRefused | Self::EtcdStatusRefused => "docs/etcd.md#permissions",
            Self::EtcdAuthenticationOff => "docs/etcd.md#tls-and-authentication",
            Self::Drained => "docs/operations.md#remove-a-broker",
            Self::LeadershipsDrained => "docs/operations.md#take-a-broker-out-of-service",
            Self::ReplicasShareRack | Self::ReplicasShareNode => "docs/operations.md#zones-and-nodes",
            Self::CertificateInvalid | Self::CertificateExpires | Self::CertificateNotReloaded => {
                "docs/security.md#renew-a-certificate"
            }
            Self::InterBrokerTls | Self::InterBrokerTlsRisk => "docs/security.md#tls-between-brokers-fails",
            Self::PasswordsNotReloaded => "docs/security.md#change-passwords",
            Self::TokenKeysNotRead => "docs/security.md#oauth",
            Self::ResourcesNotApplied => "docs/resources.md#let-the-brokers-apply-a-folder",
            Self::TopicsNotCreated => "docs/resources.md#create-topics-when-a-broker-starts",
            Self::ShareStateUnavailable | Self::ShareStateLost => {
                "docs/share-groups.md#a-partition-delivers-nothing"
            }
            Self::DeadLettersNotWritten => "docs/share-groups.md#dead-letters-cannot-be-written",
            Self::RemoteStorageSetup => "docs/tiered-storage.md#enable-tiered-storage-in-a-cluster",
            Self::RemoteSegmentsMany => "docs/tiered-storage.md#limits",
            Self::SeparateCluster => "docs/compose.md#several-brokers",
        }
    }
}
