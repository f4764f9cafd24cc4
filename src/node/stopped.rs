//! Gives commands access to the files of a broker that does not run.

use std::io;
use std::path::Path;

use ketcd_base::sys::DirectoryLock;
use ketcd_base::sys::files::owner::continue_as_owner_of;
use ketcd_metadata::backup::{Backup, changes};
use ketcd_operations::{Error, Outcome};

/// Locks a log directory for a command that changes it. Root continues as the user that owns the directory.
pub fn lock_to_change(directory: &Path) -> Outcome<DirectoryLock> {
    let failed = |error: io::Error| Error::cannot_write(directory, &error);
    continue_as_owner_of(directory).map_err(failed)?;
    DirectoryLock::take(directory).map_err(failed)?.ok_or_else(|| {
        Error::failure("a broker or another command uses this data directory")
            .at(directory.display())
            .help("stop it first")
    })
}

/// Reads a backup of the metadata, such as the copy that a broker keeps in its log directory.
pub fn read_backup(path: &Path) -> Outcome<Backup> {
    let read = changes::read(path).and_then(|read| read.ok_or_else(|| io::ErrorKind::NotFound.into()));
    let backup = read.map_err(|error| Error::cannot_read(path, &error))?;
    backup.map_err(|error| Error::failure(error.to_string()).at(path.display()))
}
