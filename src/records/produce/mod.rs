//! Turns lines into record batches. A separate thread reads lines. All waiting lines are sent together, one
//! batch for each partition and request, so that typed lines are sent immediately and files are sent fast.

pub mod copy;
pub mod encoding;
pub mod input;
mod lines;
mod newest;
pub mod partitioner;
mod retention;
pub mod sender;
pub mod single;

use std::collections::BTreeMap;
use std::io::Read;

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::Clock;
use ketcd_operations::client::records::Acks;
use ketcd_operations::prelude::*;
use ketcd_protocol::records::compression::Codec;
use ketcd_protocol::records::{BatchBuilder, NewRecord};
use tokio::sync::mpsc;

use self::encoding::Encoding;
use self::input::{Line, LineFormat, read_lines};
use self::partitioner::Partitioner;
use self::retention::Retention;
use self::sender::{Sender, Written};

/// Number of lines that are read ahead.
const LINES_AHEAD_MAX: usize = 8192;
/// The most bytes of a record besides its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 36;

/// Where and how records are written.
#[derive(Debug)]
pub struct Settings {
    pub topic: String,
    /// The partition of all records.
    pub partition: Option<i32>,
    /// Whether each record goes to the partition that its line names.
    pub keep_partitions: bool,
    /// Headers that all records get, after their own.
    pub headers: Vec<(String, String)>,
    /// Whether records get the present time, even if they have a timestamp.
    pub new_timestamps: bool,
    pub compression: Codec,
    pub acks: Acks,
    /// The most bytes of a batch before compression, unless the topic's limit is lower.
    pub batch_bytes: usize,
    pub idempotent: bool,
    /// Gets a warning about records that may not stay in the topic.
    pub warn: fn(&str),
}

/// What has been sent so far.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    pub records: u64,
    /// The bytes of their keys and values.
    pub bytes: u64,
    /// The bytes of their lines.
    pub input_bytes: u64,
}

/// Collects lines that are sent together, one batch for each partition.
pub struct Producer<'a> {
    settings: &'a Settings,
    sender: Sender,
    partitioner: Partitioner,
    encoding: Option<Encoding>,
    /// Whether each record goes to the partition that it names.
    keeps_partitions: bool,
    retention: Retention,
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
    pub async fn open(cluster: Cluster, settings: &'a Settings) -> Outcome<Self> {
        let mut sender = Sender::open(cluster, &settings.topic, settings.acks, settings.idempotent).await?;
        let mut available = sender.available();
        if let Some(wanted) = settings.partition {
            available.retain(|partition| *partition == wanted);
            if available.is_empty() {
                let cause = format!("topic {:?} has no partition {wanted} with a leader", settings.topic);
                let hint = format!("show the partitions: ketcd topic describe {}", settings.topic);
                return Err(Error::failure(cause).help(hint));
            }
        }

        let configs = sender.cluster.writer_settings(&settings.topic).await?;
        let retention = if settings.new_timestamps { Retention::Unlimited } else { Retention::of(&configs) };
        // If the topic's limit is unknown, a batch above it is refused.
        let limit = configs.get("max.message.bytes").and_then(|it| it.parse().ok()).unwrap_or(usize::MAX);

        Ok(Self {
            partitioner: Partitioner::new(sender.partition_count(), available),
            sender,
            encoding: None,
            keeps_partitions: settings.keep_partitions,
            retention,
            batch_bytes: settings.batch_bytes.min(limit),
            batches: BTreeMap::new(),
            unsent_lines: None,
            records: 0,
            added_bytes: 0,
            settings,
        })
    }

    /// With an encoding, the keys and values of lines are JSON.
    pub fn with_encoding(self, encoding: Option<Encoding>) -> Self {
        Self { encoding, ..self }
    }

    /// Writes the records of all lines, and calls `progress` whenever those that were waiting are sent.
    pub fn write_lines(
        mut self,
        input: Box<dyn Read + Send>,
        format: LineFormat,
        progress: &'a mut dyn FnMut(Sent),
    ) -> LocalBoxFuture<'a, Outcome<Vec<Written>>> {
        // Reading stdin blocks, so it needs a thread.
        let (read, mut lines) = mpsc::channel(LINES_AHEAD_MAX);
        std::thread::spawn(move || read_lines(input, &format, &read));

        Box::pin(async move {
            let mut waiting = Vec::new();
            let mut input_bytes = 0;
            while lines.recv_many(&mut waiting, LINES_AHEAD_MAX).await > 0 {
                if let Some(encoding) = &self.encoding {
                    encoding.encode(&mut waiting).await;
                }
                for (number, line) in waiting.drain(..) {
                    input_bytes += line.as_ref().map_or(0, |line| line.size_bytes as u64);
                    let line = line.and_then(|line| self.check_age(&line).map(|()| line));
                    self.add(number, line).await?;
                }
                self.send().await?;
                progress(Sent { records: self.records, bytes: self.added_bytes, input_bytes });
            }
            Ok(self.sender.written())
        })
    }

    /// Refuses a record that the topic's retention would delete at once. If the retention is unknown, the
    /// first old record gets a warning instead.
    fn check_age(&mut self, line: &Line) -> Outcome {
        let Some(timestamp) = line.timestamp.filter(|_| self.retention != Retention::Unlimited) else {
            return Ok(());
        };
        let (topic, now_ms) = (&self.settings.topic, Clock::system().now_ms());
        if self.retention.is_in_doubt(timestamp, now_ms) {
            self.retention = Retention::Unlimited;
            (self.settings.warn)(&format!(
                "the retention of topic {topic:?} may delete old records at once, and reading it needs the \
                 permission DescribeConfigs; --new-timestamps gives the records the present time"
            ));
        }
        self.retention.check(topic, timestamp, now_ms)
    }

    /// Adds a line. Sends the others first if a batch would become too large, or if the line is wrong.
    async fn add(&mut self, number: u64, line: Outcome<Line>) -> Outcome {
        let placed = line.and_then(|line| self.partition_of(&line).map(|partition| (line, partition)));
        let (line, partition) = match placed {
            Ok(placed) => placed,
            Err(error) => return self.refuse_line(number, error).await,
        };

        let own = line.headers.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
        let common =
            self.settings.headers.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
        let headers: Vec<_> = own.chain(common).collect();
        let header_bytes = headers.iter().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len) + 10);
        let content = line.key.as_ref().map_or(0, Vec::len) + line.value.as_ref().map_or(0, Vec::len);
        let bytes = content + header_bytes.sum::<usize>() + RECORD_OVERHEAD_BYTES;
        if self.batches.get(&partition).map_or(0, BatchBuilder::size_bytes) + bytes > self.batch_bytes {
            self.send().await?;
        }

        let record = NewRecord {
            timestamp: line
                .timestamp
                .filter(|_| !self.settings.new_timestamps)
                .unwrap_or_else(|| Clock::system().now_ms()),
            key: line.key.as_deref(),
            value: line.value.as_deref(),
            headers: &headers,
        };
        let batch = self.batches.entry(partition);
        let batch = batch.or_insert_with(|| BatchBuilder::new().codec(self.settings.compression, None));
        if let Err(full) = batch.push(record) {
            return self.refuse_line(number, Error::failure(full.to_string())).await;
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
        if !self.keeps_partitions {
            return Ok(self
                .settings
                .partition
                .unwrap_or_else(|| self.partitioner.choose(line.key.as_deref())));
        }
        let partition =
            line.partition.ok_or_else(|| Error::failure("--keep-partitions needs the field partition"))?;
        if (0..self.sender.partition_count()).contains(&partition) {
            return Ok(partition);
        }
        let topic = &self.settings.topic;
        Err(Error::failure(format!("topic {topic:?} has no partition {partition}"))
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
    async fn refuse_line(&mut self, number: u64, error: Error) -> Outcome {
        self.send().await?;
        Err(self.partial_error(error, number, number))
    }

    /// The error for an input of which a part was written: names the lines that failed.
    fn partial_error(&self, error: Error, first_line: u64, last_line: u64) -> Error {
        let lines = if first_line == last_line {
            format!("line {first_line}")
        } else {
            format!("lines {first_line} to {last_line}")
        };
        error.at(lines).help(format!("written: {}", records(&self.sender.written())))
    }
}

/// How many records were written, in words.
pub fn records(written: &[Written]) -> String {
    let records = written.iter().map(|written| written.records).sum::<u64>();
    count(usize::try_from(records).unwrap_or(usize::MAX), "record")
}
