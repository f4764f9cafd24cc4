//! Prints the records of a topic, for `ketcd topic consume`.

use std::collections::BTreeSet;
use std::io::Write as _;

use futures_util::future::LocalBoxFuture;
use ketcd_operations::client::records::FETCH_BYTES_MAX;
use ketcd_operations::prelude::*;
use ketcd_schemas::Decoder;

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

    async fn take(&mut self, mut record: RecordView<'_>) -> Outcome {
        if let Some(decoding) = &mut self.decoding {
            decoding.decode(&mut record).await;
        }
        if self.has_refused() {
            return Ok(());
        }

        match &self.pattern {
            Some(pattern) => pattern.write(&record, self.is_terminal, &mut self.out)?,
            None => json_line(&record, &mut self.out)?,
        }
        self.left -= 1;
        self.records += 1;
        self.bytes +=
            [record.key, record.value].iter().flatten().map(|part| part.0.len() as u64).sum::<u64>();
        Ok(())
    }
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
    warn: fn(&str),
    warned: BTreeSet<String>,
    /// Whether it stops at a record whose schema it cannot get because of the registry.
    needs_registry: bool,
    failure: Option<Error>,
}

impl Decoding {
    pub fn new(decoder: Decoder, warn: fn(&str)) -> Self {
        Self { decoder, warn, warned: BTreeSet::new(), needs_registry: false, failure: None }
    }

    /// A group commits what is printed, and would never come back to a record that was printed in hex.
    pub fn for_group(self) -> Self {
        Self { needs_registry: true, ..self }
    }

    /// Decodes a record. Each reason why that fails is reported once.
    async fn decode(&mut self, record: &mut RecordView<'_>) {
        record.decode(&self.decoder).await;
        for (part, error) in record.decoding_errors() {
            let RecordView { topic, partition, offset, .. } = &record;
            let cause = format!(
                "the {part} at offset {offset} of {topic}-{partition} is not decoded: {}",
                error.reason
            );
            if self.needs_registry && error.cause.is_of_registry() {
                let failure = Error { cause, ..registry_error(error) };
                self.failure = Some(
                    failure.help("this record is not committed: repeat the command when the registry works"),
                );
                return;
            }

            if self.warned.len() < WARNINGS_MAX && self.warned.insert(error.reason.clone()) {
                (self.warn)(&cause);
            }
        }
    }
}
