//! `ketcd group seek`: commits other offsets for a group without members.

use ketcd_operations::group::committed::Offsets;
use ketcd_operations::group::members::describe;
use ketcd_operations::group::seek::{Move, apply};

use super::plan::SeekTarget;
use crate::prelude::*;

/// Options of `ketcd group seek`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd group seek billing --topic orders --to-earliest --dry-run
  ketcd group seek billing --topic orders --partition 0 --shift-by -10 --yes
  ketcd group seek billing --all-topics --to-datetime 2026-01-31T12:00:00Z --yes
  ketcd group seek billing --topic orders --by-duration 90m

An offset before the start or after the end of the log is replaced by the start or the end. The group must \
have no members.")]
pub struct SeekArgs {
    /// Name of the group
    #[arg(value_name = "GROUP")]
    group: String,
    /// Change the offsets for this topic (repeatable)
    #[arg(long, value_name = "TOPIC", required_unless_present = "all_topics")]
    topic: Vec<String>,
    /// Change the offsets for all partitions for which the group has one
    #[arg(long, conflicts_with_all = ["topic", "partition"])]
    all_topics: bool,
    /// Only this partition (repeatable)
    #[arg(long, value_name = "N")]
    partition: Vec<i32>,
    #[command(flatten)]
    destination: SeekTarget,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: SeekArgs) -> Outcome {
    let mut cluster = if args.dry_run {
        connect(&args.common.connect).await?
    } else {
        connect_and_confirm(
            &args.common.connect,
            args.yes,
            &format!("move the committed offsets of group {}", args.group),
        )
        .await?
    };
    let group = describe(&mut cluster, &args.group).await?;
    let mut before = Offsets::new();
    if let Some(group) = &group {
        group.refuse_if_active("moved")?;
        before = group.offsets(&mut cluster).await?;
    }
    let moves = plan(&mut cluster, &args, &before).await?;
    if !args.dry_run {
        apply(&mut cluster, &args.group, group.is_some_and(|group| group.is_share()), &moves).await?;
    }
    let table = Table::new(&["TOPIC", "PARTITION", "BEFORE", "AFTER"]).wide(&["START", "END"]);
    args.common
        .output
        .list(&moves, table, |it| json!([it.topic, it.partition, it.before, it.after, it.start, it.end]))?;
    if args.dry_run {
        message!("dry run: {} would be committed; nothing was changed", count(moves.len(), "offset"));
    }
    Ok(())
}

async fn plan(cluster: &mut Cluster, args: &SeekArgs, before: &Offsets) -> Outcome<Vec<Move>> {
    if args.all_topics && before.is_empty() {
        return Err(Error::failure(format!("group {:?} has no committed offsets", args.group))
            .help("name the topics: --topic TOPIC"));
    }
    let none = Default::default();
    let mut moves = Vec::new();
    for topic in if args.all_topics { before.keys().collect() } else { args.topic.iter().collect::<Vec<_>>() }
    {
        let committed = before.get(topic).unwrap_or(&none);
        let partitions =
            if args.all_topics { committed.keys().copied().collect() } else { args.partition.clone() };
        moves.extend(args.destination.moves(cluster, topic, &partitions, committed).await?);
    }
    Ok(moves)
}
