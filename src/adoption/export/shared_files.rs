//! The files that an exported directory still shares with the old directory of its adoption.
//!
//! Kafka would change a hard-linked file in both directories, so the export replaces it by a copy.
//! Reflinks need no copy. An adoption makes hard links only where it cannot make reflinks, so each copy takes
//! the whole size of its file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::read;
use ketcd_log::adopt::{ADOPTED_FILE, SourceDirectory};
use ketcd_operations::prelude::*;

use crate::reporter::Reporter;

/// Most file systems give space to a file in blocks of this size.
const BLOCK_BYTES: u64 = 4096;
/// The space that a directory needs for the export's folder and small files.
const SMALL_FILES_BYTES: u64 = 4 * BLOCK_BYTES;

/// The hard-linked files in the logs of one directory.
pub struct SharedFiles<'a> {
    directory: &'a SourceDirectory,
    /// The paths below the directory. They are sorted, so that a repeated export begins with the file whose
    /// copy was interrupted, and reuses its space.
    paths: Vec<String>,
    /// The space that their copies need.
    copy_bytes: u64,
    device_id: u64,
    free_bytes: u64,
}

impl<'a> SharedFiles<'a> {
    pub fn of(directory: &'a SourceDirectory) -> Outcome<Self> {
        Self::read(directory).map_err(|error| Error::cannot_read(directory.path(), &error))
    }

    fn read(directory: &'a SourceDirectory) -> io::Result<Self> {
        let volume = Volume::open_existing(directory.path())?;
        let space_of = |path: &str| {
            io::Result::Ok(volume.file_size(path)?.unwrap_or_default().next_multiple_of(BLOCK_BYTES))
        };

        let mut paths = Vec::new();
        let mut copy_bytes = 0;
        for log in &directory.logs {
            let partition = log.partition.to_string();
            for entry in volume.list(&partition)?.unwrap_or_default() {
                let path = format!("{partition}/{}", entry.name);
                if !entry.is_directory && volume.is_hard_linked(&path)? {
                    // The copy replaces what an interrupted export has written of it.
                    copy_bytes += space_of(&path)?.saturating_sub(space_of(&format!("{path}.tmp"))?);
                    paths.push(path);
                }
            }
        }
        paths.sort_unstable();

        let device_id = volume.device_id()?;
        let free_bytes = volume.space()?.usable_bytes;
        Ok(Self { directory, paths, copy_bytes, device_id, free_bytes })
    }

    /// Replaces each file by a copy. `volume` is their directory.
    pub fn replace_by_copies(&self, volume: &Arc<Volume>, reporter: &dyn Reporter) -> io::Result<()> {
        if self.paths.is_empty() {
            return Ok(());
        }

        reporter.note(&format!(
            "{}: copying {} that it shares with the old directory of its adoption",
            self.directory.path().display(),
            words::bytes(self.copy_bytes)
        ));
        for path in &self.paths {
            volume.open_to_change(path)?;
        }
        // ORDER: after a power failure, Kafka must not find its metadata beside files that are linked again.
        volume.sync_file_system()
    }
}

/// Fails unless each file system has room for the copies of all its directories, and for a snapshot of the
/// metadata of `snapshot_bytes` in each of them.
pub fn check_space(all: &[SharedFiles<'_>], snapshot_bytes: u64) -> Outcome {
    let mut by_device: BTreeMap<u64, Vec<&SharedFiles<'_>>> = BTreeMap::new();
    for files in all {
        by_device.entry(files.device_id).or_default().push(files);
    }

    let mut shortages = Vec::new();
    for together in by_device.values() {
        let needed: u64 = together.iter().map(|it| it.copy_bytes + snapshot_bytes + SMALL_FILES_BYTES).sum();
        let free = together.iter().map(|it| it.free_bytes).min().unwrap_or_default();
        if needed > free {
            shortages.push(format!(
                "the file system of {} needs {}, and only {} are free",
                words::list(together.iter().map(|it| it.directory.path().display())),
                words::bytes(needed),
                words::bytes(free)
            ));
        }
    }
    if shortages.is_empty() { Ok(()) } else { Err(refusal(all, shortages)) }
}

fn refusal(all: &[SharedFiles<'_>], shortages: Vec<String>) -> Error {
    let mut error = Error::failure("there is not enough free space for the export; nothing was written");
    error.details.extend(shortages);
    if all.iter().all(|files| files.paths.is_empty()) {
        return error.help("make room, and run this command again");
    }

    error.details.push(
        "files that are hard-linked to the old directories must be copied, because Kafka would change both"
            .to_owned(),
    );
    error = error.help(
        "make room, or delete the old logs: the export does not need them, but Kafka then cannot \
         start on the old directories",
    );
    for directories in adopted_by_broker(all).values() {
        let data = words::list(directories.iter().map(|path| path.display()));
        error = error.help(format!("ketcd adopt --remove-old --data {data} --yes"));
    }
    error.help("the directories of an earlier adoption of the same logs share these files too")
}

/// Returns the named directories that an adoption has written, by the id of their broker.
fn adopted_by_broker<'a>(all: &[SharedFiles<'a>]) -> BTreeMap<i32, Vec<&'a Path>> {
    let mut by_broker: BTreeMap<i32, Vec<&Path>> = BTreeMap::new();
    for directory in all.iter().map(|files| files.directory) {
        if read::exists(&directory.path().join(ADOPTED_FILE)) {
            by_broker.entry(directory.meta.node_id).or_default().push(directory.path());
        }
    }
    by_broker
}
