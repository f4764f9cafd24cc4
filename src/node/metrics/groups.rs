//! Metrics of the groups and transactions that a broker coordinates.

use ketcd_base::telemetry::metrics::{Scrape, report};
use ketcd_base::types::Millis;
use ketcd_broker::Broker;
use ketcd_broker::coordinators::group_lag::{Committed, GroupMetrics};
use ketcd_coordinator::runtime::AnyCoordinator;

/// Reports all metrics of the coordinators.
pub fn write(scrape: &mut Scrape<'_>, broker: &Broker) {
    report_coordinator(scrape, "ketcd_coordinator", broker.coordinators.group.as_ref());
    report_coordinator(scrape, "ketcd_transaction_coordinator", broker.coordinators.transaction.as_ref());
    report_coordinator(scrape, "ketcd_share_coordinator", broker.coordinators.share.as_ref());
    let numbers = broker.coordinators.group_metrics();
    let states = numbers.states.iter();
    let states = states
        .map(|((kind, state), count)| ([("protocol", kind.name()), ("state", state.name())], *count as f64));
    let oldest_open_ms = oldest_open_transaction_ms(broker);
    report! { scrape =>
        /// Groups by protocol and state (group-coordinator-metrics,name=group-count)
        gauge ketcd_group_count each states;
        /// Age of the oldest open transaction that this broker coordinates; 0 if there is none
        gauge ketcd_transaction_oldest_open_seconds = oldest_open_ms as f64 / 1000.0;
        /// Open share sessions (kafka.server:type=ShareSessionCache,name=ShareSessionsCount)
        gauge ketcd_share_sessions = broker.share_groups.share_session_count() as f64;
    }
    report_offsets(scrape, &numbers);
}

fn oldest_open_transaction_ms(broker: &Broker) -> Millis {
    let now_ms = broker.cx.clock.now_ms();
    let mut begun_ms = now_ms;
    broker
        .coordinators
        .transaction
        .inspect(|shard| begun_ms = shard.open_since().fold(begun_ms, Millis::min));
    now_ms - begun_ms
}

/// Reports the runtime of a coordinator. The names of its metrics begin with `prefix`.
fn report_coordinator(scrape: &mut Scrape<'_>, prefix: &str, coordinator: &dyn AnyCoordinator) {
    let (shards, loaded) = coordinator.shard_counts();
    let totals = coordinator.totals();
    let name = coordinator.options().name;
    let topic = coordinator.options().topic.name;
    let by_state =
        [([("state", "active")], loaded as f64), ([("state", "loading")], (shards - loaded) as f64)];
    let help = format!(
        "Partitions of {topic} that this broker leads ({name}-coordinator-metrics,name=num-partitions)"
    );
    scrape.gauge(&format!("{prefix}_partitions"), &help, by_state);
    let mut count = |what: &str, help: String, value: f64| {
        scrape.counter(&format!("{prefix}_{what}"), &help, [([], value)]);
    };
    count("loads", format!("Partitions of {topic} that were loaded"), totals.loads as f64);
    let help = format!(
        "Time spent loading partitions of {topic} ({name}-coordinator-metrics,name=partition-load-time-avg)"
    );
    count("load_seconds", help, totals.load_ms as f64 / 1000.0);
    count("loaded_records", format!("Records of {topic} that were loaded"), totals.records as f64);
    count("unknown_records", format!("Records of an unknown kind in {topic}"), totals.unknown as f64);
    count(
        "broken_records",
        format!("Records and batches of {topic} that could not be read"),
        totals.broken as f64,
    );
    let help = format!(
        "Times that the {name} coordinator had to load a partition again because an append failed; always 0 \
         on a healthy disk"
    );
    count("drops", help, totals.dropped as f64);
    let help = format!(
        "The longest load of a partition of {topic} ({name}-coordinator-metrics,name=partition-load-time-max)"
    );
    let longest = totals.load_ms_max as f64 / 1000.0;
    scrape.gauge(&format!("{prefix}_load_max_seconds"), &help, [([], longest)]);
}

fn report_offsets(scrape: &mut Scrape<'_>, numbers: &GroupMetrics) {
    let partitions: Vec<String> = numbers.committed.iter().map(|one| one.partition.to_string()).collect();
    let each = |value: fn(&Committed) -> Option<i64>| {
        numbers.committed.iter().zip(&partitions).filter_map(move |(one, partition)| {
            let labels = [("group", &*one.group), ("topic", &*one.topic), ("partition", partition.as_str())];
            Some((labels, value(one)? as f64))
        })
    };
    report! { scrape =>
        /// The next offset that a group consumes (kafka_consumergroup_current_offset)
        gauge ketcd_group_committed_offset each each(|one| Some(one.offset));
        /// Records that a group has not consumed yet (kafka_consumergroup_lag)
        gauge ketcd_group_lag each each(Committed::lag);
        /// The lag of a group in all its partitions, also those that are not reported one by one
        gauge ketcd_group_total_lag each
            numbers.lags.iter().map(|(group, lag)| ([("group", &**group)], *lag as f64));
        /// How long the oldest record that a group has not consumed has waited at least. The time counts from
        /// the first scrape that saw the record
        gauge ketcd_group_lag_seconds each
            numbers.waited.iter().map(|(group, time)| ([("group", &**group)], time.as_secs_f64()));
        /// Rebalances of a group since this broker became its coordinator
        counter ketcd_group_rebalances each
            numbers.rebalances.iter().map(|(group, count)| ([("group", &**group)], *count as f64));
        /// Log end offset of the partitions that a group reads
        gauge ketcd_group_end_offset each each(|one| Some(one.range?.end));
        /// Log start offset of the partitions that a group reads
        gauge ketcd_group_start_offset each each(|one| Some(one.range?.start));
        /// 1 if the groups have so many committed offsets that some have no series of their own
        gauge ketcd_group_offsets_cut = u8::from(numbers.cut);
    }
}
