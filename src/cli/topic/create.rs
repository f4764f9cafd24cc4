//! `ketcd topic create`: CreateTopics.

use ketcd_base::types::ids::encode_uuid;
use ketcd_client::messages::create_topics_request::CreatableTopic;
use ketcd_client::messages::create_topics_response::CreatableTopicResult;
use ketcd_client::requests::replicas::{MIN_IN_SYNC, min_isr_warning};
use ketcd_client::requests::topics::{self, new_topic};

use crate::prelude::*;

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

    let accepted = response.topics.iter().filter(|topic| topic.error_code == ErrorCode::None.code());
    warn_of_few_replicas(cluster, accepted).await;
    ended
}

/// Warns of each new topic that cannot take writes with `acks=all` yet, or that would stop taking them
/// without one more broker.
async fn warn_of_few_replicas(cluster: &mut Cluster, topics: impl Iterator<Item = &CreatableTopicResult>) {
    // The topics exist, so the command succeeds also if it cannot find out whether to warn.
    let Ok(running) = cluster.brokers().await else { return };

    for topic in topics {
        let setting = topic.configs.iter().flatten().find(|config| config.name.as_str() == MIN_IN_SYNC);
        let min_in_sync = setting.and_then(|setting| setting.value.as_ref()?.parse().ok());
        let replicas = usize::try_from(topic.replication_factor).ok();
        let Some((replicas, min_in_sync)) = replicas.zip(min_in_sync) else { continue };

        if let Some(warning) = few_replicas_warning(replicas, running.len(), min_in_sync) {
            message!("warning: topic {}: {warning}", topic.name.as_str());
        }
    }
}

/// The warning for a topic with this many `replicas`, in a cluster in which `brokers` brokers run.
fn few_replicas_warning(replicas: usize, brokers: usize, min_in_sync: usize) -> Option<String> {
    let running = brokers.min(replicas);
    let needed = min_in_sync.min(replicas);
    let state = format!(
        "the running brokers hold {running} of its {replicas} replicas, and {MIN_IN_SYNC} is {min_in_sync}"
    );

    if running < needed {
        Some(format!("{state}, so writes with acks=all fail until the offline brokers are back"))
    } else if running == needed && running < replicas {
        Some(format!(
            "{state}, so writes with acks=all fail if another broker stops before the offline ones are back"
        ))
    } else {
        min_isr_warning(replicas, min_in_sync)
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_says_whether_writes_fail_now_or_without_one_more_broker() {
        let warning =
            |replicas, brokers, min| few_replicas_warning(replicas, brokers, min).unwrap_or_default();

        assert!(warning(3, 1, 2).contains("fail until the offline brokers are back"));
        assert!(warning(3, 2, 2).contains("fail if another broker stops"));
        assert!(warning(2, 3, 2).contains("give it 3 replicas"));
        assert_eq!([warning(3, 3, 2), warning(3, 2, 1), warning(1, 1, 1)], ["", "", ""]);
    }
}
