//! `ketcd topic consume`: prints the records of a topic to stdout.

pub(super) mod decoding;
pub mod format;
mod idle;
mod leaderless;
mod member;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use clap::builder::ArgPredicate;
use ketcd_base::types::{Clock, Moment};
use ketcd_operations::client::no_leader;
use ketcd_operations::client::offsets::Isolation;
use ketcd_operations::client::range::{ALL_TIMES, RecordRange};
use ketcd_operations::client::start::Start;
use ketcd_records::format::Pattern;
use ketcd_records::printer::{Decoding, Printer};
use ketcd_records::reading::TopicReader;

use self::decoding::DecodeArgs;
use self::format::RecordFormat;
use self::idle::{IdleTimeout, Round};
use self::leaderless::Leaderless;
use self::member::Member;
use super::meter::Meter;
use crate::prelude::*;
use crate::signals::StopSignals;

/// Options of `ketcd topic consume`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic consume hello --from start
  ketcd topic consume orders --from 2h --until 1h -o json
  ketcd topic consume orders --group readers --read-committed --decode --schema-registry http://localhost:8081
  ketcd topic consume orders --from -5 -e -f '%p:%o %T %k=%s\\n'

-f supports %t topic %p partition %o offset %T timestamp %k key %K its length %s value %S its length \
%h headers %%, and \\n \\t \\r \\0 \\\\ \\xHH. A null key or value is printed as nothing and has length -1. \
On a terminal, control characters in records are escaped; a pipe or a file gets the bytes as they are.")]
pub struct ConsumeArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// Where to start: start, end, OFFSET, -N (the last N), @MILLIS, RFC 3339 time, or an age such as 10m
    #[arg(
        long,
        value_name = "WHERE",
        default_value = "end",
        default_value_if("until", ArgPredicate::IsPresent, "start"),
        allow_hyphen_values = true
    )]
    pub from: Start,
    /// Stop before this position, or at the end that the topic has when the command starts; --from is then
    /// start by default
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    pub until: Option<Start>,
    /// Take a time as the offset of the first record that is not older, as --group does. This is faster, but
    /// misses records whose timestamps are out of order
    #[arg(long, requires = "until")]
    pub in_order: bool,
    /// The same as --from start
    #[arg(long, conflicts_with = "from")]
    pub from_beginning: bool,
    /// Read as a member of this group, and commit what is printed; --from applies to partitions without a
    /// committed offset
    #[arg(
        short = 'g',
        long,
        value_name = "GROUP",
        conflicts_with = "partition",
        value_parser = clap::builder::NonEmptyStringValueParser::new()
    )]
    pub group: Option<String>,
    /// Only this partition (repeatable)
    #[arg(short = 'p', long, value_name = "N", value_delimiter = ',')]
    pub partition: Vec<i32>,
    /// Stop after this many records
    #[arg(short = 'n', short_alias = 'c', long, value_name = "N")]
    pub count: Option<u64>,
    /// Stop after the records that exist when the command starts
    #[arg(short = 'e', long)]
    pub exit_at_end: bool,
    /// Stop when no record has come for this long, such as 10s
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub idle_timeout: Option<Duration>,
    /// Leave out aborted transactions, and stop before open ones, as isolation.level=read_committed does
    #[arg(long)]
    pub read_committed: bool,
    #[command(flatten)]
    pub decode: DecodeArgs,
    /// Format of a record
    #[arg(short = 'f', long, value_name = "FORMAT", default_value = "%s\\n", value_parser = Pattern::parse)]
    pub format: Pattern,
    /// Output format
    #[arg(short, long, value_name = "plain|json", default_value = "plain", hide_possible_values = true)]
    pub output: RecordFormat,
    #[command(flatten)]
    pub connect: ConnectArgs,
}

/// kcat and rpk begin at the start.
const NOTHING_BEFORE_END: &str = "warning: reading begins at the end of the topic, where -e stops it; --from \
    start reads the records before it";

impl ConsumeArgs {
    /// The other options have their defaults.
    pub fn new(topic: String, format: Pattern, connect: ConnectArgs) -> Self {
        Self {
            topic,
            from: Start::End,
            until: None,
            in_order: false,
            from_beginning: false,
            group: None,
            partition: Vec::new(),
            count: None,
            exit_at_end: false,
            idle_timeout: None,
            read_committed: false,
            decode: DecodeArgs::default(),
            format,
            output: RecordFormat::Plain,
            connect,
        }
    }

    /// Says what was understood of options that mean something else in kcat and rpk.
    fn explain_habits(&self) {
        let constant = self.format.constant().map(String::from_utf8_lossy);
        if let Some(text) = constant.filter(|text| text.contains(char::is_alphanumeric)) {
            message!(
                "warning: --format has no field such as %s, so each record is printed as {text:?}; -o json \
                 prints JSON"
            );
        }
        if self.count == Some(0) {
            message!("warning: a count of 0 reads no record; without --count there is no limit");
        }
        if self.exit_at_end && self.from == Start::End && !self.from_beginning && self.group.is_none() {
            message!("{NOTHING_BEFORE_END}");
        }
    }
}

/// Runs the command.
pub async fn run(args: ConsumeArgs) -> Outcome {
    args.explain_habits();
    let topic = args.topic.clone();
    // A script must not take the records of the other partitions for the whole topic.
    match print_records(args).await?.unread_partition {
        Some(partition) => Err(no_leader(&topic, partition)),
        None => Ok(()),
    }
}

pub struct Printed {
    pub records: u64,
    /// A partition whose records are missing because it has had no leader.
    pub unread_partition: Option<i32>,
}

pub async fn print_records(args: ConsumeArgs) -> Outcome<Printed> {
    let from = if args.from_beginning { Start::Start } else { args.from };
    let is_in_order = args.in_order || args.group.is_some();
    let range = args.until.map(|until| RecordRange::new(from, until, is_in_order)).transpose()?;
    let from = range.map_or(from, |range| range.from);

    let decoding = args.decode.decoding()?;
    let isolation = args.connect.security.isolation()?;
    let mut cluster = connect(&args.connect).await?;
    cluster.isolation = if args.read_committed { Isolation::ReadCommitted } else { isolation };
    let places = retry_with_failover(cluster.timeout, async || {
        let topic = cluster.topic(&args.topic).await?;
        from.resolve_available(&mut cluster, &topic, &args.partition).await
    });
    let places = places.await?;
    let topic = cluster.known_topic(&args.topic)?;

    let all: Vec<_> = topic.partitions.iter().map(|partition| partition.partition_index).collect();
    let wanted = if args.partition.is_empty() { &all } else { &args.partition };
    let leaderless = Leaderless::new(from, wanted, &places);
    if leaderless.first().is_some() {
        message!("warning: partitions are not read while they have no leader: see ketcd cluster health");
    }

    let ends = match range {
        Some(range) => Some(ends_of(&range, &args.topic, &args.partition, &mut cluster).await?),
        None => args.exit_at_end.then(|| places.iter().map(|(partition, it)| (*partition, it.end)).collect()),
    };
    let next = places.into_iter().map(|(partition, place)| (partition, place.offset)).collect();
    let printer = Printer {
        left: args.count.unwrap_or(u64::MAX),
        pattern: (args.output == RecordFormat::Plain).then_some(args.format),
        decoding: if args.group.is_some() { decoding.map(Decoding::for_group) } else { decoding },
        out: output::stdout(),
        is_terminal: std::io::stdout().is_terminal(),
        records: 0,
        bytes: 0,
    };
    let mut consumer = Consumer {
        reader: TopicReader::new(topic, next, ends, printer).within(range.map_or(ALL_TIMES, |it| it.times())),
        // The records themselves show the progress on a terminal.
        meter: Meter::start("consumed", std::io::stderr().is_terminal() && !std::io::stdout().is_terminal()),
        says_that_it_waits: std::io::stderr().is_terminal()
            && !args.exit_at_end
            && args.until.is_none()
            && args.idle_timeout.is_none(),
        idle: args.idle_timeout.map(|limit| IdleTimeout::new(limit, cluster.timeout)),
    };

    let leaderless = match args.group {
        Some(group) => in_group(&mut consumer, Member::new(group, from), &mut cluster).await?,
        None => without_group(&mut consumer, leaderless, &mut cluster).await?,
    };
    let Printer { records, left, .. } = consumer.reader.sink;
    Ok(Printed { records, unread_partition: if left > 0 { leaderless } else { None } })
}

/// Finds the offset at which `range` ends in each partition.
async fn ends_of(
    range: &RecordRange,
    topic: &str,
    partitions: &[i32],
    cluster: &mut Cluster,
) -> Outcome<BTreeMap<i32, i64>> {
    let ends = retry_with_failover(cluster.timeout, async || {
        let topic = cluster.topic(topic).await?;
        range.ends(cluster, &topic, partitions).await
    });
    let ends = ends.await?;
    ends.notes.iter().for_each(|note| message!("note: {note}"));
    Ok(ends.offsets)
}

/// Reads until the end. Returns a partition that has had no leader.
async fn without_group(
    consumer: &mut Consumer,
    mut leaderless: Leaderless,
    cluster: &mut Cluster,
) -> Outcome<Option<i32>> {
    while !consumer.is_done() {
        for (partition, position) in leaderless.take_available(cluster, &consumer.reader.name).await? {
            consumer.reader.add(partition, position);
        }
        consumer.print(cluster).await?;
    }
    Ok(leaderless.first())
}

/// Reads the partitions that the group assigns, until the end or a signal. Then commits and leaves, so that
/// others need not wait. Returns a partition that has had no leader.
async fn in_group(
    consumer: &mut Consumer,
    mut member: Member,
    cluster: &mut Cluster,
) -> Outcome<Option<i32>> {
    let mut stop = StopSignals::new()?;
    let reading = async {
        loop {
            if let Some(offsets) = member.poll_group(cluster, &consumer.reader.name).await? {
                // The topic may have new partitions.
                consumer.reader.topic = cluster.topic(&consumer.reader.name).await?;
                consumer.reader.next = offsets;
                consumer.idle.iter_mut().for_each(IdleTimeout::restart);
                if member.begins_at_end() && consumer.reader.is_at_end() {
                    message!("{NOTHING_BEFORE_END}, in a group without offsets");
                }
            }
            for (partition, position) in member.take_available(cluster, &consumer.reader.name).await? {
                consumer.reader.add(partition, position);
            }
            if consumer.is_done() {
                return Ok(member.leaderless.first());
            }
            consumer.print(cluster).await?;
            member.mark_consumed(&consumer.reader.next);
            if let Some(failure) = consumer.reader.sink.failure() {
                return Err(failure.clone());
            }
        }
    };
    let read: Outcome<Option<i32>> = tokio::select! {
        read = reading => read,
        _ = stop.recv() => Ok(None),
    };
    // A request may have been cut off.
    let left = async { member.leave(cluster.connect_again().await?, &consumer.reader.name).await }.await;
    let leaderless = read?;
    left.map(|()| leaderless)
}

/// Prints records, and tells a terminal how far it is.
struct Consumer {
    reader: TopicReader<Printer>,
    meter: Meter,
    /// Until it has said so.
    says_that_it_waits: bool,
    idle: Option<IdleTimeout>,
}

impl Consumer {
    fn is_done(&self) -> bool {
        self.reader.is_done() || self.idle.as_ref().is_some_and(IdleTimeout::is_over)
    }

    /// Prints what the leaders return. A broker that restarts is back soon; the offsets are kept in this
    /// process.
    async fn print(&mut self, cluster: &mut Cluster) -> Outcome {
        retry_with_failover(cluster.timeout, async || {
            let began = Clock::system().moment();
            let read = self.reader.print_round(cluster).await;
            match &read {
                Ok(()) => {
                    self.note_round(began);
                    self.report();
                }
                Err(error) if error.kind == ErrorKind::Unreachable => {
                    message!("{}; looking for another leader", error.cause);
                }
                Err(_) => {}
            }
            read
        })
        .await
    }

    fn note_round(&mut self, began: Moment) {
        if let Some(idle) = &mut self.idle {
            let ended = Clock::system().moment();
            idle.note(&Round {
                began,
                ended,
                records: self.reader.sink.records,
                is_behind: self.reader.is_behind(),
            });
        }
    }

    /// Tells a terminal how far the end is.
    fn report(&mut self) {
        let Printer { records, bytes, left, .. } = self.reader.sink;
        let ends = self.reader.ends.as_ref().unwrap_or(&self.reader.high_watermarks);
        let unread = self
            .reader
            .next
            .iter()
            .map(|(partition, next)| Some((ends.get(partition)? - next).max(0).unsigned_abs()));
        let unread = unread.sum::<Option<u64>>().map(|unread| unread.min(left));
        let part = unread.filter(|unread| *unread > 0).map(|unread| (records, records + unread));
        self.meter.show(records, bytes, part);
        if unread == Some(0) && left > 0 && std::mem::take(&mut self.says_that_it_waits) {
            let hint = if records == 0 { "; --from start reads earlier ones" } else { "" };
            message!("at the end of {}: waiting for new records, until Ctrl-C{hint}", self.reader.name);
        }
    }
}
