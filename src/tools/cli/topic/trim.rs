//! `ketcd topic trim`: DeleteRecords.

use crate::admin::client::start::Start;
use crate::admin::topic::usage::UsageQuery;
use crate::cli::prelude::*;
use crate::cli::terminal::input::can_confirm;

/// Options of `ketcd topic trim`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic trim orders --before end --yes          # delete all records, keep the topic
  ketcd topic trim orders --before 7d --yes           # delete records older than seven days
  ketcd topic trim orders --partition 0 --before 1200 --yes")]
pub struct TrimArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// First offset to keep: OFFSET, end, -N (keep the last N), @MILLIS, RFC 3339 time, or an age such as 7d
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    before: Start,
    /// Only this partition (repeatable)
    #[arg(long, value_name = "N")]
    partition: Vec<i32>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// One partition, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Trimmed {
    partition: i32,
    start_offset: i64,
}

/// Runs the command.
pub async fn run(args: TrimArgs) -> Outcome {
    let what = format!("delete the first records of {}", args.topic);
    can_confirm(args.yes, &what)?;
    let mut cluster = connect(&args.common.connect).await?;
    let mut topic = cluster.topic(&args.topic).await?;
    let places = args.before.resolve(&mut cluster, &topic, &args.partition).await?;
    topic.partitions.retain(|partition| places.contains_key(&partition.partition_index));
    let bytes = UsageQuery { size: true, rate: None }.measure(&mut cluster, &[]).await.unwrap_or_default();
    for (index, place) in &places {
        let size = bytes.of(&args.topic, Some(*index)).size_bytes;
        let size =
            size.map(|size| format!(" (the replicas have {} now)", words::bytes(size))).unwrap_or_default();
        message!("{}-{index}: to delete the records before offset {}{size}", args.topic, place.offset);
    }
    super::tiers::mention_bucket(&mut cluster, &topic).await;
    confirm(args.yes, &what)?;
    let timeout_ms = cluster.timeout_ms();
    let request = |partitions: Vec<i32>| {
        let partitions = partitions.into_iter().map(|index| {
            let offset = places.get(&index).map_or(0, |place| place.offset);
            delete_records_request::DeleteRecordsPartition::default()
                .with_partition_index(index)
                .with_offset(offset)
        });
        let topic = delete_records_request::DeleteRecordsTopic::default().with_name(topic_name(&args.topic));
        let topics = vec![topic.with_partitions(partitions.collect())];
        DeleteRecordsRequest::default().with_timeout_ms(timeout_ms).with_topics(topics)
    };
    let mut trimmed = Vec::new();
    for response in cluster.call_leaders(&topic, request).await? {
        for result in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let what = format_args!("{}-{} was not trimmed", args.topic, result.partition_index);
            cluster.check(what, result.error_code, &None)?;
            trimmed.push(Trimmed { partition: result.partition_index, start_offset: result.low_watermark });
        }
    }
    trimmed.sort_by_key(|partition| partition.partition);
    args.common
        .output
        .list(&trimmed, Table::new(&["PARTITION", "START"]), |it| json!([it.partition, it.start_offset]))
}
