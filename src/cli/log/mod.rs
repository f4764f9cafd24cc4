//! `ketcd log`: inspects a partition's files without a broker. The format is Kafka's, so this works on Kafka's directories too. Every
//! command but `repair` only reads, and is safe while a broker writes; the last batch of the active segment may then be incomplete.
//!
//! Read first: [`crate::protocol::records::segment_reader`], then [`verify`].

pub mod dump;
pub mod index;
pub mod repair;
pub mod verify;

use std::path::{Path, PathBuf};

use crate::cli::prelude::*;
use crate::sys::DirectoryLock;
use crate::sys::files::owner::continue_as_owner_of;
use crate::sys::files::read;

commands! {
    /// The commands of `ketcd log`.
    LogCommand {
        /// Print batches, records or index entries
        Dump(dump::DumpArgs) => dump::run,
        /// Check every batch and index entry; exit code 1 if one is damaged
        Verify(verify::VerifyArgs) => verify::run,
        /// Remove the damaged batches of a partition without another replica; changes files only with --execute
        Repair(repair::RepairArgs) => repair::run,
    }
}

/// Locks a log directory for a command that changes it. Root continues as the user that owns the directory.
pub fn lock_to_change(directory: &Path) -> Outcome<DirectoryLock> {
    let failed = |error: std::io::Error| CliError::cannot_write(directory, &error);
    continue_as_owner_of(directory).map_err(failed)?;
    DirectoryLock::take(directory).map_err(failed)?.ok_or_else(|| {
        CliError::failure("a broker or another command uses this data directory")
            .at(directory.display())
            .help("stop it first")
    })
}

/// The files in `path` with one of `extensions`: the file itself, those of a partition's directory, or those of all partitions in a data
/// directory, sorted by name.
fn files(path: &Path, extensions: &[&str]) -> Outcome<Vec<PathBuf>> {
    let cannot = |error| CliError::cannot_read(path, &error);
    let fits = |path: &Path| {
        path.extension().and_then(|extension| extension.to_str()).is_some_and(|ext| extensions.contains(&ext))
    };
    if !read::is_directory(path) {
        read::FileReader::open(path).map_err(cannot)?;
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for (entry, is_directory) in read::directory(path).map_err(cannot)? {
        if is_directory {
            let inner = read::directory(&entry).map_err(cannot)?;
            found.extend(
                inner.into_iter().filter(|(file, is_dir)| !is_dir && fits(file)).map(|(file, _)| file),
            );
        } else if fits(&entry) {
            found.push(entry);
        }
    }
    Ok(found)
}

/// The base offset in a file's name.
fn base_offset(path: &Path) -> Option<i64> {
    path.file_stem()?.to_str()?.parse().ok().filter(|offset| *offset >= 0)
}
