//! Creates the topic of a run, and defines the options that all runs share.

use std::time::Duration;

use ketcd_client::requests::topics::{self, new_topic};
use ketcd_operations::client::offsets::END;

use crate::prelude::*;

pub const DEFAULT_TOPIC: &str = "ketcd-perf";

/// Options of every `ketcd perf` command.
#[derive(Debug, Clone, clap::Args)]
pub struct RunArgs {
    /// Name of the topic; it is created if it does not exist
    #[arg(long, value_name = "TOPIC", default_value = DEFAULT_TOPIC)]
    pub topic: String,
    /// Number of partitions, if the topic is created
    #[arg(short = 'p', long, value_name = "N", default_value_t = 1)]
    pub partitions: i32,
    /// Number of replicas, if the topic is created; -1: the broker's default
    #[arg(short = 'r', long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    pub replication_factor: i16,
    /// Topic configuration, if the topic is created (repeatable)
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    pub configs: Vec<(String, String)>,
    /// Delete the topic afterwards
    #[arg(long)]
    pub delete: bool,
    /// Duration of the measurement
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime::parse_duration)]
    pub duration: Duration,
    /// Duration of the warm-up, which is not measured
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = humantime::parse_duration)]
    pub warmup: Duration,
    /// Process id of a broker on this machine, to report its CPU and memory
    #[arg(long, value_name = "PID")]
    pub pid: Option<u32>,
    /// Where to connect.
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// How to print.
    #[command(flatten)]
    pub output: OutputArgs,
}

/// The topic of the run, created if missing, with a leader for every partition.
pub async fn topic(cluster: &mut Cluster, args: &RunArgs) -> Outcome<MetadataResponseTopic> {
    ensure(cluster, new_topic(&args.topic, args.partitions, args.replication_factor, &args.configs)).await
}

/// Creates the topic if it is missing, and waits until the leaders of all its partitions respond.
pub async fn ensure(
    cluster: &mut Cluster,
    topic: create_topics_request::CreatableTopic,
) -> Outcome<MetadataResponseTopic> {
    let name = topic.name.to_string();
    for result in topics::create(&mut cluster.first, vec![topic], false).await?.topics {
        if result.error_code != ErrorCode::TopicAlreadyExists.code() {
            let what = format_args!("topic {name:?} was not created");
            cluster.check(what, result.error_code, &result.error_message)?;
        }
    }
    retry(Some(cluster.timeout), async || {
        // A broker may not know a new topic yet.
        let unknown = |error| Error { kind: ErrorKind::Temporary, ..error };
        let topic = cluster.topic(&name).await.map_err(unknown)?;
        if topic.partitions.is_empty() || topic.partitions.iter().any(|partition| partition.leader_id.0 < 0) {
            let why = format!("topic {name:?} has partitions without leader");
            return Err(Error::new(ErrorKind::Temporary, why).at(cluster.address()));
        }
        // Apache Kafka returns leaders that do not lead yet, or do not know the topic yet.
        cluster.offsets(&topic, END).await.map_err(unknown)?;
        Ok(topic)
    })
    .await
}

/// The partition for connection number `connection`, round robin.
pub fn partition_of(topic: &MetadataResponseTopic, connection: u32) -> i32 {
    let partitions = u32::try_from(topic.partitions.len()).unwrap_or(1).max(1);
    i32::try_from(connection % partitions).unwrap_or(0)
}
