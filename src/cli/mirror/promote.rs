//! `ketcd mirror promote`.

use std::time::Duration;

use ketcd_mirror::promote::{PromoteOptions, chosen_topics, forced, promote};
use ketcd_mirror::selection::Selection;
use ketcd_mirror::status::{MirrorStatus, PartitionStatus, Status};
use ketcd_operations::txn::open::OpenTransaction;

use super::{GroupArgs, SourceArgs, print_warning, status};
use crate::prelude::*;
use crate::terminal::input::can_confirm;

/// Options of `ketcd mirror promote`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Stop the producers and consumers of the topics first, and leave `ketcd mirror run` running. Name all
topics of an application together. A promotion cannot be undone.

Examples:
  ketcd mirror promote orders --from old-kafka:9092
  ketcd mirror promote words counts count-store-changelog --from old-kafka:9092
  ketcd mirror promote --topics 'shop\\..*' --from old-kafka:9092 --dry-run
  ketcd mirror promote --all --force")]
pub struct PromoteArgs {
    /// Mirrors to make writable
    #[arg(value_name = "TOPIC", required_unless_present_any = ["all", "patterns"])]
    topics: Vec<String>,
    /// All mirrors of the source; with --force, all mirrors
    #[arg(long, conflicts_with_all = ["topics", "patterns"])]
    all: bool,
    /// The mirrors that match this regular expression for whole names (repeatable)
    #[arg(long = "topics", value_name = "REGEX", conflicts_with = "topics")]
    patterns: Vec<String>,
    /// With --all or --topics: mirrors to leave out (repeatable)
    #[arg(long, value_name = "REGEX", conflicts_with = "topics")]
    exclude_topics: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    groups: GroupArgs,
    /// How long the source must have no new records and no new commits
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = humantime::parse_duration)]
    quiet_for: Duration,
    /// Make all checks, and print what would be promoted
    #[arg(long)]
    dry_run: bool,
    /// Promote the mirrors as they are, without the source; records may be missing
    #[arg(long)]
    force: bool,
    /// With --force: do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs the command.
pub async fn run(args: PromoteArgs) -> Outcome {
    if args.force { run_forced(&args).await } else { run_planned(&args).await }
}

impl PromoteArgs {
    /// Returns the names of the topics to promote. Patterns choose only among the mirrors of `source`.
    async fn names(&self, target: &mut Cluster, source: Option<&str>) -> Outcome<Vec<String>> {
        if !self.topics.is_empty() {
            return Ok(self.topics.clone());
        }
        let patterns = if self.all { &[".*".to_owned()][..] } else { &self.patterns };
        chosen_topics(target, &Selection::new(patterns, &self.exclude_topics)?, source).await
    }
}

async fn run_planned(args: &PromoteArgs) -> Outcome {
    let groups = args.groups.selection()?;
    let mut clusters = args.source.connect(&args.connect).await.map_err(|error| {
        error.help(
            "only if the source is gone for good: --force promotes without it, and records may be missing",
        )
    })?;
    let topics = args.names(&mut clusters.target, clusters.source.metadata.cluster_id.as_deref()).await?;
    let options = PromoteOptions { topics, groups, quiet_for: args.quiet_for, is_dry_run: args.dry_run };

    let mut progress = Progress::start();
    let mut waiting = |lag: Option<i64>| {
        let lag = lag.map_or_else(|| "unknown".to_owned(), |lag| lag.to_string());
        progress.show(|| format!("waiting for the mirrors to catch up: lag {lag}"));
    };
    let promotion = promote(&mut clusters, &options, &mut waiting).await?;

    promotion
        .promoted
        .iter()
        .flat_map(|status| &status.problems)
        .chain(&promotion.warnings)
        .for_each(print_warning);
    let mut screen = already_promoted(&promotion.already_promoted);
    let [of_group, of_topic] = if args.dry_run {
        ["its offsets would be copied", "would be promoted"]
    } else {
        ["copied its offsets", "promoted; it is writable, and ends where the source ends"]
    };
    screen += promotion.groups.iter().map(|group| format!("group {group}: {of_group}")).collect();
    screen += promotion.promoted.iter().map(|status| format!("{}: {of_topic}", status.topic)).collect();
    output::text(&screen)?;
    promotion.failure.map_or(Ok(()), Err)
}

async fn run_forced(args: &PromoteArgs) -> Outcome {
    if !args.dry_run {
        can_confirm(args.yes, "promote mirrors without the source's last records")?;
    }
    let mut cluster = connect_to_delete(&args.connect).await?;
    let topics = args.names(&mut cluster, None).await?;
    let mirrors = forced::mirrors_among(&mut cluster, &topics).await?;
    if !mirrors.is_empty() {
        show_risks(args, &mirrors).await?;
    }
    if args.dry_run {
        return output::text(&mirrors.iter().map(|topic| format!("{topic}: would be promoted")).collect());
    }
    if !mirrors.is_empty() {
        confirm(args.yes, &format!("promote {} without the source's last records", mirrors.join(", ")))?;
    }

    let aborted = forced::promote(&mut cluster, &topics).await?;
    let (promoted, others): (Vec<_>, Vec<_>) = topics.into_iter().partition(|it| mirrors.contains(it));
    let mut screen = already_promoted(&others);
    screen += aborted.iter().map(describe_aborted).collect();
    screen += promoted.iter().map(|topic| format!("{topic}: promoted; it is writable")).collect();
    output::text(&screen)
}

/// Prints what a forced promotion of `mirrors` may lose or repeat.
async fn show_risks(args: &PromoteArgs, mirrors: &[String]) -> Outcome {
    let (Status { mirrors: statuses, .. }, source_answer) =
        status::read(&args.source, &args.connect, mirrors).await?;
    let problems = statuses.iter().flat_map(|status| &status.problems);
    source_answer.err().iter().chain(problems).for_each(print_warning);

    output::text(&statuses.iter().map(what_may_be_missing).fold(Screen::default(), std::ops::Add::add))?;
    output::text(&Screen::lines(
        "Groups continue at the offsets that were last copied, so they may read records again.\n\
         Open transactions are aborted, even if the source has committed them: exactly-once is not kept.",
    ))
}

fn what_may_be_missing(status: &MirrorStatus) -> Screen {
    let topic = &status.topic;
    let of_partition = |status: &PartitionStatus| {
        let PartitionStatus { partition, mirror_end, source_end, open_from, .. } = status;
        // The promotion aborts the open transactions, which the source may still commit.
        if let Some(offset) = open_from {
            return Some(format!("{topic}-{partition} may lack records from offset {offset} on"));
        }
        let missing = match (mirror_end, source_end) {
            (Some(end), Some(source_end)) if end >= source_end => return None,
            (Some(end), Some(source_end)) => format!("lacks the offsets {end} to {}", source_end - 1),
            (Some(end), None) => format!("may lack records from offset {end} on"),
            (None, _) => "may lack any records".to_owned(),
        };
        Some(format!("{topic}-{partition} {missing}"))
    };

    let mut screen: Screen = status.partitions.iter().filter_map(of_partition).collect();
    if let Ok(synced) = jiff::Timestamp::from_second(status.synced_ms / 1000)
        && status.lag.is_none()
    {
        screen.push(format!("{topic} was last known to follow its source at {synced}"));
    }
    screen
}

fn describe_aborted(OpenTransaction { topic, partition, start_offset, .. }: &OpenTransaction) -> String {
    format!("{topic}-{partition}: aborted the open transaction from offset {start_offset} on")
}

fn already_promoted(topics: &[String]) -> Screen {
    topics.iter().map(|topic| format!("{topic}: already promoted")).collect()
}
