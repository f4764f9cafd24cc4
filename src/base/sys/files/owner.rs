//! If root runs a command in the directory of another user, that user must own the new files: their broker
//! could not change files of root.
#![allow(unsafe_code)]

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::process::geteuid;

/// The id of the user that owns `path`.
pub fn owner_of(path: &Path) -> io::Result<u32> {
    Ok(fs::metadata(path)?.uid())
}

/// The id of the user that owns what this process creates in `directory`, after [`create_for_owner_of`] and
/// [`continue_as_owner_of`].
pub fn owner_of_new_files(directory: &Path, like: &Path) -> io::Result<u32> {
    if geteuid().is_root() {
        owner_of(if directory.exists() { directory } else { like })
    } else {
        Ok(geteuid().as_raw())
    }
}

/// Fails if this process could not create a file in `directory`. Writes nothing.
pub fn check_writable(directory: &Path) -> io::Result<()> {
    Ok(accessat(CWD, directory, Access::WRITE_OK | Access::EXEC_OK, AtFlags::EACCESS)?)
}

/// Creates a directory if it does not exist. One that root creates belongs to the owner of `like`.
pub fn create_for_owner_of(like: &Path, directory: &Path) -> io::Result<()> {
    if directory.exists() {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    let like = fs::metadata(like)?;
    if geteuid().is_root() { chown(directory, Some(like.uid()), Some(like.gid())) } else { Ok(()) }
}

/// If root runs this process, it continues as the user and the group that own `directory`.
pub fn continue_as_owner_of(directory: &Path) -> io::Result<()> {
    let owner = fs::metadata(directory)?;
    if !geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    // SAFETY: these calls take and return numbers. The C library applies them to all threads.
    // ORDER: only root may change the group.
    let done = unsafe { libc::setegid(owner.gid()) == 0 && libc::seteuid(owner.uid()) == 0 };
    if done { Ok(()) } else { Err(io::Error::last_os_error()) }
}
