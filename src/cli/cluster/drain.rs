//! `ketcd cluster drain`: moves all leaderships off a broker before maintenance, and with `--replicas` also
//! all replicas before the broker is removed.

use std::time::Duration;

use ketcd_base::types;
use ketcd_broker::admin::leaving::{DRAINING, LEAVING};
use ketcd_client::reports::{DRAIN_PREVIEW, RebalancePreview};
use ketcd_client::requests::configs::Resource;
use ketcd_config::ConfigSource;
use ketcd_config::value::is_true;
use ketcd_operations::topic::deleted::{deleted, logs_to_undelete};

use super::preview;
use crate::prelude::*;

/// Default of `--wait`.
const WAIT: Duration = Duration::from_secs(120);

/// Options of `ketcd cluster drain`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster drain 2
  ketcd cluster drain 2 --wait 10m && systemctl restart ketcd
  ketcd cluster drain 2 --undo                   # a drain lasts until --undo, even after a restart
  ketcd cluster drain 5 --replicas --wait        # before broker 5 is removed

With --replicas, the controller moves max.moving.partitions partitions at a time, even after this command \
has ended. No disk is filled beyond replica.replacement.disk.percent: the command fails if replicas do not \
fit.")]
pub struct DrainArgs {
    /// Id of the broker
    #[arg(value_name = "ID")]
    broker: i32,
    /// Also move its replicas to other brokers, to remove the broker
    #[arg(long)]
    replicas: bool,
    /// With --replicas: only print the planned moves, and each disk before and after them
    #[arg(long, requires = "replicas", conflicts_with = "wait")]
    dry_run: bool,
    /// Allow the broker to take leaderships and replicas again
    #[arg(long, conflicts_with = "replicas")]
    undo: bool,
    /// Maximum time to wait until the leaderships or replicas have moved [default: 2m; without TIME: no
    /// limit]
    #[arg(
        long,
        value_name = "TIME",
        num_args = 0..=1,
        value_parser = humantime::parse_duration,
        conflicts_with = "undo"
    )]
    wait: Option<Option<Duration>>,
    #[command(flatten)]
    common: CommonArgs,
}

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize, PartialEq, Eq)]
struct Drained {
    broker: i32,
    draining: bool,
    /// Partitions that it still leads because no other replica is in sync.
    leaders: usize,
    /// Partitions with a replica on this broker.
    replicas: usize,
    /// Leaderships (with `--replicas`: replicas) that other brokers could take but have not taken yet.
    waiting: usize,
    /// With `--replicas`: the logs of deleted topics that would be lost with this broker, in words. They are
    /// no replicas, and do not move.
    #[serde(skip_serializing_if = "Option::is_none")]
    needed_logs: Option<String>,
    /// With `--replicas`: the moves that were planned when the command began.
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<RebalancePreview>,
}

/// Runs the command.
pub async fn run(args: DrainArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let broker = args.broker;
    let replicas = args.replicas;
    // A stopped broker can be drained too. It takes no leaderships when it returns, and new replicas copy
    // from the leaders.
    let may_be_stopped = (replicas && !args.dry_run) || replicas_on(cluster.all_topics().await?, broker) > 0;
    let is_running = cluster.brokers().await?.contains(&broker);
    // For --undo, the cluster itself refuses a broker that it does not know.
    if !is_running && !may_be_stopped && !args.undo {
        return Err(Error::failure(format!("broker {broker} is not in the cluster"))
            .at(cluster.address())
            .help("list the brokers: ketcd cluster brokers"));
    }

    if args.dry_run {
        let plan = cluster.report_of_any(&DRAIN_PREVIEW, &types::BrokerId(broker)).await?;
        let moves = preview::moves(&plan.moves, args.common.output.format);
        return preview::print(&plan, args.common.output, copies(&plan) + moves);
    }
    // The drain begins also if no broker can compute its plan now.
    let plan = if replicas {
        cluster.report_of_any(&DRAIN_PREVIEW, &types::BrokerId(broker)).await.ok()
    } else {
        None
    };

    let keys: &[&str] = match (args.undo, replicas) {
        (true, _) => &[DRAINING, LEAVING],
        (false, true) => &[LEAVING],
        (false, false) => &[DRAINING],
    };
    let changes = keys.iter().map(|key| (*key, (!args.undo).then_some("true")));
    cluster.alter_configs(&Resource::Broker(broker), changes).await?;
    if let Some(plan) = &plan
        && plan.partitions + plan.partitions_left_out > 0
        && args.common.output.format != Format::Json
    {
        output::messages(&(copies(plan) + preview::disks(plan, args.common.output.format)));
    }

    let mut drained = drain_status(cluster.all_topics().await?, broker, replicas);
    let mut ended = Ok(());
    if args.undo {
        if is_running {
            check_not_drained_by_file(&mut cluster, broker).await?;
        } else {
            message!(
                "broker {broker} is offline. Moves that have begun continue, and the controller still \
                 replaces its other replicas after replica.replacement.delay.ms"
            );
        }
        drained = Drained { draining: false, waiting: 0, ..drained };
    } else {
        let mut progress = Progress::default();
        let mut has_named_leaderless = false;
        ended = retry(args.wait.unwrap_or(Some(WAIT)), async || {
            let metadata = cluster.all_topics().await?;
            drained = drain_status(metadata, broker, replicas);
            if drained.waiting == 0 {
                return Ok(());
            }
            if replicas
                && !has_named_leaderless
                && let Some(partition) = first_leaderless(metadata, broker)
            {
                message!(
                    "{partition} has no leader, so its replica cannot be copied: see `ketcd why {partition}`"
                );
                has_named_leaderless = true;
            }

            let held = format!(", has {}", count(drained.replicas, "replica"));
            let held = if replicas { held.as_str() } else { "" };
            progress.show(|| format!("broker {broker} leads {}{held}", count(drained.leaders, "partition")));
            if plan.is_some() {
                check_room(&mut cluster, broker).await?;
            }
            Err(not_drained(&drained, replicas))
        })
        .await;
    }
    if replicas && ended.is_ok() {
        drained.needed_logs = logs_to_undelete(&deleted(&mut cluster).await?, broker);
    }
    drained.plan = plan;
    args.common.output.print(&drained, |_| Screen::line(sentence(&drained, replicas)))?;
    ended
}

fn copies(plan: &RebalancePreview) -> Screen {
    Screen::line(format!("to be copied: {} ({})", count(plan.copies, "replica"), words::bytes(plan.bytes)))
}

/// Fails if nothing moves any more, because no disk has room for the remaining replicas.
async fn check_room(cluster: &mut Cluster, broker: i32) -> Outcome {
    let Ok(plan) = preview::poll(cluster, &DRAIN_PREVIEW, &types::BrokerId(broker)).await else {
        return Ok(());
    };
    let Some(first) = plan.left_out.first() else { return Ok(()) };
    if plan.moving > 0 || plan.partitions > 0 || !plan.unmeasured.is_empty() {
        return Ok(());
    }

    let cause = format!(
        "broker {broker} cannot be emptied: {}, such as {}-{}",
        preview::no_room(&plan),
        first.topic,
        first.partition
    );
    Err(Error::failure(cause)
        .help(format!("{}; the drain then continues", preview::MAKE_ROOM))
        .help("if replicas have just moved, repeat the command in a minute, when their files are deleted")
        .help(format!("or give up: ketcd cluster drain {broker} --undo")))
}

/// Without the dynamic settings, those that the broker has started with apply again.
async fn check_not_drained_by_file(cluster: &mut Cluster, broker: i32) -> Outcome {
    // A stopped broker cannot be asked, and its health will tell.
    let settings = cluster.describe_configs(&Resource::Broker(broker)).await.unwrap_or_default();
    for setting in settings {
        let is_drain = [DRAINING, LEAVING].contains(&setting.key.as_str());
        if is_drain && setting.source == ConfigSource::Start && setting.value.is_some_and(is_true) {
            return Err(Error::failure(format!("broker {broker} was started with {}=true", setting.key))
                .help("remove that from its file or environment, and restart it"));
        }
    }
    Ok(())
}

fn not_drained(drained: &Drained, replicas: bool) -> Error {
    let Drained { broker, waiting, .. } = drained;
    if replicas {
        let cause = format!("broker {broker} still has {}", count(*waiting, "replica"));
        return Error::new(ErrorKind::Temporary, cause)
            .help("the move continues without this command; to check again, repeat the command")
            .help("if it makes no progress: ketcd cluster health");
    }
    let cause = format!("broker {broker} still leads {}", count(*waiting, "partition"));
    Error::new(ErrorKind::Temporary, cause)
        .help("their other replicas are not in sync, not recovered or damaged: ketcd cluster health")
        .help("wait longer: --wait TIME; or give up: --undo")
}

/// Counts the leaderships and replicas of the broker.
fn drain_status(metadata: &MetadataResponse, broker: i32, replicas: bool) -> Drained {
    let partitions = || metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let led: Vec<_> = partitions().filter(|partition| partition.leader_id.0 == broker).collect();
    let shared = led.iter().filter(|partition| partition.replica_nodes.len() > 1).count();
    let held = replicas_on(metadata, broker);
    let waiting = if replicas { held } else { shared };
    Drained {
        broker,
        draining: true,
        leaders: led.len(),
        replicas: held,
        waiting,
        needed_logs: None,
        plan: None,
    }
}

/// The name of a partition that has a replica on the broker, and no leader.
fn first_leaderless(metadata: &MetadataResponse, broker: i32) -> Option<String> {
    metadata.topics.iter().find_map(|topic| {
        let mut leaderless = topic.partitions.iter().filter(|partition| partition.leader_id.0 < 0);
        let partition =
            leaderless.find(|partition| partition.replica_nodes.iter().any(|id| id.0 == broker))?;
        Some(format!("{}-{}", name_of(topic), partition.partition_index))
    })
}

/// The number of partitions with a replica on the broker.
pub(super) fn replicas_on(metadata: &MetadataResponse, broker: i32) -> usize {
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.filter(|one| one.replica_nodes.iter().any(|id| id.0 == broker)).count()
}

fn sentence(drained: &Drained, replicas: bool) -> String {
    let Drained { broker, draining, leaders, replicas: held, .. } = drained;
    if let Some(logs) = &drained.needed_logs {
        return format!("broker {broker} has no replicas, but keep its disks: it may have {logs}");
    }
    match (draining, leaders) {
        (false, leaders) => {
            format!("broker {broker} takes leaderships again; it leads {}", count(*leaders, "partition"))
        }
        (true, _) if replicas && *held == 0 => format!("broker {broker} is empty: it can be removed"),
        (true, _) if replicas => {
            format!("broker {broker} is being emptied; it has {}", count(*held, "replica"))
        }
        (true, 0) => format!(
            "broker {broker} is drained: it leads nothing, also after a restart, until `ketcd cluster drain \
             {broker} --undo`"
        ),
        (true, leaders) => format!(
            "broker {broker} is draining; it leads {} that no other broker can lead now",
            count(*leaders, "partition")
        ),
    }
}

#[cfg(test)]
mod tests {
    use ketcd_client::messages::BrokerId;
    use ketcd_client::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    #[test]
    fn drain_does_not_wait_for_partitions_without_other_replicas() {
        let partition = |leader: i32, replicas: &[i32]| {
            MetadataResponsePartition::default()
                .with_leader_id(BrokerId(leader))
                .with_replica_nodes(replicas.iter().copied().map(BrokerId).collect())
        };
        let partitions = vec![partition(1, &[1]), partition(1, &[1, 2]), partition(2, &[1, 2])];
        let metadata = MetadataResponse::default()
            .with_topics(vec![MetadataResponseTopic::default().with_partitions(partitions)]);
        let counts = |broker, replicas| {
            let drained = drain_status(&metadata, broker, replicas);
            (drained.leaders, drained.replicas, drained.waiting)
        };
        assert_eq!((counts(1, false), counts(2, false), counts(3, false)), ((2, 3, 1), (1, 2, 1), (0, 0, 0)));
        assert_eq!((counts(1, true), counts(2, true), counts(3, true)), ((2, 3, 3), (1, 2, 2), (0, 0, 0)));
    }
}
