//! Prints the plan of an adoption, and the result of its check.

use std::path::Path;

use ketcd_adoption::check::Report;
use ketcd_adoption::summary::{BrokerSummary, Summary};
use ketcd_base::types::words::bytes;
use ketcd_migration::replicas::Difference;

use crate::prelude::*;

/// Prints the plan for an import into `targets`.
pub fn print_plan(summary: &Summary, targets: &[impl AsRef<Path>], output: OutputArgs) -> Outcome {
    output.print(summary, |_| plan(summary, targets))
}

/// Describes the plan for an import into `targets`.
pub fn plan(summary: &Summary, targets: &[impl AsRef<Path>]) -> Screen {
    let mut text = Screen::line(format!("{} cluster {}", summary.from, summary.cluster_id));
    text += summary.brokers.iter().map(broker_line).collect();

    let targets = words::list(targets.iter().map(|path| path.as_ref().display()));
    text = text.and("").and(format!("To be imported into {targets}"));
    text.push(format!(
        "  {} with {}, {}: {} linked to the old files, {} to copy",
        count(summary.topics, "topic"),
        count(summary.partitions, "partition"),
        bytes(summary.size_bytes),
        bytes(summary.size_bytes.saturating_sub(summary.copy_bytes)),
        bytes(summary.copy_bytes),
    ));
    text.push(format!(
        "  {}, {}, {}, {}",
        count(summary.configurations, "configuration"),
        count(summary.users, "user"),
        count(summary.access_rules, "ACL"),
        count(summary.quotas, "quota"),
    ));

    with_differences(text, &summary.differences)
}

fn broker_line(broker: &BrokerSummary) -> String {
    let stop = if broker.was_stopped_cleanly { "stopped cleanly" } else { "was killed" };
    let logs = count(broker.logs, "log");
    format!("  broker {}: {logs} in {}; {stop}", broker.id, broker.directories.join(", "))
}

/// Prints the report of `--check`. In JSON, it is one list of differences.
pub fn print_report(report: &Report, output: OutputArgs) -> Outcome {
    let unchecked = report.unchecked.iter().map(|Difference { what, why }| Difference {
        what: what.clone(),
        why: format!("not checked: {why}"),
    });
    let all: Vec<Difference> = report.differences.iter().cloned().chain(unchecked).collect();

    output.print(&all, |_| {
        let verdict = "ketcd's settings keep and protect as much as Kafka's, and a broker starts with them";
        let text = with_differences(Screen::line(verdict), &report.differences);
        with_section(text, "Not checked", &report.unchecked)
    })
}

fn with_differences(text: Screen, differences: &[Difference]) -> Screen {
    with_section(text, "Differs", differences)
}

/// Adds a heading and its lines. Neighbours with the same reason share a line, so that hundreds of partitions
/// do not hide the other lines.
fn with_section(mut text: Screen, heading: &str, differences: &[Difference]) -> Screen {
    if !differences.is_empty() {
        text = text.and("").and(heading);
    }
    for same in differences.chunk_by(|one, next| one.why == next.why) {
        let [Difference { why, .. }, ..] = same else { continue };
        let names: Vec<&str> = same.iter().map(|one| one.what.as_str()).collect();
        text.push(format!("  {}: {why}", names.join(", ")));
    }
    text
}
