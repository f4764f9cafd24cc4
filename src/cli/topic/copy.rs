//! `ketcd topic copy`: writes a range of one topic's records to another topic, also in another cluster.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use futures_util::FutureExt as _;
use ketcd_base::types::Clock;
use ketcd_operations::client::offsets::Isolation;
use ketcd_operations::client::range::{RangeEnds, RecordRange};
use ketcd_operations::client::records::Acks;
use ketcd_operations::client::start::{Position, Start};
use ketcd_operations::group::committed::{commit, committed};
use ketcd_operations::group::members::describe;
use ketcd_protocol::records::compression::Codec;
use ketcd_records::produce::copy::TopicCopy;
use ketcd_records::produce::sender::Written;
use ketcd_records::produce::{Producer, Settings, records};

use super::meter::Meter;
use crate::client::other_cluster::OtherCluster;
use crate::prelude::*;
use crate::signals::StopSignals;
use crate::terminal::input::codec;

/// The most bytes of a batch before compression.
const BATCH_BYTES: usize = 512 << 10;
/// The shortest time between two commits while the copy runs.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Options of `ketcd topic copy`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic copy orders orders-staging --from 2h --until 1h
  ketcd topic copy orders.failed orders --group replay --new-timestamps
  ketcd topic copy orders orders -b prod:9092 --to staging:9092 --to-config staging.properties

Records keep their keys, headers and timestamps, and get new offsets. Only committed records are copied. A \
record keeps its partition if both topics have equally many; otherwise its key decides.")]
pub struct CopyArgs {
    /// The topic to read
    #[arg(value_name = "SOURCE")]
    source: String,
    /// The topic to write, which must exist
    #[arg(value_name = "TARGET")]
    target: String,
    /// Where to start: start, OFFSET, -N (the last N), @MILLIS, RFC 3339 time, or an age such as 10m
    #[arg(long, value_name = "WHERE", default_value = "start", allow_hyphen_values = true)]
    from: Start,
    /// Stop before this position, or at the end that the source has when the command starts
    #[arg(long, value_name = "WHERE", default_value = "end", allow_hyphen_values = true)]
    until: Start,
    /// Take a time as the offset of the first record that is not older, as --group does. This is faster, but
    /// misses records whose timestamps are out of order
    #[arg(long)]
    in_order: bool,
    /// Only this partition of the source (repeatable)
    #[arg(short = 'p', long, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Go on from this group's offsets, and commit what the target has acknowledged; --from applies to
    /// partitions without a committed offset
    #[arg(short = 'g', long, value_name = "GROUP", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Give the records the present time instead of their own timestamps
    #[arg(long)]
    new_timestamps: bool,
    /// Compression of batches
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = codec)]
    compression: Codec,
    /// Brokers of the target, if it is in another cluster: HOST[:PORT], separated by commas
    #[arg(long, value_name = "HOST:PORT")]
    to: Option<String>,
    /// File with the client settings for that cluster: bootstrap.servers, security.protocol, sasl.*, ssl.*
    #[arg(long, value_name = "FILE")]
    to_config: Option<PathBuf>,
    #[command(flatten)]
    common: CommonArgs,
}

/// What was written, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Copied<'a> {
    source: &'a str,
    target: &'a str,
    records: u64,
    keeps_partitions: bool,
    partitions: Vec<Written>,
}

/// Runs the command.
pub async fn run(args: CopyArgs) -> Outcome {
    let range = RecordRange::new(args.from, args.until, args.in_order || args.group.is_some())?;
    let mut source = connect(&args.common.connect).await?;
    source.isolation = Isolation::ReadCommitted;
    let (topic, next, ends) =
        retry_with_failover(source.timeout, async || args.offsets(&range, &mut source).await).await?;

    let settings = args.settings();
    let mut target = args.connect_to_target().await?;
    args.check_target(&source, &mut target).await?;
    let producer = Producer::open(target, &settings).await?;
    ends.notes.iter().for_each(|note| message!("note: {note}"));
    let mut copy = TopicCopy::new(topic, next, ends.offsets, range.times(), producer);
    args.copy_and_commit(&mut copy, &mut source)
        .await
        .map_err(|error| with_help_for_copy(error, format!("written: {}", records(&copy.written()))))?;

    let partitions = copy.written();
    let copied = Copied {
        source: &args.source,
        target: &args.target,
        records: partitions.iter().map(|written| written.records).sum(),
        keeps_partitions: copy.keeps_partitions(),
        partitions,
    };
    args.common.output.print(&copied, |_| {
        let placed = if copied.keeps_partitions { "" } else { ", partitioned by their keys" };
        message!("copied {} from {} to {}{placed}", records(&copied.partitions), args.source, args.target);
        Screen::default()
    })
}

/// Replaces the help that is meant for producers, and adds the line that says what was `written`.
fn with_help_for_copy(mut error: Error, written: String) -> Error {
    error.remedies.retain(|remedy| *remedy != written);
    match error.code {
        Some(ErrorCode::InvalidRecord) => error.remedies.clear(),
        Some(ErrorCode::InvalidTimestamp) => {
            error.remedies = vec!["give the records the present time: --new-timestamps".to_owned()];
        }
        Some(ErrorCode::MessageTooLarge) => {
            error.remedies.push("if the source's records are compressed, add -z zstd".to_owned());
        }
        _ => {}
    }
    error.help(written)
}

type PartitionOffsets = BTreeMap<i32, i64>;

impl CopyArgs {
    fn settings(&self) -> Settings {
        Settings {
            topic: self.target.clone(),
            partition: None,
            keep_partitions: false,
            headers: Vec::new(),
            new_timestamps: self.new_timestamps,
            compression: self.compression,
            acks: Acks::All,
            batch_bytes: BATCH_BYTES,
            idempotent: true,
            warn: |text| message!("warning: {text}"),
        }
    }

    async fn connect_to_target(&self) -> Outcome<Cluster> {
        let target = OtherCluster {
            role: "target",
            option: "to",
            brokers: self.to.as_deref(),
            config: self.to_config.as_ref(),
            settings: &OnceLock::new(),
            mark: |error| Error { cause: format!("the target: {}", error.cause), ..error },
        };
        if target.is_given() {
            target.connection(self.common.connect.timeout)?.await
        } else {
            connect(&self.common.connect).await
        }
    }

    /// Returns the source topic, and the offsets at which the copy of each partition begins and ends.
    async fn offsets(
        &self,
        range: &RecordRange,
        source: &mut Cluster,
    ) -> Outcome<(MetadataResponseTopic, PartitionOffsets, RangeEnds)> {
        let topic = source.topic(&self.source).await?;
        let ends = range.ends(source, &topic, &self.partition).await?;
        // An open transaction must not move the beginning back, because the group commits it.
        source.isolation = Isolation::ReadUncommitted;
        let from = range.from.resolve(source, &topic, &self.partition).await;
        source.isolation = Isolation::ReadCommitted;
        let from = from?;
        let mut of_group = self.offsets_of_group(source).await?;

        let next = from.iter().map(|(index, from)| {
            self.first_offset(*index, from, of_group.remove(index)).map(|offset| (*index, offset))
        });
        Ok((topic, next.collect::<Outcome<_>>()?, ends))
    }

    /// Returns the offset at which the copy of a partition begins. It must lie in the log, because the group
    /// commits it, and would skip the records that are later written before it.
    fn first_offset(&self, partition: i32, from: &Position, committed: Option<i64>) -> Outcome<i64> {
        let source = &self.source;
        let Position { start, end, .. } = *from;
        let offset = committed.unwrap_or_else(|| from.offset.min(end));
        if (start..=end).contains(&offset) {
            return Ok(offset);
        }

        let cause = format!("{source}-{partition} has no offset {offset}: its log is from {start} to {end}");
        let help = if let Some(group) = &self.group
            && committed.is_some()
        {
            format!("move the group: ketcd group seek {group} --topic {source} --to-earliest")
        } else {
            "begin elsewhere: --from start".to_owned()
        };
        Err(Error::failure(cause).help(help))
    }

    /// Refuses a target that does not exist, or that is the source itself. Both are usually typing errors.
    async fn check_target(&self, source: &Cluster, target: &mut Cluster) -> Outcome {
        target.topic(&self.target).await?;
        if self.source == self.target && source.metadata.cluster_id == target.metadata.cluster_id {
            let cause = format!("topic {:?} would be copied into itself", self.source);
            return Err(Error::invalid(cause).help("name another topic, or another cluster: --to HOST:PORT"));
        }
        Ok(())
    }

    /// Members of the group would overwrite the copy's commits, so the group must have none.
    async fn offsets_of_group(&self, source: &mut Cluster) -> Outcome<PartitionOffsets> {
        let Some(name) = &self.group else { return Ok(PartitionOffsets::new()) };
        if let Some(group) = describe(source, name).await? {
            group.refuse_if_active("copied")?;
        }
        let mut offsets = committed(source, name).await?.remove(&self.source).unwrap_or_default();
        offsets.retain(|_, offset| *offset >= 0);
        Ok(offsets)
    }

    /// Copies until the end, an error or a signal. In each case the group then has what was acknowledged.
    async fn copy_and_commit(&self, copy: &mut TopicCopy<'_>, source: &mut Cluster) -> Outcome {
        // A group that may not commit is found out before any record is written.
        self.commit(copy, source).await?;

        let mut stop = StopSignals::new()?;
        let mut meter = Meter::start("copied", std::io::stderr().is_terminal());
        let clock = Clock::system();
        let mut committed_at = clock.moment();
        let mut copied = Ok(());
        while copied.is_ok() && !copy.is_done() {
            copied = copy.round(source).await;
            meter.show(copy.sent().records, copy.sent().bytes, None);

            // A signal ends the copy only between two rounds, when every record that was sent is
            // acknowledged.
            if stop.recv().now_or_never().is_some() && !copy.is_done() {
                copied = copied.and(Err(Error::failure("the copy was interrupted")));
            }
            if copied.is_ok() && clock.moment() - committed_at >= COMMIT_INTERVAL {
                copied = self.commit(copy, source).await;
                committed_at = clock.moment();
            }
        }
        let committed = self.commit(copy, source).await;
        copied.and(committed)
    }

    async fn commit(&self, copy: &TopicCopy<'_>, source: &mut Cluster) -> Outcome {
        let Some(group) = &self.group else { return Ok(()) };
        commit(source, group, &[(self.source.clone(), copy.acknowledged().clone())].into()).await
    }
}
