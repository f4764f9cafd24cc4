//! Keeps other users of the machine out of files and directories with secrets that a library or an earlier
//! run has created. [`super::small_file::replace_secret`] writes a new file with a secret.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use super::small_file::if_present;

const GROUP: u32 = 0o070;
const GROUP_WRITES: u32 = 0o020;
const OTHERS: u32 = 0o007;

/// Takes all permissions on `path` from other users, if it exists. A group that may write keeps its
/// permissions: that is how Kubernetes' `fsGroup` and shared folders admit brokers with other user ids.
pub fn restrict(path: &Path) -> io::Result<()> {
    let Some(metadata) = if_present(fs::metadata(path))? else { return Ok(()) };
    let mode = metadata.permissions().mode();
    let unwanted = if mode & GROUP_WRITES == 0 { GROUP | OTHERS } else { OTHERS };
    if mode & unwanted == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !unwanted))
}

/// Creates the directory at `path` unless it exists, and [`restrict`]s it. Its parent must exist.
pub fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o777 & !OTHERS).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => restrict(path),
    }
}
