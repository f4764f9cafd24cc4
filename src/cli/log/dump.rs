//! `ketcd log dump`: prints the contents of a segment or index file.

use std::io::Write as _;
use std::path::PathBuf;

use ketcd_records::output::text_line;
use ketcd_records::segments::dump::{DumpOptions, dump, dump_committed};
use ketcd_records::segments::markers::Markers;

use super::segments;
use crate::prelude::*;

/// Options of `ketcd log dump`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd log dump ketcd-data/orders-0
  ketcd log dump ketcd-data/orders-0/00000000000000000000.log --records
  ketcd log dump ketcd-data/orders-0/00000000000000000000.timeindex -o json
  ketcd log dump old-disk/orders-0 --committed -o json > orders-0.json

With -o json, each line is a JSON document with one batch, record or index entry.")]
pub struct DumpArgs {
    /// A .log, .index or .timeindex file, or a partition's directory (its .log files)
    #[arg(value_name = "FILE|DIR")]
    path: PathBuf,
    /// Print every record
    #[arg(long)]
    records: bool,
    /// Print only the records, without markers and aborted transactions
    #[arg(long, conflicts_with = "records")]
    committed: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs the command.
pub async fn run(args: DumpArgs) -> Outcome {
    let mut out = output::stdout();
    let files = segments(&args.path, "name a partition's directory, such as ketcd-data/orders-0")?;
    let options = DumpOptions { records: args.records, json: args.output.format == Format::Json };
    let markers = if args.committed { Some(Markers::read(&files)?) } else { None };

    let several = files.len() > 1;
    let mut ended = Ok(());
    for file in &files {
        if several && !options.json {
            text_line(file.display(), &mut out)?;
        }

        let printed = match &markers {
            Some(markers) => dump_committed(file, markers, options.json, &mut out),
            None => dump(file, options, &mut out),
        };
        if let Err(error) = printed {
            if error.kind == ErrorKind::OutputClosed {
                return Err(error);
            }
            ended = Err(error.at(file.display()));
        }
    }
    out.flush()?;
    ended
}
