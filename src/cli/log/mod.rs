//! `ketcd log`: inspects a partition's files without a broker. The format is Kafka's, so this works on
//! Kafka's directories too. Every command but `repair` only reads, and is safe while a broker writes; the
//! last batch of the active segment may then be incomplete.
//!
//! Read first: [`ketcd_protocol::records::segment_reader`], then [`verify`].

pub mod dump;
pub mod repair;
pub mod verify;

use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;

use crate::prelude::*;

commands! {
    /// The commands of `ketcd log`.
    LogCommand {
        /// Print batches, records or index entries
        Dump(dump::DumpArgs) => dump::run,
        /// Check every batch and index entry; exit code 1 if one is damaged
        Verify(verify::VerifyArgs) => verify::run,
        /// Remove the damaged batches from the only replica of a partition; changes files only with --execute
        Repair(repair::RepairArgs) => repair::run,
    }
}

/// Returns the segment files in `path`, sorted by name. `path` may be a single file, a partition's directory,
/// or a data directory with many partitions. Fails with `help` if there is no segment.
fn segments(path: &Path, help: &str) -> Outcome<Vec<PathBuf>> {
    let cannot = |error| Error::cannot_read(path, &error);
    if !read::is_directory(path) {
        read::FileReader::open(path).map_err(cannot)?;
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for (entry, is_directory) in read::directory(path).map_err(cannot)? {
        let entries =
            if is_directory { read::directory(&entry).map_err(cannot)? } else { vec![(entry, false)] };
        found.extend(entries.into_iter().filter(is_segment).map(|(file, _)| file));
    }
    if found.is_empty() {
        return Err(Error::failure("no .log files there").at(path.display()).help(help));
    }
    Ok(found)
}

/// Whether an entry of a directory is a `.log` file.
fn is_segment(entry: &(PathBuf, bool)) -> bool {
    let (file, is_directory) = entry;
    !is_directory && file.extension().is_some_and(|extension| extension == "log")
}
