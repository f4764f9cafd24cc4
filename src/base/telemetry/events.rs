//! Metrics of rare events, each declared once. All threads share them. The metrics that every request updates
//! are in `counters`.

use std::sync::atomic::{AtomicU64, Ordering};

use super::exposition::{Scrape, report};
use super::labels::{CloseLabel, ElectionLabel, RemovalLabel};

/// The value of a counter or a gauge: the bits of an `f64`.
#[derive(Debug)]
pub struct Metric(AtomicU64);

impl Metric {
    pub(super) const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Counts one event.
    pub fn count(&self) {
        self.add(1.0);
    }

    pub fn add(&self, amount: f64) {
        self.0.update(Ordering::Relaxed, Ordering::Relaxed, |bits| (f64::from_bits(bits) + amount).to_bits());
    }

    pub fn set(&self, value: f64) {
        self.0.store(value.to_bits(), Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> f64 {
        f64::from_bits(self.0.load(Ordering::Relaxed))
    }
}

/// Declares metrics without labels. The comment above each is its help text.
macro_rules! metrics {
    ($($(#[doc = $help:tt])+ $metric:ident = $kind:ident $name:ident;)+) => {
        $($(#[doc = $help])+ pub static $metric: Metric = Metric::new();)+

        fn write_without_labels(scrape: &mut Scrape<'_>) {
            report! { scrape => $($(#[doc = $help])+ $kind $name = $metric.get();)+ }
        }
    };
}

metrics! {
    /// Client connections that are open now (kafka.server:type=socket-server-metrics,name=connection-count)
    CONNECTIONS_OPEN = gauge ketcd_server_connections_open;
    /// Client connections accepted (kafka.server:type=socket-server-metrics,name=connection-creation-total)
    CONNECTIONS_ACCEPTED = counter ketcd_server_connections_accepted;
    /// Connections that could not be accepted, mostly because no file descriptor was free
    ACCEPT_ERRORS = counter ketcd_server_accept_errors;
    /// Lines of the broker's log that were dropped, because its stderr was not read in time
    LOG_LINES_DROPPED = counter ketcd_stderr_dropped_lines;
    /// Handlers that panicked; each closed its connection
    HANDLER_PANICS = counter ketcd_server_handler_panics;
    /// Requests with bytes after their last field, which were ignored
    TRAILING_BYTES_REQUESTS = counter ketcd_server_trailing_bytes_requests;
    /// Requests to the object store of tiered storage
    REMOTE_REQUESTS = counter ketcd_remote_requests;
    /// Requests to the object store of tiered storage that failed or took too long
    REMOTE_ERRORS = counter ketcd_remote_errors;
    /// Bytes of record batches that were copied to the bucket
    /// (kafka.server:type=BrokerTopicMetrics,name=RemoteCopyBytesPerSec)
    REMOTE_COPIED_BYTES = counter ketcd_remote_copied_bytes;
    /// Bytes of record batches that were read from the bucket
    /// (kafka.server:type=BrokerTopicMetrics,name=RemoteFetchBytesPerSec)
    REMOTE_FETCHED_BYTES = counter ketcd_remote_fetched_bytes;
    /// Cleanings of compacted logs that completed
    CLEANER_RUNS = counter ketcd_log_cleaner_runs;
    /// Cleanings that were aborted because the log changed or the broker is stopping
    CLEANER_ABORTED_RUNS = counter ketcd_log_cleaner_aborted_runs;
    /// Cleanings that failed; the log says why
    CLEANER_FAILED_RUNS = counter ketcd_log_cleaner_failed_runs;
    /// Bytes that the log cleaner read
    CLEANER_READ_BYTES = counter ketcd_log_cleaner_read_bytes;
    /// Bytes that the log cleaner wrote
    CLEANER_WRITTEN_BYTES = counter ketcd_log_cleaner_written_bytes;
    /// How long the last cleaning took (kafka.log:type=LogCleaner,name=max-clean-time-secs)
    CLEANER_LAST_RUN_SECONDS = gauge ketcd_log_cleaner_last_run_seconds;
    /// Longest time for which a compacted log has been due for cleaning
    /// (kafka.log:type=LogCleaner,name=max-compaction-delay-secs)
    CLEANER_DELAY_MAX_SECONDS = gauge ketcd_log_cleaner_delay_max_seconds;
    /// Largest dirty ratio of a compacted log (kafka.log:type=LogCleanerManager,name=max-dirty-percent)
    CLEANER_DIRTY_RATIO_MAX = gauge ketcd_log_cleaner_dirty_ratio_max;
    /// Logs that cannot be cleaned until a restart
    /// (kafka.log:type=LogCleanerManager,name=uncleanable-partitions-count)
    CLEANER_UNCLEANABLE_LOGS = gauge ketcd_log_cleaner_uncleanable_logs;
    /// ISR shrinks of partitions that this broker leads
    /// (kafka.server:type=ReplicaManager,name=IsrShrinksPerSec)
    ISR_SHRINKS = counter ketcd_replication_isr_shrinks;
    /// ISR expansions of partitions that this broker leads
    /// (kafka.server:type=ReplicaManager,name=IsrExpandsPerSec)
    ISR_EXPANDS = counter ketcd_replication_isr_expands;
    /// ISR updates that were refused or whose response was lost
    /// (kafka.server:type=ReplicaManager,name=FailedIsrUpdatesPerSec)
    ISR_FAILED_CHANGES = counter ketcd_replication_isr_failed_changes;
    /// Leader elections that this broker lost because another one was faster
    BALLOTS_LOST = counter ketcd_replication_ballots_lost;
    /// Leases of crashed brokers that this broker has ended early, to speed up the failover
    SESSIONS_ENDED = counter ketcd_replication_sessions_ended;
    /// Times that a replica on this broker had to remove committed records because its leader lacked them, as
    /// after an unclean election
    CUTS_BELOW_HIGH_WATERMARK = counter ketcd_replication_cuts_below_high_watermark;
    /// Committed records that are missing at the end of this broker's logs, and that no other replica has
    LOST_RECORDS = counter ketcd_replication_lost_records;
    /// Reassignments that this broker completed as controller
    COMPLETED_REASSIGNMENTS = counter ketcd_controller_completed_reassignments;
    /// Records that members of share groups have accepted
    SHARE_RECORDS_ACCEPTED = counter ketcd_share_records_accepted;
    /// Records that members of share groups have released for another delivery
    SHARE_RECORDS_RELEASED = counter ketcd_share_records_released;
    /// Records that members of share groups have rejected, or found missing in a compacted batch
    SHARE_RECORDS_REJECTED = counter ketcd_share_records_rejected;
    /// Records that were rejected or reached the limit of deliveries, in share groups without a dead-letter
    /// topic
    SHARE_RECORDS_GIVEN_UP = counter ketcd_share_records_given_up;
    /// Records that share groups have written to their dead-letter topics
    SHARE_RECORDS_DEAD_LETTERED = counter ketcd_share_records_dead_lettered;
    /// Records whose lock has expired
    /// (kafka.server:type=SharePartitionMetrics,name=AcquisitionLockTimeoutPerSec)
    SHARE_RECORDS_EXPIRED = counter ketcd_share_records_expired;
    /// Times that a waiting ShareFetch request was woken to look for records
    SHARE_FETCH_WAKEUPS = counter ketcd_share_fetch_wakeups;
    /// Share partitions that lost their locks because the share coordinator did not store their state
    SHARE_PARTITIONS_DROPPED = counter ketcd_share_partitions_dropped;
}

static CLOSED: [Metric; CloseLabel::ALL.len()] = [const { Metric::new() }; _];
static ELECTIONS: [Metric; ElectionLabel::ALL.len()] = [const { Metric::new() }; _];
static REMOVALS: [Metric; RemovalLabel::ALL.len()] = [const { Metric::new() }; _];

/// Counts a connection that was closed or refused.
pub fn closed(because: CloseLabel) {
    CLOSED.get(because as usize).inspect(|metric| metric.count());
}

/// Counts a record with a new leader that this broker wrote.
pub fn elected(won: ElectionLabel) {
    ELECTIONS.get(won as usize).inspect(|metric| metric.count());
}

/// Counts one removal of records.
pub fn removed(reason: RemovalLabel) {
    REMOVALS.get(reason as usize).inspect(|metric| metric.count());
}

pub(super) fn write(scrape: &mut Scrape<'_>) {
    write_without_labels(scrape);
    let acknowledged = [
        ("Accept", &SHARE_RECORDS_ACCEPTED),
        ("Release", &SHARE_RECORDS_RELEASED),
        ("Reject", &SHARE_RECORDS_REJECTED),
    ];
    let acknowledged = acknowledged.map(|(kind, metric)| ([("ackType", kind)], metric.get()));
    report! { scrape =>
        /// Records that members of share groups have acknowledged, by the type of the acknowledgement
        counter kafka_server_sharegroupmetrics_recordacknowledgements each acknowledged;
    }
    let closed =
        CloseLabel::ALL.iter().zip(&CLOSED).map(|(why, count)| ([("reason", why.name())], count.get()));
    let elections =
        ElectionLabel::ALL.iter().zip(&ELECTIONS).map(|(won, count)| ([("won", won.name())], count.get()));
    let removals =
        RemovalLabel::ALL.iter().zip(&REMOVALS).map(|(why, count)| ([("reason", why.name())], count.get()));
    report! { scrape =>
        /// Times that this broker removed records from its disks or from the bucket, by reason
        counter ketcd_log_removals each removals;
        /// Client connections closed or refused, by reason (connection-close-total)
        counter ketcd_server_connections_closed each closed;
        /// Leader elections that this broker has carried out, by kind
        /// (kafka.controller:type=ControllerStats,name=ElectionRateAndTimeMs and
        /// UncleanLeaderElectionsPerSec)
        counter ketcd_replication_elections each elections;
    }
}
