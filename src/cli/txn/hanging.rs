//! `ketcd txn hanging`: open transactions in partitions whose coordinator does not know them (KIP-664).
//! Consumers with `read_committed` stop there.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_base::types::Clock;
use ketcd_operations::topic::mirror::DescribedMirror;

use super::open::{OpenTransaction, abort, describe_producers, open_in};
use crate::prelude::*;

/// Options of `ketcd txn hanging`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd txn hanging
  ketcd txn hanging --topic orders --abort")]
pub struct HangingArgs {
    /// Only this topic (repeatable)
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Only transactions without a write for this time; must be longer than the timeout of any transaction
    #[arg(long, value_name = "TIME", default_value = "20m", value_parser = humantime::parse_duration)]
    older_than: Duration,
    /// Abort them
    #[arg(long)]
    abort: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: HangingArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let mut open = open_transactions(&mut cluster, &args.topic).await?;
    let before = Clock::system().now_ms() - i64::try_from(args.older_than.as_millis()).unwrap_or(i64::MAX);
    open.retain(|one| one.last_timestamp < before);
    leave_out_mirrors(&mut cluster, &mut open).await?;
    if !open.is_empty() {
        let known = known_partitions(&mut cluster, &open).await?;
        open.retain(|one| !known.contains(&(one.producer_id, format!("{}-{}", one.topic, one.partition))));
    }
    let table = Table::new(&["PARTITION", "PRODUCER", "FROM OFFSET"]).wide(&["EPOCH"]);
    args.common.output.list(&open, table.if_empty("no hanging transactions"), |it| {
        let partition = format!("{}-{}", it.topic, it.partition);
        json!([partition, it.producer_id, it.start_offset, it.producer_epoch])
    })?;
    if args.abort && !open.is_empty() {
        check_before_deleting(&args.common.connect, &mut cluster).await?;
        confirm(args.yes, &format!("abort {}", count(open.len(), "transaction")))?;
        for one in &open {
            abort(&mut cluster, one).await?;
            output::line(format!("{}-{}: aborted", one.topic, one.partition))?;
        }
    }
    Ok(())
}

/// Every open transaction in the partitions of `topics`, or of all topics.
async fn open_transactions(cluster: &mut Cluster, topics: &[String]) -> Outcome<Vec<OpenTransaction>> {
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let found = cluster.refresh((!names.is_empty()).then_some(names.as_slice()), false).await?.topics.clone();
    let mut open = Vec::new();
    for topic in found {
        cluster.check(format_args!("topic {:?}", name_of(&topic)), topic.error_code, &None)?;
        open.extend(open_in(cluster, &topic).await?);
    }
    Ok(open)
}

/// Only the coordinators of the source know the open transactions of a mirror, and their markers are copied.
async fn leave_out_mirrors(cluster: &mut Cluster, open: &mut Vec<OpenTransaction>) -> Outcome {
    let topics: BTreeSet<String> = open.iter().map(|one| one.topic.clone()).collect();
    let mirrors = DescribedMirror::among(cluster, Vec::from_iter(topics)).await?;
    open.retain(|one| !mirrors.contains_key(&one.topic));
    Ok(())
}

/// The partitions that the coordinators will end, with their producers.
async fn known_partitions(
    cluster: &mut Cluster,
    open: &[OpenTransaction],
) -> Outcome<BTreeSet<(i64, String)>> {
    let mut known = BTreeSet::new();
    for described in describe_producers(cluster, open).await? {
        // A coordinator that is not heard may be about to commit.
        let described = described?;
        known.extend(described.partitions.into_iter().map(|partition| (described.producer_id, partition)));
    }
    Ok(known)
}
