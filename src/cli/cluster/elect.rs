//! `ketcd cluster elect`: elections of preferred leaders, and unclean ones (KIP-460).

use crate::prelude::*;

/// `ElectionType` on the wire.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Options of `ketcd cluster elect`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster elect
  ketcd cluster elect orders payments
  ketcd cluster elect orders --partition 3 --unclean

The preferred leader is the first replica of a partition. ketcd also elects it on its own: \
auto.leader.rebalance.enable.")]
pub struct ElectArgs {
    /// Names of topics [default: all partitions that need it]
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Only these partitions of the topic, separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', requires = "topics")]
    partition: Vec<i32>,
    /// Unclean leader election: elect an out-of-sync replica if no other is left; records that only the
    /// offline replicas have are lost
    #[arg(long)]
    unclean: bool,
    /// Do not ask for confirmation of --unclean
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// One partition, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Election {
    topic: String,
    partition: i32,
    elected: bool,
    leader: Option<i32>,
}

/// Runs the command.
pub async fn run(args: ElectArgs) -> Outcome {
    let mut cluster = if args.unclean {
        connect_and_confirm(&args.common.connect, args.yes, "elect leaders that may lack records").await?
    } else {
        connect(&args.common.connect).await?
    };

    let mut partitions = Vec::new();
    for name in &args.topics {
        let topic = cluster.topic(name).await?;
        let mut indexes: Vec<i32> = topic.partitions.iter().map(|one| one.partition_index).collect();
        if !args.partition.is_empty() {
            indexes.clone_from(&args.partition);
        }
        partitions.push(
            elect_leaders_request::TopicPartitions::default()
                .with_topic(topic_name(name))
                .with_partitions(indexes),
        );
    }

    let request = ElectLeadersRequest::default()
        .with_election_type(if args.unclean { UNCLEAN } else { PREFERRED })
        .with_topic_partitions((!partitions.is_empty()).then_some(partitions))
        .with_timeout_ms(cluster.timeout_ms());
    let response = cluster.ask(&request).await?;
    cluster.check("no leader was elected", response.error_code, &None)?;

    let results = response.replica_election_results.iter().flat_map(|topic| {
        topic.partition_result.iter().map(|result| {
            let topic = topic.topic.to_string();
            let partition = result.partition_id;
            let elected = result.error_code == ErrorCode::None.code();
            if result.error_code != ErrorCode::ElectionNotNeeded.code() {
                let what = format_args!("{topic}-{partition} has no new leader");
                cluster.check(what, result.error_code, &result.error_message)?;
            }
            Ok(Election { topic, partition, elected, leader: None })
        })
    });
    let (mut elections, ended) = successes(results);
    elections.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));

    let names: Vec<&str> = elections.iter().map(|one| one.topic.as_str()).collect();
    cluster.refresh(Some(&names), false).await?;
    for one in &mut elections {
        let partitions = cluster.known_topic(&one.topic).map(|topic| topic.partitions).unwrap_or_default();
        let partition = partitions.iter().find(|partition| partition.partition_index == one.partition);
        one.leader = partition.map(|partition| partition.leader_id.0).filter(|leader| *leader >= 0);
    }

    args.common.output.print(&elections, |format| {
        let elected: Vec<&Election> = elections.iter().filter(|one| one.elected).collect();
        if format != Format::Plain {
            message!("{} elected", count(elected.len(), "leader"));
        }
        if elected.is_empty() {
            return Screen::default();
        }
        let table = Table::new(&["TOPIC", "PARTITION", "LEADER"]);
        table.rows(elected, |one| json!([one.topic, one.partition, one.leader])).render(format)
    })?;
    ended
}
