//! `ketcd topic trim`: DeleteRecords.

use std::ops::Range;

use delete_records_request::DeleteRecordsPartition;
use delete_records_response::DeleteRecordsPartitionResult;
use ketcd_client::reports::{UNREADABLE_OFFSET, UNREADABLE_TAG};
use ketcd_client::requests::configs::{self, ConfigValue, Resource};
use ketcd_operations::client::start::{Position, Start};
use ketcd_operations::topic::trim::{self, Requests, Trimmed};
use ketcd_operations::topic::usage::UsageQuery;

use crate::prelude::*;
use crate::terminal::input::can_confirm;

/// Options of `ketcd topic trim`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic trim orders --before end --yes          # delete all records, keep the topic
  ketcd topic trim orders --before 7d --yes           # delete records older than seven days
  ketcd topic trim orders --partition 0 --before 1200 --yes
  ketcd topic trim orders --partition 0 --unreadable 200-399 --yes   # as cluster health prints it")]
pub struct TrimArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// First offset to keep: OFFSET, end, -N (keep the last N), @MILLIS, RFC 3339 time, or an age such as 7d
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, required_unless_present = "unreadable")]
    before: Option<Start>,
    /// Accept the loss of the records at these offsets that no replica and no bucket has, so that consumers
    /// skip them
    #[arg(
        long,
        value_name = "FIRST-LAST",
        value_parser = offsets,
        conflicts_with = "before",
        requires = "partition"
    )]
    unreadable: Option<Range<i64>>,
    /// Only this partition (repeatable)
    #[arg(long, value_name = "N")]
    partition: Vec<i32>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

fn offsets(text: &str) -> Result<Range<i64>, &'static str> {
    let range = text
        .split_once('-')
        .and_then(|(first, last)| Some(first.parse().ok()?..last.parse::<i64>().ok()?.checked_add(1)?));
    range.filter(|range| !range.is_empty()).ok_or("must be the first and the last offset, such as 200-399")
}

/// Runs the command.
pub async fn run(args: TrimArgs) -> Outcome {
    let which = if args.unreadable.is_some() { "give up the unreadable" } else { "delete the first" };
    let what = format!("{which} records of {}", args.topic);
    can_confirm(args.yes, &what)?;

    let mut cluster = connect_to_delete(&args.common.connect).await?;
    let mut topic = cluster.topic(&args.topic).await?;
    let requests = match &args.before {
        Some(before) => {
            trim::refuse_mirror(&mut cluster, &args.topic).await?;
            plan_trim(&mut cluster, &topic, before, &args).await?
        }
        None => plan_giving_up(&topic, &args)?,
    };
    topic.partitions.retain(|partition| requests.contains_key(&partition.partition_index));
    if args.before.is_some() {
        super::tiers::mention_bucket(&mut cluster, std::slice::from_ref(&topic)).await;
    }
    confirm(args.yes, &what)?;

    let results = trim::send(&mut cluster, &topic, &requests).await?;
    if args.unreadable.is_some() {
        results.iter().try_for_each(|result| check_given_up(&cluster, &args.topic, result))?;
    }
    let trimmed = Trimmed::all(&cluster, &topic, &results)?;

    if args.unreadable.is_some() {
        message!("The unreadable records are given up.");
    }
    args.common
        .output
        .list(&trimmed, Table::new(&["PARTITION", "START"]), |it| json!([it.partition, it.start_offset]))
}

async fn plan_trim(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    before: &Start,
    args: &TrimArgs,
) -> Outcome<Requests> {
    let places = before.resolve_for_deletion(cluster, topic, &args.partition).await?;
    let bytes = UsageQuery { size: true, rate: None }
        .measure(cluster, std::slice::from_ref(topic))
        .await
        .unwrap_or_default();

    // The user may not be allowed to read the settings. They are only needed for notes.
    let settings = cluster.describe_configs(&Resource::Topic(args.topic.clone())).await.unwrap_or_default();
    let segment_bytes = configs::number(&settings, "segment.bytes").map(|bytes| bytes as u64);

    let mut requests = Requests::new();
    let mut may_free_nothing = false;
    for (index, place) in places {
        let size = bytes.of(&args.topic, Some(index)).size_bytes;
        let replicas =
            topic.partitions.iter().find(|it| it.partition_index == index).map(|it| it.replica_nodes.len());
        let log_bytes = size.zip(replicas).and_then(|(size, replicas)| size.checked_div(replicas as u64));
        may_free_nothing |= log_bytes
            .zip(segment_bytes)
            .is_some_and(|(log, segment)| ends_in_first_segment(&place, log, segment));

        let size =
            size.map(|size| format!(" (the replicas have {} now)", words::bytes(size))).unwrap_or_default();
        message!("{}-{index}: to delete the records before offset {}{size}", args.topic, place.offset);
        let request = match before {
            Start::End => trim::emptying(place.offset),
            _ => trim::before(place.offset),
        };
        requests.insert(index, request);
    }

    if let Some(segment_bytes) = segment_bytes
        && may_free_nothing
    {
        message!(
            "note: this may free no disk space, because brokers remove only whole segments of up to {}. A \
             later offset frees more, and on a full disk --before end frees all.",
            words::bytes(segment_bytes)
        );
    }
    note_uncommitted_records(topic, &requests, &settings);
    Ok(requests)
}

/// With too few in-sync replicas the high watermark stands still, while the leader may go on taking records
/// with `acks=1`. Kafka's protocol cannot delete those, so a leader that is full of them needs another step.
fn note_uncommitted_records(topic: &MetadataResponseTopic, requests: &Requests, settings: &[ConfigValue]) {
    let min_in_sync = configs::number(settings, "min.insync.replicas").unwrap_or(1) as usize;
    let mut trimmed = topic.partitions.iter().filter(|it| requests.contains_key(&it.partition_index));
    if trimmed.any(|it| it.isr_nodes.len() < min_in_sync.min(it.replica_nodes.len())) {
        message!(
            "note: too few replicas are in sync, so records that were written with acks=0 or acks=1 since \
             then are not deleted. To delete those too, run `ketcd topic alter {} -c min.insync.replicas=1`, \
             trim again, and then set it back to {min_in_sync}.",
            name_of(topic)
        );
    }
}

/// Whether the records before `place` probably fill less than one segment. Kafka's protocol does not tell
/// where segments end.
fn ends_in_first_segment(place: &Position, log_bytes: u64, segment_bytes: u64) -> bool {
    if place.offset <= place.start || place.offset >= place.end {
        return false;
    }
    let deleted_part = (place.offset - place.start) as f64 / (place.end - place.start) as f64;
    deleted_part * (log_bytes as f64) < segment_bytes as f64
}

fn plan_giving_up(topic: &MetadataResponseTopic, args: &TrimArgs) -> Outcome<Requests> {
    let offsets = args.unreadable.clone().unwrap_or_default();
    let mut requests = Requests::new();
    for &index in &args.partition {
        if topic.partitions.iter().all(|partition| partition.partition_index != index) {
            return Err(Error::invalid(format!("topic {} has no partition {index}", args.topic)));
        }
        message!(
            "{}-{index}: to give up the records from offset {} to {} that cannot be read; consumers then \
             skip them",
            args.topic,
            offsets.start,
            offsets.end - 1
        );
        requests.insert(index, giving_up(&offsets));
    }
    Ok(requests)
}

/// The request for one partition to give up its unreadable records within `offsets`.
pub(crate) fn giving_up(offsets: &Range<i64>) -> DeleteRecordsPartition {
    DeleteRecordsPartition::default()
        .with_offset(UNREADABLE_OFFSET)
        .with_unknown_tagged_field(UNREADABLE_TAG, json!(offsets).to_string().into())
}

/// Fails if such a request was refused.
pub(crate) fn check_given_up(
    cluster: &Cluster,
    topic: &str,
    result: &DeleteRecordsPartitionResult,
) -> Outcome {
    let what = format!("{topic}-{} was not trimmed", result.partition_index);
    if result.error_code == ErrorCode::OffsetOutOfRange.code() {
        return Err(Error::failure(format!(
            "{what}: these offsets do not cover a range of unreadable records"
        ))
        .help("ketcd cluster health prints the range"));
    }

    let reason = result.unknown_tagged_fields.get(&UNREADABLE_TAG);
    cluster.check(
        what,
        result.error_code,
        &reason.map(|text| String::from_utf8_lossy(text).into_owned().into()),
    )
}
