//! `ketcd log verify`: checks every batch (CRC, order of offsets, order of epochs, records) and every index
//! entry against its segment.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::read;
use ketcd_log::{Hole, repair};
use ketcd_records::segments::base_offset;
use ketcd_records::segments::verify::{Order, SegmentReport, VerifyOptions, segment};

use super::segments;
use crate::prelude::*;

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
        let size = words::bytes(it.size_bytes);
        let free = it.preallocated_bytes;
        let entries = it.index_entries;
        json!([it.file, it.batches, it.records, size, offsets, state, entries, it.time_index_entries, free])
    })?;
    if bad == 0 {
        return Ok(());
    }
    let error = Error::failure(format!("{} found", count(bad, "problem"))).at(args.path.display());
    let problems =
        verdicts.iter().flat_map(|verdict| verdict.problems.iter().map(|p| format!("{}: {p}", verdict.file)));
    Err(problems.take(20).fold(error, Error::help))
}

/// Segments in one directory belong to one log: the order of offsets continues from file to file.
fn verify(files: &[PathBuf], args: &VerifyArgs) -> Outcome<Vec<SegmentReport>> {
    let options = VerifyOptions { records: args.records, allow_gaps: args.allow_gaps };
    let is_directory = read::is_directory(&args.path);
    let mut verdicts = Vec::new();
    let mut progress = Progress::start();
    for of_log in files.chunk_by(|one, other| one.parent() == other.parent()) {
        let directory = if is_directory { of_log.first().and_then(|file| file.parent()) } else { None };
        let mut holes = VecDeque::from(directory.map(|it| holes_of(it, args.allow_gaps)).unwrap_or_default());
        let mut order = Order::default();
        for file in of_log {
            let mut verdict = segment(file, &mut order, options)?;
            // The offsets come first, because only the first problems are printed.
            let own =
                std::iter::from_fn(|| holes.pop_front_if(|hole| Some(hole.segment) <= base_offset(file)));
            verdict.problems.splice(0..0, own.filter_map(|hole| problem_of(&hole)));
            verdicts.push(verdict);
            progress.show(|| format!("{} of {} verified", verdicts.len(), count(files.len(), "segment")));
        }
    }
    Ok(verdicts)
}

/// What a broker and `ketcd log repair` find in the log. A file that cannot be read is reported when its
/// batches are.
fn holes_of(directory: &Path, allows_gaps: bool) -> Vec<Hole> {
    let find = || {
        let partition = Volume::open(directory).ok()?;
        let volume = Volume::open(partition.root().parent()?).ok()?;
        repair::holes(&volume, partition.root().file_name()?.to_str()?, allows_gaps).ok()
    };

    // A running broker may have replaced or removed a segment during the first search.
    let is_suspect = find().is_some_and(|holes| !holes.is_empty());
    if is_suspect { find().unwrap_or_default() } else { Vec::new() }
}

fn problem_of(Hole { offsets, reason, .. }: &Hole) -> Option<String> {
    (!offsets.is_empty())
        .then(|| format!("offsets {}-{} are damaged: {reason}", offsets.start, offsets.end - 1))
}

#[cfg(test)]
mod tests {
    use ketcd_protocol::records::{BatchBuilder, NewRecord};

    use super::*;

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
