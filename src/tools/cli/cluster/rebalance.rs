//! `ketcd cluster rebalance`: distributes replicas and leaders evenly over the brokers, after brokers joined.

use std::time::Duration;

use crate::broker::controller::balance::REBALANCE;
use crate::cli::prelude::*;
use crate::client::admin::configs::Resource;
use crate::client::reports::{REBALANCE_PREVIEW, RebalancePreview};

/// Options of `ketcd cluster rebalance`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster rebalance --dry-run
  ketcd cluster rebalance --wait

The controller moves the replicas, even after this command has ended. Limits: max.moving.partitions partitions at a time, \
and follower.replication.throttled.rate bytes per second to each broker. Both can be changed while replicas move. \
auto.replica.rebalance.enable=true starts this automatically when brokers join.")]
pub struct RebalanceArgs {
    /// Only print the planned moves
    #[arg(long)]
    dry_run: bool,
    /// Wait until the replicas have moved, at most TIME
    #[arg(long, value_name = "TIME", num_args = 0..=1, value_parser = humantime::parse_duration, conflicts_with = "dry_run")]
    wait: Option<Option<Duration>>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: RebalanceArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let before = preview(&mut cluster).await?;
    if !args.dry_run {
        cluster.alter_configs(&Resource::AllBrokers, [(REBALANCE, Some("true"))]).await?;
    }
    let Some(limit) = args.wait else {
        return args.common.output.print(&before, |format| {
            let table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO"]);
            let table = table.rows(&before.moves, |it| json!([it.topic, it.partition, it.from, it.to]));
            let table = if before.moves.is_empty() { Screen::default() } else { table.render(format) };
            Screen::line(sentence(&before, args.dry_run)) + table
        });
    };
    let mut progress = Progress::default();
    let done = retry(limit, async || {
        let now = preview(&mut cluster).await?;
        if !now.asked {
            return Ok(now);
        }
        let moving = count(now.moving, "partition");
        let copies = count(now.copies, "replica");
        progress.show(|| format!("{moving} moving, {copies} to be copied after that"));
        Err(Error::new(ErrorKind::Temporary, format!("{copies} are still to be copied"))
            .help("the move continues without this command; to check again, repeat the command"))
    });
    args.common.output.print(&done.await?, |_| Screen::line("replicas and leaders are balanced"))
}

/// The planned moves, as reported by any broker.
async fn preview(cluster: &mut Cluster) -> Outcome<RebalancePreview> {
    let mut last = Error::failure("no broker is in the cluster");
    // A broker reports only its own configuration, and one may be down.
    for id in cluster.brokers().await? {
        match asked(cluster, id).await {
            Ok(preview) => return Ok(preview),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn asked(cluster: &mut Cluster, id: i32) -> Outcome<RebalancePreview> {
    let value = cluster.broker(id).await?.broker_config_entry(id, REBALANCE_PREVIEW.name).await?;
    let preview = value.and_then(|value| REBALANCE_PREVIEW.decode(&value).ok());
    preview.ok_or_else(|| {
        Error::failure(format!("broker {id} does not report what would move: it runs another version"))
    })
}

fn sentence(preview: &RebalancePreview, dry_run: bool) -> String {
    let RebalancePreview { partitions, copies, leaders, .. } = preview;
    if *partitions == 0 && *leaders == 0 {
        return "replicas and leaders are balanced already".to_owned();
    }
    let (would, verb) = if dry_run { ("would be ", "would get") } else { ("are ", "get") };
    let mut sentence =
        format!("{} of {} {would}copied", count(*copies, "replica"), count(*partitions, "partition"));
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
            "2 replicas of 1 partition would be copied, 3 partitions would get another preferred leader; not listed: 1"
        );
    }
}
