//! `ketcd topic list`: Metadata of all topics.

use ketcd_operations::topic::list::list;
use ketcd_operations::topic::list::{ListQuery, Retention};

use super::usage::UsageArgs;
use super::{mirror, undelete};
use crate::prelude::*;

/// Options of `ketcd topic list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic list
  ketcd topic list --internal -o wide
  ketcd topic list --records --size --rate --retention --last-written
  ketcd topic list -o json | jq -r '.[].name'")]
pub struct ListArgs {
    /// List the deleted topics that can be undeleted instead
    #[arg(long, conflicts_with_all = ["internal", "size", "rate", "retention", "records", "last_written"])]
    deleted: bool,
    #[command(flatten)]
    wanted: ListOptions,
    #[command(flatten)]
    common: CommonArgs,
}

/// What the list includes.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct ListOptions {
    /// Include internal topics
    #[arg(long)]
    pub internal: bool,
    #[command(flatten)]
    pub usage: UsageArgs,
    /// Add how long records are kept
    #[arg(long)]
    pub retention: bool,
    /// Add the number of records; it is too high for topics with compaction or transactions
    #[arg(long)]
    pub records: bool,
    /// Add when the topic was last written, by the timestamps of its records
    #[arg(long)]
    pub last_written: bool,
}

/// Runs the command.
pub async fn run(args: ListArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    if args.deleted {
        return undelete::list(&mut cluster, args.common.output).await;
    }
    let ListOptions { internal, usage, retention, records, last_written } = args.wanted;
    let topics =
        list(&mut cluster, ListQuery { internal, usage: usage.query(), retention, records, last_written })
            .await?;
    let table = Table::new(&["NAME", "PARTITIONS", "REPLICAS", "HEALTH"]).wide(&["ID", "INTERNAL"]);
    let table = usage.columns(table).last(retention.then_some("RETENTION").as_slice());
    let table = table.last(records.then_some("RECORDS").as_slice());
    let table = table.last(last_written.then_some("LAST WRITTEN").as_slice());
    let has_mirrors = topics.iter().any(|topic| topic.mirror.is_some());
    let table = table.last(has_mirrors.then_some("MIRROR OF").as_slice());
    let table = table.if_empty("no topics yet; create one: ketcd topic create NAME");
    args.common.output.list(&topics, table, |it| {
        let health = match (it.leaderless_partitions, it.under_replicated_partitions) {
            (0, 0) => "ok".to_owned(),
            (0, behind) => match it.under_min_isr_partitions {
                Some(refusing) => format!("{refusing} refusing writes"),
                None => format!("{behind} under-replicated"),
            },
            (none, _) => format!("{none} without leader"),
        };
        let cells = json!([it.name, it.partitions, it.replication_factor, health, it.id, it.internal]);
        let mut cells = usage.cells(cells, it.usage, args.common.output.format);
        if retention && let Some(cells) = cells.as_array_mut() {
            cells.push(json!(it.retention.as_ref().map(Retention::text)));
        }
        if let Some((cells, count)) = cells.as_array_mut().zip(it.count.as_ref()) {
            let is_marked = count.records_are_incomplete && args.common.output.format != Format::Plain;
            cells.push(if is_marked {
                json!(format!("{} or more", count.records))
            } else {
                json!(count.records)
            });
        }
        if last_written && let Some(cells) = cells.as_array_mut() {
            cells.push(json!(it.last_written));
        }
        if has_mirrors && let Some(cells) = cells.as_array_mut() {
            cells.push(json!(it.mirror.as_ref().map(|it| mirror::cell(it, args.common.output.format))));
        }
        cells
    })?;
    cluster.gaps.check()
}
