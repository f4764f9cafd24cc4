//! `ketcd topic create`: CreateTopics.

use crate::cli::prelude::*;
use crate::client::admin::topics::{self, new_topic};
use crate::client::messages::create_topics_request::CreatableTopic;
use crate::types::ids::encode_uuid;

/// Options of `ketcd topic create`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic create orders -p 12
  ketcd topic create orders -p 12 -r 3 -c retention.ms=86400000 -c compression.type=zstd
  ketcd topic create a b c --if-not-exists")]
pub struct CreateArgs {
    /// Names of the topics
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// Number of partitions; -1: the broker's num.partitions
    #[arg(short = 'p', long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    partitions: i32,
    /// Number of replicas of each partition; -1: the broker's default.replication.factor
    #[arg(
        short = 'r',
        long = "replication-factor",
        value_name = "N",
        default_value_t = -1,
        allow_negative_numbers = true
    )]
    replication_factor: i16,
    /// Topic configuration (repeatable)
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    configs: Vec<(String, String)>,
    /// Succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Only check whether the topic can be created
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// One created topic, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Created {
    name: String,
    id: Option<String>,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    created: bool,
}

/// Runs the command.
pub async fn run(args: CreateArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let topics = args
        .topics
        .iter()
        .map(|name| new_topic(name, args.partitions, args.replication_factor, &args.configs));
    create(&mut cluster, topics.collect(), args.if_not_exists, args.dry_run, args.common.output).await
}

/// Creates topics, or with `dry_run` only validates them, and prints the results.
pub async fn create(
    cluster: &mut Cluster,
    topics: Vec<CreatableTopic>,
    if_not_exists: bool,
    dry_run: bool,
    output: OutputArgs,
) -> Outcome {
    let response = topics::create(&mut cluster.first, topics, dry_run).await?;
    let results = response.topics.iter().map(|topic| {
        let exists = topic.error_code == ErrorCode::TopicAlreadyExists.code();
        if !exists || !if_not_exists {
            let what = format_args!("topic {:?} was not created", topic.name.as_str());
            cluster.check(what, topic.error_code, &topic.error_message)?;
        }
        Ok(Created {
            name: topic.name.to_string(),
            id: (!topic.topic_id.is_nil()).then(|| encode_uuid(topic.topic_id)),
            partitions: (topic.num_partitions >= 0).then_some(topic.num_partitions),
            replication_factor: (topic.replication_factor >= 0).then_some(topic.replication_factor),
            created: !exists && !dry_run,
        })
    });
    let (created, ended) = successes(results);
    output.print(&created, |format| match format {
        Format::Plain => Table::new(&["NAME"]).rows(&created, |topic| json!([topic.name])).render(format),
        _ => created.iter().map(|topic| sentence(topic, dry_run)).collect(),
    })?;
    ended
}

fn sentence(topic: &Created, dry_run: bool) -> String {
    let verb = match (topic.created, dry_run) {
        (true, _) => "created",
        (false, true) => "would create",
        (false, false) => "exists already:",
    };
    let partitions = topic.partitions.and_then(|n| usize::try_from(n).ok());
    let shape = partitions.map(|n| format!("  {}", count(n, "partition"))).unwrap_or_default();
    let replicas = topic.replication_factor.map(|n| format!("  replication factor {n}")).unwrap_or_default();
    format!("{verb} {}{shape}{replicas}", topic.name)
}
