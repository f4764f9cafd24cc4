//! Prints the records of a topic, for `ketcd topic consume`.

use std::collections::BTreeSet;
use std::io::Write as _;

use futures_util::future::LocalBoxFuture;
use ketcd_operations::client::records::FETCH_BYTES_MAX;
use ketcd_operations::prelude::*;
use ketcd_schemas::{Decoder, Role, SchemaError};

use super::decoding::{DecodingQueue, Undecoded};
use super::format::{Pattern, RecordView};
use super::output::{Stdout, json_line};
use super::reading::{Sink, TopicReader};
use super::registry_error;

/// The most different warnings.
const WARNINGS_MAX: usize = 100;

/// Prints records, and counts them.
pub struct Printer {
    /// Without a pattern, each record is a line of JSON.
    pub pattern: Option<Pattern>,
    pub decoding: Option<Decoding>,
    pub out: Stdout,
    pub is_terminal: bool,
    /// Records left to print.
    pub left: u64,
    pub records: u64,
    /// The bytes of keys and values.
    pub bytes: u64,
}

impl Printer {
    /// Why it has stopped before a record.
    pub fn failure(&self) -> Option<&Error> {
        self.decoding.as_ref()?.failure.as_ref()
    }
}

impl Sink for Printer {
    const RESPONSE_BYTES: i32 = FETCH_BYTES_MAX;

    fn is_full(&self) -> bool {
        self.left == 0 || self.has_refused()
    }

    fn has_refused(&self) -> bool {
        self.failure().is_some()
    }

    async fn take(&mut self, record: RecordView<'_>) -> Outcome {
        match &mut self.decoding {
            Some(decoding) => decoding.add(&record).await,
            None => print(&record, self.pattern.as_ref(), self.is_terminal, &mut self.out)?,
        }
        if self.has_refused() {
            return Ok(());
        }

        self.left -= 1;
        self.records += 1;
        self.bytes +=
            [record.key, record.value].iter().flatten().map(|part| part.0.len() as u64).sum::<u64>();
        if self.decoding.as_ref().is_some_and(|decoding| decoding.queue.is_full()) {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Outcome {
        let Some(Decoding { decoder, queue, warnings, .. }) = &mut self.decoding else { return Ok(()) };
        let take = |(), record: RecordView<'_>| {
            warnings.add(&record);
            print(&record, self.pattern.as_ref(), self.is_terminal, &mut self.out)
        };
        queue.drain(decoder, take).await
    }
}

fn print(record: &RecordView<'_>, pattern: Option<&Pattern>, is_terminal: bool, out: &mut Stdout) -> Outcome {
    match pattern {
        Some(pattern) => pattern.write(record, is_terminal, out)?,
        None => json_line(record, out)?,
    }
    Ok(())
}

impl TopicReader<Printer> {
    /// Sends one fetch to every leader, and prints what they return.
    pub fn print_round<'a>(&'a mut self, cluster: &'a mut Cluster) -> LocalBoxFuture<'a, Outcome> {
        Box::pin(async move {
            let read = self.round(cluster).await;
            self.sink.out.flush()?;
            read
        })
    }
}

/// Decodes records with their schemas, and warns of those that it cannot decode.
pub struct Decoding {
    decoder: Decoder,
    queue: DecodingQueue<()>,
    warnings: Warnings,
    /// Whether it stops at a record whose schema it cannot get because of the registry.
    needs_registry: bool,
    failure: Option<Error>,
}

impl Decoding {
    pub fn new(decoder: Decoder, warn: fn(&str)) -> Self {
        let warnings = Warnings { warn, reasons: BTreeSet::new() };
        Self { decoder, queue: DecodingQueue::default(), warnings, needs_registry: false, failure: None }
    }

    /// A group commits what is printed, and would never come back to a record that was printed in hex.
    pub fn for_group(self) -> Self {
        Self { needs_registry: true, ..self }
    }

    /// Adds a record to the queue, or sets `failure`.
    async fn add(&mut self, record: &RecordView<'_>) {
        let undecoded = Undecoded::new(record, &self.decoder).await;
        match undecoded.registry_error() {
            Some((part, error)) if self.needs_registry => {
                let failure = Error { cause: not_decoded(record, part, error), ..registry_error(error) };
                let help = "this record is not committed: repeat the command when the registry works";
                self.failure = Some(failure.help(help));
            }
            _ => self.queue.push((), undecoded),
        }
    }
}

/// Reports each reason why records are not decoded once.
struct Warnings {
    warn: fn(&str),
    reasons: BTreeSet<String>,
}

impl Warnings {
    fn add(&mut self, record: &RecordView<'_>) {
        for (part, error) in record.decoding_errors() {
            if self.reasons.len() < WARNINGS_MAX && self.reasons.insert(error.reason.clone()) {
                (self.warn)(&not_decoded(record, part, error));
            }
        }
    }
}

fn not_decoded(record: &RecordView<'_>, part: Role, error: &SchemaError) -> String {
    let RecordView { topic, partition, offset, .. } = record;
    format!("the {part} at offset {offset} of {topic}-{partition} is not decoded: {}", error.reason)
}
