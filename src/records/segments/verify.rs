//! Checks every batch of a segment (CRC, order of offsets, order of epochs, records), and every index entry
//! against it.

use std::collections::BTreeMap;
use std::path::Path;

use ketcd_operations::client::records::records;
use ketcd_operations::prelude::*;
use ketcd_protocol::records::batch::BatchHeader;
use ketcd_protocol::records::segment_reader::{SegmentBatch, SegmentReader};
use ketcd_protocol::records::walk;

use super::{base_offset, index};

/// One segment, as `-o json` prints it.
#[derive(Debug, Default, Serialize)]
pub struct SegmentReport {
    pub file: String,
    pub batches: u64,
    pub records: u64,
    pub size_bytes: u64,
    pub preallocated_bytes: u64,
    pub first_offset: Option<i64>,
    pub end_offset: Option<i64>,
    pub index_entries: usize,
    pub time_index_entries: usize,
    pub problems: Vec<String>,
}

/// The state after the previous batches, against which the next batch is checked.
#[derive(Debug, Default)]
pub struct Order {
    next_offset: Option<i64>,
    epoch: i32,
}

/// How much is checked.
#[derive(Debug, Clone, Copy)]
pub struct VerifyOptions {
    /// Whether every record is decompressed and checked.
    pub records: bool,
    /// Whether offsets may be missing, as in compacted topics.
    pub allow_gaps: bool,
}

/// Checks a `.log` file and its indexes. `order` continues from the segment before it.
pub fn segment(path: &Path, order: &mut Order, options: VerifyOptions) -> Outcome<SegmentReport> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let parent = path.parent().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned());
    let mut verdict = SegmentReport {
        file: parent.map_or_else(|| name.clone(), |parent| format!("{parent}/{name}")),
        ..SegmentReport::default()
    };
    let mut reader = SegmentReader::open(path).map_err(|error| Error::cannot_read(path, &error))?;
    let mut headers = BTreeMap::new();
    let mut whole = true;
    for placed in reader.by_ref() {
        match placed {
            Ok(placed) => {
                check(&placed, order, options, path, &mut verdict);
                headers.insert(placed.position, placed.header);
            }
            Err(error) => {
                whole = false;
                verdict.problems.push(error.to_string());
            }
        }
    }
    if whole {
        verdict.preallocated_bytes = reader.bytes_left();
    }
    indexes(path, &headers, &mut verdict);
    Ok(verdict)
}

fn check(
    placed: &SegmentBatch,
    order: &mut Order,
    options: VerifyOptions,
    path: &Path,
    verdict: &mut SegmentReport,
) {
    let header = &placed.header;
    let mut problem = |what: String| verdict.problems.push(format!("position {}: {what}", placed.position));
    if let Err(error) = header.verify_crc(&placed.bytes) {
        problem(error.to_string());
    } else if options.records
        && let Err(error) = walk_records(placed)
    {
        problem(error);
    }
    let named = base_offset(path).unwrap_or_default();
    match order.next_offset {
        _ if header.base_offset < named => {
            problem(format!("offset {} in a segment that begins at {named}", header.base_offset));
        }
        Some(next) if header.base_offset < next => {
            problem(format!("offset {} comes again after {}", header.base_offset, next - 1));
        }
        Some(next) if header.base_offset > next && !options.allow_gaps => {
            problem(format!(
                "offsets {next}-{} are missing (--allow-gaps if compacted)",
                header.base_offset - 1
            ));
        }
        _ => {}
    }
    if header.partition_leader_epoch < order.epoch {
        problem(format!("leader epoch {} comes after {}", header.partition_leader_epoch, order.epoch));
    }
    order.next_offset = Some(header.next_offset());
    order.epoch = order.epoch.max(header.partition_leader_epoch);
    verdict.batches += 1;
    verdict.records += u64::try_from(header.record_count).unwrap_or_default();
    verdict.size_bytes += placed.bytes.len() as u64;
    verdict.first_offset.get_or_insert(header.base_offset);
    verdict.end_offset = Some(header.next_offset());
}

/// Decompresses a batch and checks its records.
pub fn walk_records(placed: &SegmentBatch) -> Result<(), String> {
    let header = &placed.header;
    let section = records(header, &placed.bytes)?;
    walk(&section, header.record_count)
        .try_for_each(|record| record.map(|_| ()).map_err(|error| error.to_string()))
}

/// An index entry must point to the start of a batch whose base offset is not above the entry's offset. A
/// time index entry must not claim a smaller timestamp than the batches up to its offset have. A missing
/// index is no problem: brokers rebuild it.
fn indexes(path: &Path, batches: &BTreeMap<u64, BatchHeader>, verdict: &mut SegmentReport) {
    let base = base_offset(path).unwrap_or_default();
    let end = verdict.end_offset.unwrap_or(base);
    let mut problems = Vec::new();
    let offsets = index::offsets(&path.with_extension("index"), base).unwrap_or_else(|error| {
        problems.push(format!("index cannot be read: {error}"));
        Vec::new()
    });
    for entry in &offsets {
        let what = format!("index entry {} -> {}", entry.offset, entry.position);
        match batches.get(&entry.position) {
            None => problems.push(format!("{what}: no batch begins there")),
            Some(batch) if batch.base_offset > entry.offset => {
                problems.push(format!("{what}: the batch there begins at offset {}", batch.base_offset));
            }
            Some(_) if entry.offset >= end => problems.push(format!("{what}: beyond the end {end}")),
            Some(_) => {}
        }
    }
    for (a, b) in offsets.iter().zip(offsets.iter().skip(1)) {
        if a.offset >= b.offset || a.position >= b.position {
            problems.push(format!("index entry {} -> {} is out of order", b.offset, b.position));
        }
    }
    let entries = index::times(&path.with_extension("timeindex"), base).unwrap_or_else(|error| {
        problems.push(format!("time index cannot be read: {error}"));
        Vec::new()
    });
    times(&entries, batches, end, &mut problems);
    verdict.index_entries = offsets.len();
    verdict.time_index_entries = entries.len();
    verdict.problems.extend(problems);
}

fn times(
    entries: &[index::TimeEntry],
    batches: &BTreeMap<u64, BatchHeader>,
    end: i64,
    problems: &mut Vec<String>,
) {
    let mut batches = batches.values().peekable();
    let mut youngest = i64::MIN;
    let mut before: Option<&index::TimeEntry> = None;
    for entry in entries {
        let what = format!("time index entry {} -> {}", entry.timestamp, entry.offset);
        if before.is_some_and(|before| before.timestamp > entry.timestamp || before.offset > entry.offset) {
            problems.push(format!("{what} is out of order"));
            break;
        }
        before = Some(entry);
        while let Some(batch) = batches.next_if(|batch| batch.last_offset() <= entry.offset) {
            youngest = youngest.max(batch.max_timestamp);
        }
        if youngest > entry.timestamp {
            problems.push(format!("{what}: a record before that offset has timestamp {youngest}"));
        }
        if entry.offset >= end {
            problems.push(format!("{what}: beyond the end {end}"));
        }
    }
}

/// Checks the batches of a segment up to the position `end`, and fails at the first damaged one.
pub fn batches_up_to(path: &Path, end: u64) -> Outcome {
    let bad = |what: String| Error::failure(what).at(path.display());
    for placed in SegmentReader::open(path).map_err(|error| bad(error.to_string()))? {
        let placed = match placed {
            Err(_) if end < u64::MAX => break,
            placed => placed.map_err(|error| bad(error.to_string()))?,
        };
        if placed.position >= end {
            break;
        }
        let checked = placed.header.verify_crc(&placed.bytes).map_err(|error| error.to_string());
        checked
            .and_then(|()| walk_records(&placed))
            .map_err(|error| bad(format!("position {}: {error}", placed.position)))?;
    }
    Ok(())
}
