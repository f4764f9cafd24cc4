//! `ketcd log verify`: checks every batch (CRC, order of offsets, order of epochs, records) and every index entry against its segment.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{base_offset, index, segments};
use crate::cli::client::records::records;
use crate::cli::prelude::*;
use crate::protocol::records::batch::BatchHeader;
use crate::protocol::records::segment_reader::{SegmentBatch, SegmentReader};
use crate::protocol::records::walk;

/// Options of `ketcd log verify`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd log verify ketcd-data
  ketcd log verify ketcd-data/orders-0 --records
  ketcd log verify /var/lib/kafka/data --allow-gaps -o json

While a broker writes to the directory, the end of an active segment can look incomplete.")]
pub struct VerifyArgs {
    /// A data directory, a partition's directory, or a .log file
    #[arg(value_name = "DIR|FILE")]
    path: PathBuf,
    /// Also decompress and check every record
    #[arg(long)]
    records: bool,
    /// Accept missing offsets, as in compacted topics
    #[arg(long)]
    allow_gaps: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// One segment, as `-o json` prints it.
#[derive(Debug, Default, Serialize)]
struct SegmentReport {
    file: String,
    batches: u64,
    records: u64,
    size_bytes: u64,
    preallocated_bytes: u64,
    first_offset: Option<i64>,
    end_offset: Option<i64>,
    index_entries: usize,
    time_index_entries: usize,
    problems: Vec<String>,
}

/// Runs the command.
pub async fn run(args: VerifyArgs) -> Outcome {
    let files = segments(&args.path, "name a data directory such as ketcd-data, or a partition's in it")?;
    let verdicts = verify(&files, &args)?;
    let bad: usize = verdicts.iter().map(|verdict| verdict.problems.len()).sum();
    let table = Table::new(&["SEGMENT", "BATCHES", "RECORDS", "SIZE", "OFFSETS", "STATE"]);
    args.output.list(&verdicts, table.wide(&["INDEX", "TIMEINDEX", "PREALLOCATED"]), |it| {
        let offsets = it.first_offset.zip(it.end_offset).map(|(first, end)| format!("{first}-{}", end - 1));
        let problems = it.problems.len();
        let state = if problems == 0 { "ok".to_owned() } else { count(problems, "problem") };
        let (size, free, entries) = (output::bytes(it.size_bytes), it.preallocated_bytes, it.index_entries);
        json!([it.file, it.batches, it.records, size, offsets, state, entries, it.time_index_entries, free])
    })?;
    if bad == 0 {
        return Ok(());
    }
    let error = CliError::failure(format!("{} found", count(bad, "problem"))).at(args.path.display());
    let problems =
        verdicts.iter().flat_map(|verdict| verdict.problems.iter().map(|p| format!("{}: {p}", verdict.file)));
    Err(problems.take(20).fold(error, CliError::help))
}

/// Segments in one directory belong to one log: the order of offsets continues from file to file.
fn verify(files: &[PathBuf], args: &VerifyArgs) -> Outcome<Vec<SegmentReport>> {
    let mut verdicts = Vec::new();
    let mut directory: Option<&Path> = None;
    let mut order = Order::default();
    let mut progress = Progress::start();
    for file in files {
        if directory != file.parent() {
            directory = file.parent();
            order = Order::default();
        }
        verdicts.push(segment(file, &mut order, args)?);
        progress.show(|| format!("{} of {} verified", verdicts.len(), count(files.len(), "segment")));
    }
    Ok(verdicts)
}

/// The state after the previous batches, against which the next batch is checked.
#[derive(Debug, Default)]
struct Order {
    next_offset: Option<i64>,
    epoch: i32,
}

fn segment(path: &Path, order: &mut Order, args: &VerifyArgs) -> Outcome<SegmentReport> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let parent = path.parent().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned());
    let mut verdict = SegmentReport {
        file: parent.map_or_else(|| name.clone(), |parent| format!("{parent}/{name}")),
        ..SegmentReport::default()
    };
    let mut reader = SegmentReader::open(path).map_err(|error| CliError::cannot_read(path, &error))?;
    let mut headers = BTreeMap::new();
    let mut whole = true;
    for placed in reader.by_ref() {
        match placed {
            Ok(placed) => {
                check(&placed, order, args, path, &mut verdict);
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
    args: &VerifyArgs,
    path: &Path,
    verdict: &mut SegmentReport,
) {
    let header = &placed.header;
    let mut problem = |what: String| verdict.problems.push(format!("position {}: {what}", placed.position));
    if let Err(error) = header.verify_crc(&placed.bytes) {
        problem(error.to_string());
    } else if args.records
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
        Some(next) if header.base_offset > next && !args.allow_gaps => {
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

/// An index entry must point to the start of a batch whose base offset is not above the entry's offset. A time index entry must not claim
/// a smaller timestamp than the batches up to its offset have. A missing index is no problem: brokers rebuild it.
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
    (verdict.index_entries, verdict.time_index_entries) = (offsets.len(), entries.len());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::records::{BatchBuilder, NewRecord};

    struct Fixture(tempfile::TempDir);

    impl Fixture {
        fn new() -> Self {
            Self(support::directory())
        }

        fn file(&self, name: &str, bytes: &[u8]) {
            let partition = self.0.path().join("t-0");
            std::fs::create_dir_all(&partition).unwrap();
            std::fs::write(partition.join(name), bytes).unwrap();
        }

        fn problems(&self, allow_gaps: bool) -> Vec<String> {
            let output = OutputArgs { format: Format::Json };
            let args = VerifyArgs { path: self.0.path().to_owned(), records: true, allow_gaps, output };
            let files = segments(&args.path, "").unwrap();
            verify(&files, &args).unwrap().into_iter().flat_map(|verdict| verdict.problems).collect()
        }
    }

    fn batch(base_offset: i64, epoch: i32, timestamp: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new().base_offset(base_offset).leader_epoch(epoch);
        builder.push(NewRecord { timestamp, value: Some(b"v"), ..NewRecord::default() }).unwrap();
        builder.build().to_vec()
    }

    const FIRST: &str = "00000000000000000000.log";

    #[test]
    fn intact_log_of_two_segments_with_indexes_has_no_problem() {
        let fixture = Fixture::new();
        let mut first = [batch(0, 0, 10), batch(1, 0, 20)].concat();
        let second_at = u32::try_from(batch(0, 0, 10).len()).unwrap();
        first.extend([0; 500]);
        fixture.file(FIRST, &first);
        fixture.file("00000000000000000000.index", &[1_u32.to_be_bytes(), second_at.to_be_bytes()].concat());
        fixture.file(
            "00000000000000000000.timeindex",
            &[&20_i64.to_be_bytes()[..], &1_u32.to_be_bytes()[..]].concat(),
        );
        fixture.file("00000000000000000002.log", &batch(2, 3, 5));
        assert_eq!(fixture.problems(false), Vec::<String>::new());
    }

    #[test]
    fn every_kind_of_damage_is_found() {
        let fixture = Fixture::new();
        let mut flipped = batch(1, 0, 0);
        *flipped.last_mut().unwrap() ^= 1;
        let torn = batch(9, 5, 0);
        let all = [batch(0, 7, 30), flipped, batch(1, 7, 0), batch(5, 7, 0), torn[..30].to_vec()].concat();
        fixture.file(FIRST, &all);
        fixture.file("00000000000000000000.index", &[4_u32.to_be_bytes(), 7_u32.to_be_bytes()].concat());
        fixture.file(
            "00000000000000000000.timeindex",
            &[&20_i64.to_be_bytes()[..], &1_u32.to_be_bytes()[..]].concat(),
        );
        let problems = fixture.problems(false);
        let expected = [
            "crc",
            "leader epoch 0 comes after 7",
            "offset 1 comes again",
            "offsets 2-4 are missing",
            "truncated",
            "index entry 4 -> 7: no batch",
            "time index entry 20 -> 1: a record before",
        ];
        for what in expected {
            assert!(problems.iter().any(|problem| problem.contains(what)), "{what} not in {problems:#?}");
        }
        assert_eq!(problems.len(), expected.len(), "{problems:#?}");
        assert_eq!(fixture.problems(true).len(), expected.len() - 1);
    }
}
