//! Prints the batches and records of a segment, or the entries of an index.

use std::path::Path;

use ketcd_operations::client::records::{records, timestamp, timestamp_type};
use ketcd_operations::prelude::*;
use ketcd_protocol::records::segment_reader::SegmentBatch;
use ketcd_protocol::records::walk;

use super::index::{self, OffsetEntry, TimeEntry};
use super::markers::Markers;
use super::{base_offset, for_each_batch};
use crate::format::Text;
use crate::output::{Stdout, json_line, text_line};

/// A batch, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Batch {
    position: u64,
    base_offset: i64,
    last_offset: i64,
    records: i32,
    size_bytes: usize,
    codec: Option<&'static str>,
    leader_epoch: i32,
    base_timestamp: i64,
    max_timestamp: i64,
    timestamp_type: &'static str,
    producer_id: Option<i64>,
    producer_epoch: Option<i16>,
    base_sequence: Option<i32>,
    transactional: bool,
    control: bool,
    crc_valid: bool,
}

/// A record, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Record<'a> {
    offset: i64,
    timestamp: i64,
    key: Option<Text<'a>>,
    value: Option<Text<'a>>,
    headers: Vec<(Text<'a>, Option<Text<'a>>)>,
}

/// What is printed, and how.
#[derive(Debug, Clone, Copy)]
pub struct DumpOptions {
    /// Whether the records follow each batch.
    pub records: bool,
    /// Whether each line is a JSON document.
    pub json: bool,
}

/// Prints a `.log`, `.index` or `.timeindex` file.
pub fn dump(path: &Path, DumpOptions { records, json }: DumpOptions, out: &mut Stdout) -> Outcome {
    let base = base_offset(path).unwrap_or_default();
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("index") => {
            let text = |it: &OffsetEntry| format!("offset {}  position {}", it.offset, it.position);
            print_entries(&index::offsets(path, base)?, text, json, out)
        }
        Some("timeindex") => {
            let text = |it: &TimeEntry| format!("timestamp {}  offset {}", it.timestamp, it.offset);
            print_entries(&index::times(path, base)?, text, json, out)
        }
        _ => segment(path, records, json, out),
    }
}

/// Prints the records of a segment that are outside of transactions, or committed. If it cannot tell whether
/// a batch was committed, it goes on and fails at the end of the segment.
pub fn dump_committed(path: &Path, markers: &Markers, json: bool, out: &mut Stdout) -> Outcome {
    let mut outcome = Ok(());
    for_each_batch(path, |placed| {
        keep_first_error(&mut outcome, print_if_committed(placed, markers, json, out))
    })?;
    outcome
}

fn print_if_committed(placed: &SegmentBatch, markers: &Markers, json: bool, out: &mut Stdout) -> Outcome {
    let header = &placed.header;
    let left_out = |why: &str| {
        Error::failure(format!(
            "the batch at offset {} {why}: it and others like it are left out",
            header.base_offset
        ))
        .help("--records prints them too, and ketcd log verify lists all damage")
    };
    if header.verify_crc(&placed.bytes).is_err() {
        return Err(left_out("has a wrong checksum"));
    }
    if header.is_control() || header.record_count == 0 {
        return Ok(());
    }

    if header.is_transactional() {
        let marker = markers
            .end_of(header)
            .ok_or_else(|| left_out("is in a transaction that is open, or whose end may be lost"))?;
        if !marker.commits {
            return Ok(());
        }
    }
    print_records(placed, json, out)
}

fn print_entries<T: Serialize>(
    entries: &[T],
    text: impl Fn(&T) -> String,
    json: bool,
    out: &mut Stdout,
) -> Outcome {
    entries.iter().try_for_each(|it| if json { json_line(it, out) } else { text_line(text(it), out) })
}

fn segment(path: &Path, with_records: bool, json: bool, out: &mut Stdout) -> Outcome {
    let mut outcome = Ok(());
    let preallocated_bytes = for_each_batch(path, |placed| {
        let batch = describe(placed);
        if json {
            json_line(&batch, out)?
        } else {
            text_line(sentence(&batch), out)?
        }
        if with_records {
            keep_first_error(&mut outcome, print_records(placed, json, out))?;
        }
        Ok(())
    })?;

    if preallocated_bytes > 0 && !json {
        text_line(words::bytes(preallocated_bytes) + " preallocated", out)?;
    }
    outcome
}

/// The dump goes on, because the batches after a damaged one may be the last copy of their records. Only a
/// closed output ends it.
fn keep_first_error(outcome: &mut Outcome, next: Outcome) -> Outcome {
    if next.as_ref().is_err_and(|error| error.kind == ErrorKind::OutputClosed) {
        return next;
    }

    if outcome.is_ok() {
        *outcome = next;
    }
    Ok(())
}

fn describe(placed: &SegmentBatch) -> Batch {
    let header = &placed.header;
    let idempotent = header.has_producer_id();
    Batch {
        position: placed.position,
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        records: header.record_count,
        size_bytes: header.size_bytes(),
        codec: header.codec().map(ketcd_protocol::records::compression::Codec::name),
        leader_epoch: header.partition_leader_epoch,
        base_timestamp: header.base_timestamp,
        max_timestamp: header.max_timestamp,
        timestamp_type: timestamp_type(header),
        producer_id: idempotent.then_some(header.producer_id),
        producer_epoch: idempotent.then_some(header.producer_epoch),
        base_sequence: idempotent.then_some(header.base_sequence),
        transactional: header.is_transactional(),
        control: header.is_control(),
        crc_valid: placed.header.verify_crc(&placed.bytes).is_ok(),
    }
}

fn sentence(batch: &Batch) -> String {
    let mut line = format!(
        "@{:<10} offsets {}-{}  records {}  {} B  {}  epoch {}  time {}-{} {}",
        batch.position,
        batch.base_offset,
        batch.last_offset,
        batch.records,
        batch.size_bytes,
        batch.codec.unwrap_or("unknown codec"),
        batch.leader_epoch,
        batch.base_timestamp,
        batch.max_timestamp,
        batch.timestamp_type,
    );
    if let Some(((id, epoch), sequence)) =
        batch.producer_id.zip(batch.producer_epoch).zip(batch.base_sequence)
    {
        line += &format!("  producer {id} epoch {epoch} sequence {sequence}");
    }
    for (is, word) in
        [(batch.transactional, "transactional"), (batch.control, "control"), (!batch.crc_valid, "BAD CRC")]
    {
        if is {
            line += &format!("  {word}");
        }
    }
    line
}

fn print_records(placed: &SegmentBatch, json: bool, out: &mut Stdout) -> Outcome {
    let header = &placed.header;
    let at = |why: String| Error::failure(format!("batch at offset {}: {why}", header.base_offset));
    let section = records(header, &placed.bytes).map_err(at)?;
    for record in walk(&section, header.record_count) {
        let record = record.map_err(|error| at(error.to_string()))?;
        let record = Record {
            offset: header.base_offset + i64::from(record.offset_delta),
            timestamp: timestamp(header, &record),
            key: record.key.map(Text),
            value: record.value.map(Text),
            headers: record.headers().map(|one| (Text(one.key), one.value.map(Text))).collect(),
        };
        if json { json_line(&record, out)? } else { text_line(record_sentence(&record), out)? }
    }
    Ok(())
}

fn record_sentence(record: &Record<'_>) -> String {
    let text = |text: &Option<Text<'_>>| match text.as_ref().map(Text::decode) {
        None => "null".to_owned(),
        Some(Ok(text)) => format!("{text:?}"),
        Some(Err(base64)) => format!("base64:{base64}"),
    };
    let headers = record.headers.iter().map(|(key, value)| match key.decode() {
        Ok(key) => format!(" {key}={}", text(value)),
        Err(_) => " (binary)".to_owned(),
    });
    let headers: String = headers.collect();
    let headers = if headers.is_empty() { headers } else { format!("  headers{headers}") };
    let key = text(&record.key);
    let value = text(&record.value);
    format!("  | {} time {} key {key} value {value}{headers}", record.offset, record.timestamp)
}
