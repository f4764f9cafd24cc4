//! `ketcd topic consume`: sends one long-polling Fetch to each leader and prints the records to stdout.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use bytes::Bytes;

use super::format::{Header, Pattern, RecordFormat, Shown, Text};
use super::member::Member;
use super::meter::Meter;
use crate::cli::client::by_leader;
use crate::cli::client::records::{fetch_request, records, timestamp, timestamp_type, version_max};
use crate::cli::client::start::Start;
use crate::cli::output::{Stdout, json_line};
use crate::cli::prelude::*;
use crate::cli::runtime::StopSignals;
use crate::protocol::batch::{BatchError, BatchHeader, split};
use crate::protocol::records::walk;

/// How long a broker may hold a fetch without data.
const WAIT: Duration = Duration::from_millis(500);
/// Pause before the next request after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Bytes requested from one partition at a time.
const PARTITION_BYTES: i32 = 1 << 20;

/// Options of `ketcd topic consume`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic consume hello --from start
  ketcd topic consume orders --group readers
  ketcd topic consume orders --from 10m --exit-at-end -o json
  ketcd topic consume orders --from -5 -e -f '%p:%o %T %k=%s\\n'

-f supports %t topic %p partition %o offset %T timestamp %k key %K its length %s value %S its length
%h headers %%, and \\n \\t \\r \\0 \\\\ \\xHH. A null key or value is printed as nothing and has length -1.")]
pub struct ConsumeArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Where to start: start, end, OFFSET, -N (the last N), @MILLIS, RFC 3339 time, or an age such as 10m
    #[arg(long, value_name = "WHERE", default_value = "end", allow_hyphen_values = true)]
    from: Start,
    /// The same as --from start
    #[arg(long, conflicts_with = "from")]
    from_beginning: bool,
    /// Read as a member of this group, and commit what is printed; --from applies where it has no offset
    #[arg(short = 'g', long, value_name = "GROUP", conflicts_with = "partition", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Only this partition (repeatable)
    #[arg(long, value_name = "N")]
    partition: Vec<i32>,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
    /// Stop at the offsets that are the end when the command starts
    #[arg(short = 'e', long)]
    exit_at_end: bool,
    /// Format of a record
    #[arg(short = 'f', long, value_name = "FORMAT", default_value = "%s\\n", value_parser = Pattern::parse)]
    format: Pattern,
    /// Output format
    #[arg(
        short = 'o',
        long = "output",
        value_name = "plain|json",
        value_enum,
        hide_possible_values = true,
        default_value_t = RecordFormat::Plain
    )]
    output: RecordFormat,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs the command.
pub async fn run(args: ConsumeArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.connect).await?;
    let topic = cluster.topic(&args.topic).await?;
    let from = if args.from_beginning { Start::Start } else { args.from };
    let places = from.resolve(&mut cluster, &topic, &args.partition).await?;
    let ends = places.iter().map(|(partition, place)| (*partition, place.end)).collect();
    let mut consumer = Consumer {
        topic,
        next: places.into_iter().map(|(partition, place)| (partition, place.offset)).collect(),
        ends: args.exit_at_end.then_some(ends),
        left: args.count.unwrap_or(u64::MAX),
        name: args.topic,
        pattern: args.format,
        format: args.output,
        out: output::stdout(),
        counted: Counted::default(),
        // The records themselves show the progress on a terminal.
        meter: Meter::start("consumed", std::io::stderr().is_terminal() && !std::io::stdout().is_terminal()),
        high_watermarks: BTreeMap::new(),
        says_that_it_waits: std::io::stderr().is_terminal() && !args.exit_at_end,
    };
    if let Some(group) = args.group {
        return in_group(consumer, Member::new(group, from), &mut cluster).await;
    }
    while !consumer.is_done() {
        // A broker that restarts is back soon; the offsets are kept in this process.
        retry(Some(cluster.timeout), async || consumer.round(&mut cluster).await).await?;
    }
    Ok(consumer.out.flush()?)
}

/// Reads the partitions that the group assigns, until the end or a signal. Then commits and leaves, so that the others take over at once.
async fn in_group(mut consumer: Consumer, mut member: Member, cluster: &mut Cluster) -> Outcome {
    let mut stop = StopSignals::new()?;
    let reading = async {
        loop {
            if let Some(offsets) = member.keep_up(cluster, &consumer.name).await? {
                // The topic may have new partitions.
                (consumer.next, consumer.topic) = (offsets, cluster.topic(&consumer.name).await?);
            }
            if consumer.is_done() {
                return Ok(());
            }
            retry(Some(cluster.timeout), async || consumer.round(cluster).await).await?;
            member.has_read(&consumer.next);
        }
    };
    let read: Outcome = tokio::select! {
        read = reading => read,
        _ = stop.recv() => Ok(()),
    };
    // A request may have been cut off.
    let left = async { member.leave(cluster.connect_again().await?, &consumer.name).await }.await;
    read.and(left)
}

/// What was printed.
#[derive(Debug, Default)]
struct Counted {
    records: u64,
    /// Of keys and values.
    bytes: u64,
}

struct Consumer {
    topic: MetadataResponseTopic,
    /// The offset to fetch next, by partition.
    next: BTreeMap<i32, i64>,
    /// Where to end, by partition.
    ends: Option<BTreeMap<i32, i64>>,
    /// Records left to print.
    left: u64,
    name: String,
    pattern: Pattern,
    format: RecordFormat,
    out: Stdout,
    counted: Counted,
    meter: Meter,
    /// As last fetched, by partition.
    high_watermarks: BTreeMap<i32, i64>,
    /// Until it has said so.
    says_that_it_waits: bool,
}

impl Consumer {
    fn is_done(&self) -> bool {
        self.left == 0 || self.ends.is_some() && !self.next.keys().any(|partition| self.wants(*partition))
    }

    fn wants(&self, partition: i32) -> bool {
        let Some(next) = self.next.get(&partition) else { return false };
        self.ends.as_ref().is_none_or(|ends| ends.get(&partition).is_some_and(|end| next < end))
    }

    /// Sends one fetch to every leader.
    async fn round(&mut self, cluster: &mut Cluster) -> Outcome {
        let mut requests = Vec::new();
        let leaders = by_leader(&self.topic);
        // With several leaders, one without data must not delay the others for long.
        let wait = if leaders.len() > 1 { WAIT / 4 } else { WAIT }.min(cluster.timeout / 2);
        for (leader, partitions) in leaders {
            let wanted = partitions.into_iter().filter(|partition| self.wants(*partition));
            let from = wanted.filter_map(|partition| Some((partition, *self.next.get(&partition)?)));
            let request = fetch_request(&self.topic, from, PARTITION_BYTES, wait);
            if request.topics.iter().any(|topic| !topic.partitions.is_empty()) {
                requests.push((leader, request));
            }
        }
        let mut is_stale = requests.is_empty();
        let mut lost = Ok(());
        for (_, answer) in cluster.ask_brokers(requests, version_max(&self.topic)).await {
            match answer {
                Ok(answer) => is_stale |= self.print(&answer)?,
                Err(error) if error.exit == Exit::Unreachable => {
                    eprintln!("{}; looking for another leader", error.cause);
                    lost = Err(error);
                }
                Err(error) => return Err(error),
            }
        }
        self.out.flush()?;
        self.report();
        if (is_stale || lost.is_err()) && !self.is_done() {
            tokio::time::sleep(RETRY_PAUSE).await;
            self.topic = cluster.topic(&self.name).await?;
        }
        lost
    }

    /// Tells a terminal how far the end is.
    fn report(&mut self) {
        let ends = self.ends.as_ref().unwrap_or(&self.high_watermarks);
        let unread = self
            .next
            .iter()
            .map(|(partition, next)| Some((ends.get(partition)? - next).max(0).unsigned_abs()));
        let unread = unread.sum::<Option<u64>>().map(|unread| unread.min(self.left));
        let Counted { records, bytes } = self.counted;
        self.meter.show(
            records,
            bytes,
            unread.filter(|unread| *unread > 0).map(|unread| (records, records + unread)),
        );
        if unread == Some(0) && self.left > 0 && std::mem::take(&mut self.says_that_it_waits) {
            let hint = if records == 0 { "; --from start reads earlier ones" } else { "" };
            eprintln!("at the end of {}: waiting for new records, until Ctrl-C{hint}", self.name);
        }
    }

    /// Prints a response. Returns true if the metadata is stale.
    fn print(&mut self, answer: &FetchResponse) -> Outcome<bool> {
        check("fetch", answer.error_code, None)?;
        let mut is_stale = false;
        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            let index = partition.partition_index;
            match ErrorCode::from_code(partition.error_code).unwrap_or(ErrorCode::UnknownServerError) {
                ErrorCode::None => self.print_partition(partition)?,
                // Retention deleted it, or it was never written.
                ErrorCode::OffsetOutOfRange => {
                    let offset = self.next.get(&index).copied().unwrap_or_default();
                    return Err(CliError::failure(format!("{}-{index} has no offset {offset}", self.name))
                        .help(format!("what there is: ketcd topic describe {}", self.name))
                        .help("begin elsewhere: --from start"));
                }
                error if error.retriable() => is_stale = true,
                error => {
                    let what = format_args!("fetch from {}-{index}", self.name);
                    return Err(CliError::from_code(what, error.code(), None));
                }
            }
        }
        Ok(is_stale)
    }

    fn print_partition(&mut self, data: &fetch_response::PartitionData) -> Outcome {
        let index = data.partition_index;
        let Some(next) = self.next.get(&index).copied() else { return Ok(()) };
        self.high_watermarks.insert(index, data.high_watermark);
        let mut position = next;
        for batch in split(data.records.as_ref().unwrap_or(&Bytes::new())) {
            let (header, batch) = match batch {
                Ok(batch) => batch,
                // A partial last batch is normal: the next fetch returns all of it.
                Err(BatchError::Truncated { .. }) => break,
                Err(error) => return Err(self.corrupt(index, position, error)),
            };
            if header.next_offset() <= next {
                continue;
            }
            if self.left == 0 {
                break;
            }
            let unprinted =
                if header.is_control() { None } else { self.print_batch(index, &header, &batch, next)? };
            position = unprinted.unwrap_or_else(|| header.next_offset());
            if unprinted.is_some() {
                break;
            }
        }
        self.next.insert(index, position);
        Ok(())
    }

    /// Prints the records of a batch from the offset `next` on, up to the limits. Returns the offset of the first record beyond them.
    fn print_batch(
        &mut self,
        partition: i32,
        header: &BatchHeader,
        batch: &Bytes,
        next: i64,
    ) -> Outcome<Option<i64>> {
        let end = self.ends.as_ref().and_then(|ends| ends.get(&partition).copied()).unwrap_or(i64::MAX);
        header.verify_crc(batch).map_err(|error| self.corrupt(partition, header.base_offset, error))?;
        let section =
            records(header, batch).map_err(|error| self.corrupt(partition, header.base_offset, error))?;
        for record in walk(&section, header.record_count) {
            let record = record.map_err(|error| self.corrupt(partition, header.base_offset, error))?;
            let offset = header.base_offset + i64::from(record.offset_delta);
            if offset < next {
                continue;
            }
            if offset >= end || self.left == 0 {
                return Ok(Some(offset));
            }
            let shown = Shown {
                topic: &self.name,
                partition,
                offset,
                timestamp: Some(timestamp(header, &record)).filter(|ms| *ms >= 0),
                timestamp_type: timestamp_type(header),
                key: record.key.map(Text),
                value: record.value.map(Text),
                headers: record
                    .headers()
                    .map(|one| Header { key: Text(one.key), value: one.value.map(Text) })
                    .collect(),
            };
            match self.format {
                RecordFormat::Plain => self.pattern.write(&shown, &mut self.out)?,
                RecordFormat::Json => json_line(&shown, &mut self.out)?,
            }
            self.left -= 1;
            self.counted.records += 1;
            self.counted.bytes +=
                [record.key, record.value].iter().flatten().map(|part| part.len() as u64).sum::<u64>();
        }
        Ok(None)
    }

    fn corrupt(&self, partition: i32, base_offset: i64, why: impl std::fmt::Display) -> CliError {
        CliError::failure(format!("{}-{partition}: batch at offset {base_offset}: {why}", self.name))
            .help("look at the broker's files: ketcd log verify DIR")
    }
}
