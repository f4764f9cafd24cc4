//! Metrics that are computed from the broker's state at each scrape. Events are counted in
//! [`ketcd_base::telemetry`].

mod groups;
mod replication;
mod tiers;
mod topics;
mod users;

use std::collections::BTreeMap;

use ketcd_base::telemetry::metrics::{Scrape, report};
use ketcd_broker::Broker;
use ketcd_client::reports::{Problem, ProblemKind, Severity};
use ketcd_log::{DirectoryInfo, ProducerUsage};

pub fn write(scrape: &mut Scrape<'_>, broker: &Broker) {
    let topics = broker.cx.partitions.topics();
    let partitions = topics.iter().flat_map(|topic| topic.partitions());
    let (count, bytes) = partitions
        .fold((0u64, 0u64), |(count, bytes), partition| (count + 1, bytes + partition.log().size_bytes()));
    let producers = ProducerUsage::of_process();
    let reopenings = broker.cx.log_dirs.reopenings();
    let reopenings = [("open_files", reopenings.for_open_files), ("memory_maps", reopenings.for_memory_maps)];
    report! { scrape =>
        /// Partitions with a replica on this broker (kafka.server:type=ReplicaManager,name=PartitionCount)
        gauge ketcd_broker_partitions = count;
        /// Topics with a replica on this broker
        gauge ketcd_broker_topics = topics.len();
        /// Bytes of all logs
        gauge ketcd_log_size_bytes = bytes;
        /// Idempotent producers, counted in each open log that they wrote to
        /// (kafka.server:type=ReplicaManager,name=ProducerIdCount)
        gauge ketcd_log_producer_states = producers.states;
        /// Memory that the states of producers hold
        gauge ketcd_log_producer_state_bytes = producers.bytes;
        /// Times that a log in use had to close and open again, by the limit to raise: open_files or
        /// memory_maps
        counter ketcd_log_reopenings each reopenings.map(|(limit, count)| ([("limit", limit)], count as f64));
        /// Fetch sessions (kafka.server:type=FetchSessionCache,name=NumIncrementalFetchSessions)
        gauge ketcd_broker_fetch_sessions = broker.fetches.sessions.count();
        /// Memory that fetch sessions hold
        gauge ketcd_broker_fetch_session_bytes = broker.fetches.sessions.size_bytes();
        /// Memory that large requests have reserved for their handlers and responses
        gauge ketcd_broker_request_memory_bytes = broker.request_memory.used_bytes();
        /// Large requests that wait for memory for their handlers
        gauge ketcd_broker_request_memory_waiting = broker.request_memory.waiting();
    }
    report_problems(scrape, broker);
    report_directories(scrape, broker);
    report_metadata(scrape, broker);
    groups::write(scrape, broker);
    replication::write(scrape, broker);
    tiers::write(scrape, broker);
    topics::write(scrape, broker);
    users::write(scrape, broker);
    report! { scrape =>
        /// System calls that could have made a data thread wait for a disk; any value but 0 is a bug in ketcd
        counter ketcd_sys_blocked_calls = ketcd_base::sys::blocked_calls();
    }
}

fn report_problems(scrape: &mut Scrape<'_>, broker: &Broker) {
    let problems = counts_by_kind(&broker.reports.problems(), Severity::Failure);
    let warnings = counts_by_kind(&broker.reports.warnings(), Severity::Warning);
    report! { scrape =>
        /// Problems that need an operator, by kind; /readyz?verbose has the details
        gauge ketcd_problems each problems;
        /// Risks that are not yet failures, by kind; /readyz?verbose has the details
        gauge ketcd_warnings each warnings;
    }
}

/// Every kind has a sample, so that an alert can distinguish "none" from "not scraped".
fn counts_by_kind(problems: &[Problem], severity: Severity) -> Vec<([(&'static str, &'static str); 1], f64)> {
    let sample = |kind: ProblemKind| {
        let count: u64 = problems.iter().filter(|one| one.kind == kind).map(|one| one.count).sum();
        ([("kind", kind.name())], count as f64)
    };
    severity.kinds().map(sample).collect()
}

fn report_directories(scrape: &mut Scrape<'_>, broker: &Broker) {
    let directories = broker.cx.log_dirs.directories();
    let strays = broker.strays.strays();
    let paths: Vec<_> = directories.iter().map(|one| one.path.to_string_lossy()).collect();
    let mut log_bytes: BTreeMap<_, u64> = BTreeMap::new();
    for partition in broker.cx.partitions.all() {
        *log_bytes.entry(Some(partition.log().directory_id())).or_default() += partition.log().size_bytes();
    }
    let each = |bytes: &dyn Fn(&DirectoryInfo) -> u64| {
        let labelled = paths.iter().zip(&directories);
        labelled.map(|(path, one)| ([("directory", path.as_ref())], bytes(one) as f64)).collect::<Vec<_>>()
    };
    report! { scrape =>
        /// Log directories that failed (kafka.log:type=LogManager,name=OfflineLogDirectoryCount)
        gauge ketcd_log_offline_directories = directories.iter().filter(|one| one.failed.is_some()).count();
        /// Strays: logs that this broker keeps but does not serve
        gauge ketcd_log_strays = strays.len();
        /// Bytes of this broker's strays
        gauge ketcd_log_strays_bytes = strays.iter().map(|stray| stray.size_bytes).sum::<u64>();
        /// Partitions in which this broker has corrupt records, which it does not serve
        gauge ketcd_log_damaged_partitions = broker.cx.log_dirs.damaged().len();
        /// Logs that are left to recover after an unclean stop
        /// (kafka.log:type=LogManager,name=remainingLogsToRecover)
        gauge ketcd_log_remaining_logs_to_recover = broker.cx.recovering_logs.remaining().len();
        /// Free bytes on the disk of a log directory
        gauge ketcd_log_directory_free_bytes each each(&|one| one.usable_bytes);
        /// Size of the disk of a log directory
        gauge ketcd_log_directory_capacity_bytes each each(&|one| one.total_bytes);
        /// Bytes of the logs in a log directory
        gauge ketcd_log_directory_size_bytes each each(&|one| log_bytes.get(&one.id).copied().unwrap_or(0));
    }
}

fn report_metadata(scrape: &mut Scrape<'_>, broker: &Broker) {
    let session = broker.cx.metadata.session();
    let counters = broker.cx.metadata.counters();
    report! { scrape =>
        /// 1 while etcd responds
        gauge ketcd_metadata_reachable = u8::from(session.reachable);
        /// Duration of the current etcd outage; 0 while etcd responds
        gauge ketcd_metadata_outage_current_seconds = session.outage.unwrap_or_default().as_secs_f64();
        /// Replicas whose log has a newer leader epoch than a restored etcd
        gauge ketcd_metadata_rolled_back_replicas = broker.reports.rolled_back_replicas();
        /// 1 while this broker is fenced: its lease has ended, so other brokers may lead its partitions
        gauge ketcd_metadata_fenced = u8::from(session.fenced);
        /// Total time for which this broker could not reach etcd since it started
        counter ketcd_metadata_outage_seconds = counters.outage_ms as f64 / 1000.0;
        /// The etcd revision of the metadata that this broker uses
        gauge ketcd_metadata_image_revision = broker.image().revision;
        /// 1 if this broker is the controller
        /// (kafka.controller:type=KafkaController,name=ActiveControllerCount)
        gauge ketcd_controller_active = u8::from(session.is_controller());
        /// Times that this broker had to read all metadata from etcd again after its start
        counter ketcd_metadata_resyncs = counters.resyncs;
        /// Keys whose value in etcd differed from what the broker had learned from its watch; always 0 with a
        /// healthy etcd
        counter ketcd_metadata_divergences = counters.divergences;
    }
}
