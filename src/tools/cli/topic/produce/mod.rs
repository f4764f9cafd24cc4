//! `ketcd topic produce`: turns lines into record batches. A separate thread reads lines. All waiting lines are sent together, one batch
//! for each partition and request, so that typed lines are sent immediately and files are sent fast.

mod input;
mod lines;
pub mod partitioner;
pub mod sender;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Read};
use std::path::Path;

use tokio::sync::mpsc;

use self::input::{Line, LineFormat, Numbered, read_lines};
use self::partitioner::Partitioner;
use self::sender::{Sender, Written};
use super::consume::format::RecordFormat;
use super::meter::Meter;
use crate::cli::prelude::*;
use crate::cli::terminal::input::{Acks, codec};
use crate::client::admin::configs::Resource;
use crate::protocol::records::compression::Codec;
use crate::protocol::records::{BatchBuilder, NewRecord};
use crate::sys::files::read;
use crate::types::Clock;

/// Number of lines that are read ahead.
const LINES_AHEAD_MAX: usize = 8192;
/// The most bytes of a record besides its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 36;

/// Options of `ketcd topic produce`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  echo hi | ketcd topic produce hello
  ketcd topic produce orders -f orders.txt -k : -z zstd -H source=import      # lines of KEY:VALUE
  ketcd topic consume a --from start -e -o json | ketcd topic produce b -i json

Each line is a record. Records with a key go to the same partition as with Java clients (murmur2).")]
pub struct ProduceArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Read lines from a file instead of stdin
    #[arg(short = 'f', long, value_name = "FILE")]
    file: Option<String>,
    /// json: lines as `ketcd topic consume -o json` prints them, with key, value, headers and timestamp
    #[arg(short = 'i', long, value_name = "plain|json", value_enum, hide_possible_values = true, conflicts_with_all = ["key_separator", "key", "null"])]
    input: Option<RecordFormat>,
    /// With -i json: write each record to the partition that its line names
    #[arg(long, requires = "input", conflicts_with = "partition")]
    keep_partitions: bool,
    /// Split each line at the first SEP into key and value
    #[arg(short = 'k', long, value_name = "SEP", conflicts_with = "key", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// Key of all records
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Header of all records (repeatable; order and repeated names are kept)
    #[arg(short = 'H', long = "header", value_name = "KEY=VALUE", value_parser = key_value)]
    headers: Vec<(String, String)>,
    /// Write empty keys and values as null
    #[arg(short = 'Z', long = "null")]
    null: bool,
    /// Write to this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,
    /// Compression of batches
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = codec)]
    compression: Codec,
    /// Acknowledgements to wait for: 0, 1 or all
    #[arg(long, value_name = "ACKS", default_value = "all", hide_possible_values = true)]
    acks: Acks,
    /// Maximum size of a batch, in bytes before compression
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 10)]
    batch_bytes: usize,
    /// Avoid duplicates after retries, with an idempotent producer
    #[arg(long)]
    idempotent: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// What was written, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Produced<'a> {
    topic: &'a str,
    records: u64,
    partitions: Vec<Written>,
}

/// Runs the command.
pub async fn run(args: ProduceArgs) -> Outcome {
    let mut producer = Producer::open(&args).await?;
    let mut lines = read_ahead(&args)?;
    let mut waiting = Vec::new();
    let (size_bytes, mut read_bytes) =
        (read::size_of_file(Path::new(args.file.as_deref().unwrap_or("/dev/stdin"))), 0);
    // No meter while the records are typed on a terminal.
    let is_watched = std::io::stderr().is_terminal() && !std::io::stdin().is_terminal();
    let mut meter = Meter::start("produced", args.file.is_some() || is_watched);
    while lines.recv_many(&mut waiting, LINES_AHEAD_MAX).await > 0 {
        for (number, line) in waiting.drain(..) {
            read_bytes += line.as_ref().map_or(0, |line| line.size_bytes as u64);
            producer.add(number, line).await?;
        }
        producer.send().await?;
        meter.show(producer.records, producer.added_bytes, size_bytes.map(|size| (read_bytes, size)));
    }
    let written = producer.sender.written();
    let produced = Produced {
        topic: &args.topic,
        records: written.iter().map(|written| written.records).sum(),
        partitions: written,
    };
    args.common.output.print(&produced, |_| {
        message!("produced {} to {}", records(&produced.partitions), args.topic);
        Screen::default()
    })
}

/// Collects lines that are sent together, one batch for each partition.
struct Producer<'a> {
    args: &'a ProduceArgs,
    sender: Sender,
    partitioner: Partitioner,
    /// The most bytes of a batch.
    batch_bytes: usize,
    batches: BTreeMap<i32, BatchBuilder>,
    /// The numbers of the first and the last line in the batches.
    unsent_lines: Option<(u64, u64)>,
    /// How many records were sent or are in the batches.
    records: u64,
    /// The bytes of their keys and values.
    added_bytes: u64,
}

impl<'a> Producer<'a> {
    async fn open(args: &'a ProduceArgs) -> Outcome<Self> {
        let cluster = Cluster::connect(&args.common.connect).await?;
        let mut sender = Sender::open(cluster, &args.topic, args.acks, args.idempotent).await?;
        let mut available = sender.available();
        if let Some(wanted) = args.partition {
            available.retain(|partition| *partition == wanted);
            if available.is_empty() {
                let cause = format!("topic {:?} has no partition {wanted} with a leader", args.topic);
                let hint = format!("show the partitions: ketcd topic describe {}", args.topic);
                return Err(CliError::failure(cause).help(hint));
            }
        }
        // Without permission to read the configuration, a batch above the topic's limit is refused.
        let configs = sender.cluster.describe_configs(&Resource::Topic(args.topic.clone())).await;
        let limit = configs.unwrap_or_default().into_iter().find(|config| config.key == "max.message.bytes");
        let limit = limit.and_then(|config| config.value?.parse().ok()).unwrap_or(usize::MAX);
        Ok(Self {
            args,
            partitioner: Partitioner::new(sender.partition_count(), available),
            sender,
            batch_bytes: args.batch_bytes.min(limit),
            batches: BTreeMap::new(),
            unsent_lines: None,
            records: 0,
            added_bytes: 0,
        })
    }

    /// Adds a line. Sends the others first if a batch would become too large, or if the line is wrong.
    async fn add(&mut self, number: u64, line: Outcome<Line>) -> Outcome {
        let placed = line.and_then(|line| self.partition_of(&line).map(|partition| (line, partition)));
        let (line, partition) = match placed {
            Ok(placed) => placed,
            Err(error) => return self.refuse_line(number, error).await,
        };
        let own = line.headers.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
        let common = self.args.headers.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
        let headers: Vec<_> = own.chain(common).collect();
        let header_bytes = headers.iter().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len) + 10);
        let content = line.key.as_ref().map_or(0, Vec::len) + line.value.as_ref().map_or(0, Vec::len);
        let bytes = content + header_bytes.sum::<usize>() + RECORD_OVERHEAD_BYTES;
        if self.batches.get(&partition).map_or(0, BatchBuilder::size_bytes) + bytes > self.batch_bytes {
            self.send().await?;
        }
        let record = NewRecord {
            timestamp: line.timestamp.unwrap_or_else(|| Clock::system().now_ms()),
            key: line.key.as_deref(),
            value: line.value.as_deref(),
            headers: &headers,
        };
        let batch = self.batches.entry(partition);
        let batch = batch.or_insert_with(|| BatchBuilder::new().codec(self.args.compression, None));
        if let Err(full) = batch.push(record) {
            return self.refuse_line(number, CliError::failure(full.to_string())).await;
        }
        self.unsent_lines = Some((self.unsent_lines.map_or(number, |(first, _)| first), number));
        self.records += 1;
        self.added_bytes += content as u64;
        if bytes > self.batch_bytes {
            // The topic's limit may refuse it: no other line is sent with it.
            self.send().await?;
        }
        Ok(())
    }

    fn partition_of(&mut self, line: &Line) -> Outcome<i32> {
        if !self.args.keep_partitions {
            return Ok(self.args.partition.unwrap_or_else(|| self.partitioner.choose(line.key.as_deref())));
        }
        let partition =
            line.partition.ok_or_else(|| CliError::failure("--keep-partitions needs the field partition"))?;
        if (0..self.sender.partition_count()).contains(&partition) {
            return Ok(partition);
        }
        let topic = &self.args.topic;
        Err(CliError::failure(format!("topic {topic:?} has no partition {partition}"))
            .help(format!("give it as many as the source has: ketcd topic alter {topic} -p N")))
    }

    async fn send(&mut self) -> Outcome {
        let mut batches = std::mem::take(&mut self.batches);
        batches.retain(|_, batch| batch.record_count() > 0);
        let sent = self.sender.send(batches).await;
        let (first, last) = self.unsent_lines.take().unwrap_or_default();
        sent.map_err(|error| self.partial_error(error, first, last))?;
        self.partitioner.next_batch();
        Ok(())
    }

    /// The error for a line, after the lines before it are written.
    async fn refuse_line(&mut self, number: u64, error: CliError) -> Outcome {
        self.send().await?;
        Err(self.partial_error(error, number, number))
    }

    /// The error for an input of which a part was written: names the lines that failed.
    fn partial_error(&self, error: CliError, first_line: u64, last_line: u64) -> CliError {
        let lines = if first_line == last_line {
            format!("line {first_line}")
        } else {
            format!("lines {first_line} to {last_line}")
        };
        error.at(lines).help(format!("written: {}", records(&self.sender.written())))
    }
}

/// How many records were written, in words.
fn records(written: &[Written]) -> String {
    let records = written.iter().map(|written| written.records).sum::<u64>();
    count(usize::try_from(records).unwrap_or(usize::MAX), "record")
}

/// Reads the lines of the input on a thread, because reading stdin blocks.
fn read_ahead(args: &ProduceArgs) -> Outcome<mpsc::Receiver<Numbered>> {
    let input: Box<dyn Read + Send> = match args.file.as_deref().map(Path::new) {
        Some(path) => Box::new(read::open(path).map_err(|error| CliError::cannot_read(path, &error))?),
        None => {
            if std::io::stdin().is_terminal() {
                message!("one record a line; Ctrl-D ends");
            }
            Box::new(std::io::stdin())
        }
    };
    let cut = LineFormat {
        is_json: args.input == Some(RecordFormat::Json),
        separator: args.key_separator.clone().map(String::into_bytes),
        key: args.key.clone().map(String::into_bytes),
        null: args.null,
    };
    let (lines, received) = mpsc::channel(LINES_AHEAD_MAX);
    std::thread::spawn(move || read_lines(input, &cut, &lines));
    Ok(received)
}
