//! `ketcd cluster accept-loss`: gives up the records that no replica has, so that consumers go on and health
//! stops reporting them.

use delete_records_request::DeleteRecordsTopic;
use ketcd_client::reports::{LOSSES, LostRange};

use crate::prelude::*;
use crate::topic::trim::{check_given_up, giving_up};

/// Options of `ketcd cluster accept-loss`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster accept-loss --dry-run
  ketcd cluster accept-loss orders --yes

Damaged records are replaced by empty batches, and the leader keeps the old segment as *.log.damaged. It \
refuses if another replica has the records, or cannot be asked.")]
pub struct AcceptLossArgs {
    /// Only this topic
    #[arg(value_name = "TOPIC")]
    topic: Option<String>,
    /// Only list the offsets
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// One range, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct RangeOfBroker {
    broker: i32,
    #[serde(flatten)]
    range: LostRange,
}

/// Runs the command.
pub async fn run(args: AcceptLossArgs) -> Outcome {
    let mut cluster = if args.dry_run {
        connect(&args.common.connect).await?
    } else {
        connect_to_delete(&args.common.connect).await?
    };
    let ranges = lost_ranges(&mut cluster, args.topic.as_deref()).await?;

    args.common.output.list(
        &ranges,
        Table::new(&["TOPIC", "PARTITION", "BROKER", "OFFSETS", "STATE"]),
        |it| {
            let LostRange { topic, partition, offsets, is_damaged } = &it.range;
            let known = (!offsets.is_empty()).then(|| format!("{}-{}", offsets.start, offsets.end - 1));
            json!([topic, partition, it.broker, known, if *is_damaged { "damaged" } else { "lost" }])
        },
    )?;
    if args.dry_run || ranges.is_empty() {
        return Ok(());
    }

    if ranges.iter().any(|it| it.range.is_damaged) {
        message!(
            "warning: the end of a transaction may be among damaged records: see \
             docs/failures.md#records-are-corrupt"
        );
    }
    let all = count(ranges.len(), "range");
    confirm(args.yes, &format!("give up the lost and damaged records in {all}"))?;
    give_up(&mut cluster, &ranges).await?;
    message!("{all} given up");
    Ok(())
}

async fn lost_ranges(cluster: &mut Cluster, topic: Option<&str>) -> Outcome<Vec<RangeOfBroker>> {
    if let Some(topic) = topic {
        cluster.topic(topic).await?;
    }

    let mut ranges = Vec::new();
    for broker in cluster.brokers().await? {
        let mut listed = cluster.report_of(broker, &LOSSES, &()).await?;
        listed.retain(|range| topic.is_none_or(|topic| topic == range.topic.as_str()));
        ranges.extend(listed.into_iter().map(|range| RangeOfBroker { broker, range }));
    }
    Ok(ranges)
}

/// Asks the brokers to give up the lost and damaged records in `ranges`. Tries all ranges, and returns the
/// first refusal.
///
/// The requests are DeleteRecords, but they name no offset before which to delete. A tagged field of ketcd
/// names each range instead (see [`giving_up`]).
async fn give_up(cluster: &mut Cluster, ranges: &[RangeOfBroker]) -> Outcome {
    let topic = |RangeOfBroker { range, .. }: &RangeOfBroker| {
        let partition = giving_up(&range.offsets).with_partition_index(range.partition);
        DeleteRecordsTopic::default()
            .with_name(topic_name(range.topic.as_str()))
            .with_partitions(vec![partition])
    };
    let request = DeleteRecordsRequest::default().with_timeout_ms(cluster.timeout_ms());
    let by_broker = ranges.chunk_by(|one, other| one.broker == other.broker);
    let requests = by_broker.filter_map(|own| {
        Some((own.first()?.broker, request.clone().with_topics(own.iter().map(topic).collect())))
    });

    for (_, response) in cluster.call_brokers(requests.collect(), i16::MAX).await {
        for topic in response?.topics {
            topic.partitions.iter().try_for_each(|result| check_given_up(cluster, &topic.name, result))?;
        }
    }
    Ok(())
}
