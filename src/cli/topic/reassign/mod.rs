//! `ketcd topic reassign`: moves replicas to other brokers, changes the replication factor, shows and cancels
//! moves in progress (KIP-455).

pub(crate) mod running;

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_client::requests::configs::{self, Resource};
use ketcd_client::requests::replicas::{self, Candidate, MIN_IN_SYNC, Unhealthy};
use ketcd_client::requests::topics;
use ketcd_operations::client::broker_ids;
use ketcd_operations::topic::reassignments::{add_sizes, running};

use crate::prelude::*;

/// Options of `ketcd topic reassign`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic reassign                                 # reassignments in progress
  ketcd topic reassign orders --replication-factor 3 --wait
  # Replicas of partitions 0 and 1; the first one is the preferred leader:
  ketcd topic reassign orders 0=1,2 1=2,3
  ketcd topic reassign orders --cancel

Only missing replicas are copied. To spread replicas evenly: ketcd cluster rebalance; to empty a broker: \
ketcd cluster drain.")]
#[group(
    id = "change",
    multiple = true,
    args = ["partitions", "replication_factor", "brokers", "cancel"],
    requires = "topic"
)]
pub struct ReassignArgs {
    /// Name of the topic [default: list the reassignments of all topics]
    #[arg(value_name = "TOPIC")]
    topic: Option<String>,
    /// New replicas of a partition: its number, and the ids of brokers
    #[arg(
        value_name = "PARTITION=ID,ID",
        value_parser = partition_replicas,
        conflicts_with_all = ["replication_factor", "brokers", "cancel"]
    )]
    partitions: Vec<(i32, Vec<i32>)>,
    /// Change the number of replicas of all partitions
    #[arg(short = 'r', long, value_name = "N", conflicts_with = "cancel")]
    replication_factor: Option<usize>,
    /// Keep replicas on these brokers only, separated by commas [default: all brokers]
    #[arg(long, value_name = "ID", value_delimiter = ',', conflicts_with = "cancel")]
    brokers: Vec<i32>,
    /// Cancel the reassignments of the topic: the old replicas stay
    #[arg(long)]
    cancel: bool,
    /// Only print what would move
    #[arg(long, requires = "change")]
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

/// Reads `0=1,2`, for clap.
fn partition_replicas(text: &str) -> Result<(i32, Vec<i32>), String> {
    let parsed = text.split_once('=').and_then(|(partition, ids)| {
        let ids: Result<Vec<i32>, _> = ids.split(',').map(str::parse).collect();
        Some((partition.parse().ok()?, ids.ok()?))
    });
    parsed.ok_or_else(|| format!("{text:?} is not PARTITION=ID,ID, such as 0=1,2"))
}

/// One partition, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Move {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
}

/// Runs the command.
pub async fn run(args: ReassignArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let is_change =
        !args.partitions.is_empty() || args.replication_factor.is_some() || !args.brokers.is_empty();
    if args.cancel
        && let Some(topic) = args.topic.as_deref()
    {
        let moving = running(&mut cluster, Some(topic)).await?;
        let targets = moving.iter().map(|one| (one.partition, None)).collect();
        alter(&mut cluster, topic, targets, "cancelled").await?;
        explain_kept_replicas(&mut cluster, topic).await;
        let partitions = count(moving.len(), "partition");
        return args
            .common
            .output
            .print(&moving, |_| Screen::line(format!("{topic}: cancelled the moves of {partitions}")));
    }
    if is_change && let Some(topic) = args.topic.as_deref() {
        let moves = moves(&mut cluster, topic, &args).await?;
        warn_without_spare(&mut cluster, topic, &moves).await;
        explain_fewer_replicas(&moves);
        if !args.dry_run {
            let targets = moves.iter().map(|one| (one.partition, Some(one.to.clone()))).collect();
            alter(&mut cluster, topic, targets, "moved").await?;
        }
        let table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO"]);
        let table = table.if_empty("all replicas are where they should be");
        args.common.output.list(&moves, table, |it| json!([it.topic, it.partition, it.from, it.to]))?;
    }
    match args.wait {
        Some(limit) => wait(&mut cluster, args.topic.as_deref(), limit).await,
        None if is_change => Ok(()),
        None => {
            let mut moving = running(&mut cluster, args.topic.as_deref()).await?;
            add_sizes(&mut cluster, &mut moving).await?;
            running::print(&moving, args.common.output)
        }
    }
}

/// The partitions whose replicas change, or whose running move gets another goal.
async fn moves(cluster: &mut Cluster, topic: &str, args: &ReassignArgs) -> Outcome<Vec<Move>> {
    let partitions = cluster.topic(topic).await?.partitions;
    let current: BTreeMap<i32, Vec<i32>> =
        partitions.iter().map(|one| (one.partition_index, broker_ids(&one.replica_nodes))).collect();
    let mut goals = current.clone();
    goals.extend(running(cluster, Some(topic)).await?.iter().map(|one| (one.partition, one.goal())));

    let target: BTreeMap<i32, Vec<i32>> = if args.partitions.is_empty() {
        let mut candidates = Candidate::all_in(&cluster.metadata, &mut cluster.first).await;
        candidates.retain(|broker| args.brokers.is_empty() || args.brokers.contains(&broker.id));
        if let Some(unknown) = args.brokers.iter().find(|id| !candidates.iter().any(|one| one.id == **id)) {
            return Err(Error::failure(format!("broker {unknown} is not in the cluster"))
                .at(cluster.address())
                .help("list the brokers: ketcd cluster brokers"));
        }
        if args.brokers.is_empty()
            && let Some(factor) = args.replication_factor
        {
            candidates = Candidate::enough_for(factor, &candidates, &current, &mut cluster.first).await;
        }
        let unhealthy = Unhealthy::of(topic, &mut cluster.first).await?;
        // A partition that moves has more replicas than its replication factor, which must stay.
        let kept = if args.replication_factor.is_some() { &current } else { &goals };
        replicas::place_keeping_healthy(kept, &candidates, args.replication_factor, &unhealthy)
            .map_err(Error::invalid)?
    } else {
        args.partitions.iter().cloned().collect()
    };
    let moves = target.into_iter().map(|(partition, to)| {
        let from = current.get(&partition).cloned().unwrap_or_default();
        Move { topic: topic.to_owned(), partition, from, to }
    });
    Ok(moves.filter(|one| one.from != one.to || goals.get(&one.partition) != Some(&one.to)).collect())
}

/// Warns if the new replication factor tolerates no failed replica. A user who may not read the topic's
/// configuration can still move it.
async fn warn_without_spare(cluster: &mut Cluster, topic: &str, moves: &[Move]) {
    let resized = moves.iter().filter(|one| one.to.len() != one.from.len());
    let Some(fewest) = resized.map(|one| one.to.len()).min() else { return };
    let resource = Resource::Topic(topic.to_owned());
    let values = configs::describe_one(&mut cluster.first, &resource, Some(&[MIN_IN_SYNC])).await;
    let min_in_sync = values.ok().and_then(|values| configs::number(&values, MIN_IN_SYNC));
    if let Some(warning) = min_in_sync.and_then(|min_in_sync| replicas::min_isr_warning(fewest, min_in_sync))
    {
        message!("warning: topic {topic}: {warning}");
    }
}

/// Says what a move to fewer replicas waits for, because its progress shows no bytes to copy.
fn explain_fewer_replicas(moves: &[Move]) {
    if moves.iter().any(|one| one.to.len() < one.from.len()) {
        message!(
            "note: replicas are removed only after a remaining one has read its whole log. If ketcd cluster \
             health then reports damaged records, repeat this command with -r, which keeps the healthy \
             replicas."
        );
    }
}

/// Says what a cancelled move waits for, if it is still listed. The note is left out if the list cannot be
/// read, because the moves are cancelled all the same.
async fn explain_kept_replicas(cluster: &mut Cluster, topic: &str) {
    if running(cluster, Some(topic)).await.is_ok_and(|moving| !moving.is_empty()) {
        message!(
            "note: new replicas that have caught up are removed only after the old ones are in sync, and one \
             of those has read its whole log. To wait for that: ketcd topic reassign {topic} --wait"
        );
    }
}

/// Sets the replicas of partitions; `None` cancels a move.
async fn alter(
    cluster: &mut Cluster,
    topic: &str,
    targets: Vec<(i32, Option<Vec<i32>>)>,
    done: &str,
) -> Outcome {
    let refused = topics::reassign(&mut cluster.first, topic, targets, done).await?;
    first_error(refused.into_iter().map(|error| Err(error.into())))
}

/// Waits until nothing moves, and prints the progress on stderr.
async fn wait(cluster: &mut Cluster, topic: Option<&str>, limit: Option<Duration>) -> Outcome {
    let mut progress = Progress::default();
    retry(limit, async || {
        let mut moving = running(cluster, topic).await?;
        if moving.is_empty() {
            return Ok(());
        }
        add_sizes(cluster, &mut moving).await?;
        progress.show(|| running::progress(&moving));
        let cause = format!("the replicas of {} are still moving", count(moving.len(), "partition"));
        Err(Error::new(ErrorKind::Temporary, cause)
            .help("the moves continue without this command; to see them: ketcd topic reassign"))
    })
    .await
}
