//! The start after `kill -9`.

use std::time::Instant;

use harness::client::UniformTopic;

use super::node::{INDEXED_RECORD, LARGE_RECORD, Node};
use super::run::{Run, at_two_sizes, extrapolate, print_time};
use super::{KIB, MIB, reference};

const UNCHANGED_LOG_BYTES: usize = 64 * KIB;
const CHANGED_LOG_BYTES: usize = 20 * MIB;

#[test]
fn start_after_a_kill_reads_only_the_ends_of_logs() {
    at_two_sizes(7, "MiB in each log", async |run| {
        let mut node = Node::start(run, &[]);
        let mut unchanged = node.create("unchanged", 1, LARGE_RECORD, &[]).await;
        unchanged.append_bytes(run.size * MIB).await;
        node.restart_cold(&unchanged).await;

        let mut changed = node.create("changed", 1, LARGE_RECORD, &[]).await;
        changed.append_bytes(run.size * MIB).await;

        kill_and_start_cold(&mut node, &[&unchanged, &changed]).await;
        count_read(run, "an unchanged log", node.cached_records(&unchanged), UNCHANGED_LOG_BYTES);
        count_read(run, "a changed log", node.cached_records(&changed), CHANGED_LOG_BYTES);

        kill_and_start_cold(&mut node, &[&unchanged, &changed]).await;
        count_read(run, "a log that was only recovered", node.cached_records(&changed), UNCHANGED_LOG_BYTES);
    });
}

async fn kill_and_start_cold(node: &mut Node, topics: &[&UniformTopic]) {
    // Otherwise the count would depend on how far a busy machine lets the storage threads lag.
    node.pass_seconds(1).await;
    node.broker.wait_until_asleep();
    node.broker.kill();
    node.evict();

    let begun = Instant::now();
    node.broker.start();
    for topic in topics {
        topic.until_served().await;
    }
    print_time("from the start until all partitions are served", begun.elapsed());
    node.broker.wait_until_asleep();
}

fn count_read(run: &mut Run, log: &str, bytes: usize, budget: usize) {
    run.count_bytes(&format!("records read of {log}"), bytes, budget);

    let each = extrapolate(bytes, budget, run.size * MIB, reference::ACTIVE_SEGMENT_BYTES);
    run.print_reference(&format!("{} if all logs are so", reference::time_to_read(each * reference::LOGS)));
}

#[test]
fn metrics_and_health_show_the_logs_that_wait_for_recovery() {
    at_two_sizes(4, "logs", async |run| {
        let mut node = Node::start(run, &[]);
        let mut topic = node.create("waiting", run.size, INDEXED_RECORD, &[]).await;
        topic.append(10).await;
        node.broker.kill();
        node.evict();

        node.volume.forget_calls();
        let hold = node.volume.hold("read");
        node.broker.start();
        node.wait_until_held("read");

        let is_shown = || node.broker.run(&["cluster", "health"]).stdout.contains("recover");
        let last = node.seconds() + 10;
        while !is_shown() && node.seconds() < last {
            node.pass_seconds(0).await;
        }
        run.count("recovering brokers that health does not show", usize::from(!is_shown()), 0);
        run.count("logs by which the metric is wrong", run.size.abs_diff(logs_to_recover(&node)), 0);

        drop(hold);
        topic.until_served().await;
    });
}

/// An earlier release lacks this metric, and so counts no log.
fn logs_to_recover(node: &Node) -> usize {
    let (_, metrics) = node.broker.admin("/metrics");
    let value = metrics.lines().find_map(|line| line.strip_prefix("ketcd_log_remaining_logs_to_recover "));
    value.map_or(0, |value| value.parse::<f64>().unwrap() as usize)
}
