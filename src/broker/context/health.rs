//! The problems and warnings of a broker, and those of them that its tasks have found. [`crate::broker::reports`] collects all.

use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;

use crate::types::enumeration;

/// A failure of replication is a problem when it has lasted this long. A change of leaders takes less.
pub(in crate::broker) const LASTING: Duration = Duration::from_secs(10);

enumeration! {
    /// A kind of problem. Its name is stable, because alerts use it.
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ProblemKind {
        /// Log directories are offline after an I/O error, or could not be opened.
        LogDirectoryFailed => "log_directory_failed",
        /// Log directories take no records because their disk is full.
        LogDirectoryFull => "log_directory_full",
        /// The disks of log directories do not respond, or did not a short time ago.
        LogDirectoryHangs => "log_directory_hangs",
        /// No files can be written in log directories, although their disks work.
        LogDirectoryNotWritable => "log_directory_not_writable",
        /// Writes to logs keep failing although their directories work.
        LogsNotWritten => "logs_not_written",
        /// Replicas of this broker keep failing to fetch from their leaders.
        ReplicasNotFetched => "replicas_not_fetched",
        /// Writes with acks=all wait for followers that are still in the ISR.
        FollowersStalled => "followers_stalled",
        /// Logs cannot be opened although their directories work.
        LogsNotOpened => "logs_not_opened",
        /// etcd does not respond.
        EtcdUnreachable => "etcd_unreachable",
        /// etcd's database has reached its limit: etcd refuses every write.
        EtcdFull => "etcd_full",
        /// etcd's database is near its limit.
        EtcdNearlyFull => "etcd_nearly_full",
        /// Members of etcd do not respond, do not vote or are behind.
        EtcdMembers => "etcd_members",
        /// etcd has found that the data of a member is damaged.
        EtcdCorrupt => "etcd_corrupt",
        /// This broker's session in etcd has ended: other brokers may take over its partitions.
        Fenced => "fenced",
        /// Replicas have newer leader epochs than etcd, which was restored from a backup.
        EtcdRolledBack => "etcd_rolled_back",
        /// Restored values that would delete records or open access wait for an operator.
        RestoredValuesHeld => "restored_values_held",
        /// This broker runs with `etcd.accept.rollback`: it would also accept an etcd that lost everything.
        RollbackAccepted => "rollback_accepted",
        /// Values in etcd cannot be read.
        EtcdUnreadable => "etcd_unreadable",
        /// Logs of topics that etcd does not contain are kept and not served.
        StrayLogs => "stray_logs",
        /// Records are damaged and not served.
        DamagedRecords => "damaged_records",
        /// Logs are damaged, no other replica has their records, and they are not served.
        DamagedLogs => "damaged_logs",
        /// Logs of compacted topics are not compacted.
        NotCompacted => "not_compacted",
        /// No replica has some committed records any more.
        LostRecords => "lost_records",
        /// Logs are missing, and the number of their records is unknown.
        LostLogs => "lost_logs",
        /// This broker was asked to stop, and waits until its partitions can do without it.
        Draining => "draining",
        /// This broker has given all its replicas away, and still runs.
        Drained => "drained",
        /// The controller cannot replace replicas of brokers that are gone.
        ReplicasNotReplaced => "replicas_not_replaced",
        /// An advertised address refuses connections.
        AddressRefused => "address_refused",
        /// A certificate of this broker has expired, or is not valid yet.
        CertificateInvalid => "certificate_invalid",
        /// There are other brokers, and a TLS handshake of this broker with itself fails on the listener between them.
        InterBrokerTls => "inter_broker_tls",
        /// The controller cannot apply the files in `resources.path`.
        ResourcesNotApplied => "resources_not_applied",
        /// Topics of `create.topics` cannot be created.
        TopicsNotCreated => "topics_not_created",
        /// The state of share partitions that this broker leads cannot be loaded or stored.
        ShareStateUnavailable => "share_state_unavailable",
        /// Share groups that this broker coordinates have lost the state of partitions.
        ShareStateLost => "share_state_lost",
        /// Records of share groups wait for dead-letter topics that cannot be written.
        DeadLettersNotWritten => "dead_letters_not_written",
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
    pub(in crate::broker) fn new(kind: ProblemKind, count: usize, text: String) -> Self {
        Self { kind, count: count as u64, text }
    }
}

enumeration! {
    /// A kind of warning. Its name is stable, because alerts use it.
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum WarningKind {
        /// Replicas of a partition share a rack although another rack has none. Only the controller reports it.
        ReplicasShareRack => "replicas_share_rack",
        /// `etcd.dedicated` is set, and etcd does not let this broker compact its history.
        EtcdCompactionRefused => "etcd_compaction_refused",
        /// etcd does not show this broker its status.
        EtcdStatusRefused => "etcd_status_refused",
        /// The keys that check the tokens of OAUTHBEARER cannot be read again.
        TokenKeysNotRead => "token_keys_not_read",
        /// A certificate of this broker expires soon.
        CertificateExpires => "certificate_expires",
        /// Certificate files have changed and cannot be used, so the old certificates stay.
        CertificateNotReloaded => "certificate_not_reloaded",
        /// A TLS handshake of this broker with itself fails on the listener between brokers, but no other broker is known to suffer.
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

/// What tasks have found. It stays until they report its end.
#[derive(Default)]
pub struct Health {
    pub(in crate::broker) problems: Mutex<Vec<Problem>>,
    pub(in crate::broker) warnings: Mutex<Vec<Warning>>,
}

impl Health {
    /// Keeps a problem that a task has found, with its count and text, and logs it when it begins. `None`: it has ended.
    pub fn set_problem(&self, kind: ProblemKind, found: Option<(usize, String)>) {
        let mut problems = self.problems.lock();
        let is_new = problems.iter().all(|problem| problem.kind != kind);
        problems.retain(|problem| problem.kind != kind);
        if let Some((count, text)) = found {
            if is_new {
                tracing::warn!(problem = kind.name(), "{text}");
            }
            problems.push(Problem::new(kind, count, text));
        }
    }

    /// Keeps a warning that a task has found, with its count and text, and logs it when it begins or changes. `None`: it has ended.
    pub fn set_warning(&self, kind: WarningKind, found: Option<(usize, String)>) {
        let found = found.map(|(count, text)| Warning { kind, count, text });
        let mut warnings = self.warnings.lock();
        if let Some(new) = found.as_ref().filter(|found| !warnings.contains(found)) {
            tracing::warn!(warning = kind.name(), "{}", new.text);
        }
        warnings.retain(|warning| warning.kind != kind);
        warnings.extend(found);
    }
}
