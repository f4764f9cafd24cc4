//! `ketcd cluster rebalance`: distributes replicas and leaders evenly over the brokers, after brokers joined.

use std::time::Duration;

use ketcd_broker::controller::balance::REBALANCE;
use ketcd_client::reports::{PlannedDisk, REBALANCE_PREVIEW, RebalancePreview};
use ketcd_client::requests::configs::Resource;

use super::preview;
use crate::prelude::*;

const UNEVEN: &str = "the replicas stay uneven for lack of disk space";

/// Options of `ketcd cluster rebalance`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster rebalance --dry-run
  ketcd cluster rebalance --wait

The controller moves the replicas, even after this command has ended. Limits: max.moving.partitions \
partitions at a time, and follower.replication.throttled.rate bytes per second to each broker. Both can be \
changed while replicas move. No disk is filled beyond replica.replacement.disk.percent. \
auto.replica.rebalance.enable=true starts this automatically when brokers join.")]
pub struct RebalanceArgs {
    /// Only print the planned moves
    #[arg(long)]
    dry_run: bool,
    /// Wait until the replicas have moved, at most TIME
    #[arg(
        long,
        value_name = "TIME",
        num_args = 0..=1,
        value_parser = humantime::parse_duration,
        conflicts_with = "dry_run"
    )]
    wait: Option<Option<Duration>>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: RebalanceArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let before = cluster.report_of_any(&REBALANCE_PREVIEW, &()).await?;
    if !args.dry_run {
        cluster.alter_configs(&Resource::AllBrokers, [(REBALANCE, Some("true"))]).await?;
    }
    let Some(limit) = args.wait else {
        let moves = preview::moves(&before.moves, args.common.output.format);
        return preview::print(
            &before,
            args.common.output,
            Screen::line(sentence(&before, args.dry_run)) + moves,
        );
    };
    let mut progress = Progress::default();
    let done = retry(limit, async || {
        let now = preview::poll(&mut cluster, &REBALANCE_PREVIEW, &()).await?;
        if !now.asked {
            return Ok(now);
        }
        let moving = count(now.moving, "partition");
        let copies = count(now.copies, "replica");
        progress.show(|| format!("{moving} moving, {copies} to be copied after that"));
        Err(Error::new(ErrorKind::Temporary, format!("{copies} are still to be copied"))
            .help("the move continues without this command; to check again, repeat the command"))
    });
    let mut done = done.await?;
    done.disks = changes_of_disks(&before.disks, &done.disks);
    let result = if done.partitions_left_out == 0 { "replicas and leaders are balanced" } else { UNEVEN };
    preview::print(&done, args.common.output, Screen::line(result))
}

/// What the moves have changed. The used space does not show it yet, because the files of removed replicas
/// stay for a minute.
fn changes_of_disks(before: &[PlannedDisk], after: &[PlannedDisk]) -> Vec<PlannedDisk> {
    let change = |first: &PlannedDisk| {
        let last =
            after.iter().find(|last| last.broker == first.broker && last.directory == first.directory)?;
        let after_bytes = (first.before_bytes + last.replica_bytes).saturating_sub(first.replica_bytes);
        Some(PlannedDisk { after_bytes, ..first.clone() })
    };
    before.iter().filter_map(change).collect()
}

fn sentence(preview: &RebalancePreview, dry_run: bool) -> String {
    let RebalancePreview { partitions, copies, leaders, .. } = preview;
    if *partitions == 0 && *leaders == 0 {
        return if preview.partitions_left_out == 0 {
            "replicas and leaders are balanced already"
        } else {
            UNEVEN
        }
        .to_owned();
    }
    let (would, verb) = if dry_run { ("would be ", "would get") } else { ("are ", "get") };
    let mut sentence =
        format!("{} of {} {would}copied", count(*copies, "replica"), count(*partitions, "partition"));
    if preview.bytes > 0 {
        sentence += &format!(" ({})", words::bytes(preview.bytes));
    }
    if *leaders > 0 {
        sentence += &format!(", {} {verb} another preferred leader", count(*leaders, "partition"));
    }
    match partitions.saturating_sub(preview.moves.len()) {
        0 => sentence,
        more => sentence + &format!("; not listed: {more}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentence_counts_copies_and_leader_changes() {
        let printed = |partitions, copies, leaders, dry_run| {
            let preview = RebalancePreview { partitions, copies, leaders, ..RebalancePreview::default() };
            sentence(&preview, dry_run)
        };
        assert_eq!(printed(0, 0, 0, true), "replicas and leaders are balanced already");
        assert_eq!(
            printed(1, 2, 3, true),
            "2 replicas of 1 partition would be copied, 3 partitions would get another preferred leader; not \
             listed: 1"
        );
    }
}
