//! A temporary directory that is removed when it is dropped, or by a later process if this one is killed.

use std::fs::{self, DirBuilder, DirEntry, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

use super::lock::DirectoryLock;

const PREFIX: &str = "ketcd-";
/// The owner locks this file. It contains the directory's name, so a directory that a user has copied or
/// renamed is not temporary.
const MARKER: &str = ".temporary";

#[derive(Debug)]
pub struct ScratchDir {
    path: PathBuf,
    /// Open and locked until the removal.
    marker: Option<File>,
}

impl ScratchDir {
    /// Creates the directory `ketcd-<name>`, accessible to this user only. `name` must be unique.
    pub fn new(parent: &Path, name: &str) -> io::Result<Self> {
        let name = format!("{PREFIX}{name}");
        let path = parent.join(&name);
        DirBuilder::new().mode(0o700).create(&path)?;

        // ORDER: other processes may remove the directory as soon as its marker has the name and no lock.
        let mut marker = File::create_new(path.join(MARKER))?;
        marker.lock()?;
        marker.write_all(name.as_bytes())?;
        Ok(Self { path, marker: Some(marker) })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Removes what killed processes of this user have left. A directory stays if any check fails.
    pub fn remove_abandoned(parent: &Path) {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            drop(Self::take_over(&entry));
        }
    }

    fn take_over(entry: &DirEntry) -> Option<Self> {
        let name = entry.file_name().into_string().ok().filter(|name| name.starts_with(PREFIX))?;
        // This follows no link.
        let metadata = entry.metadata().ok()?;
        if !metadata.is_dir() || metadata.uid() != geteuid().as_raw() {
            return None;
        }

        let path = entry.path();
        let marker = File::open(path.join(MARKER)).ok()?;
        let is_abandoned =
            io::read_to_string(&marker).ok()? == name && marker.try_lock().is_ok() && !may_have_broker(&path);
        is_abandoned.then(|| Self { path, marker: Some(marker) })
    }

    fn remove(&mut self) -> io::Result<()> {
        // The nodes of a cluster can outlive the owner, and would create the directory again, without its
        // marker.
        let subdirectories = subdirectories(&self.path)?;
        if subdirectories.iter().any(|node| may_have_broker(node)) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }

        // ORDER: the marker outlasts the logs, so that a later process completes a removal that is
        // interrupted.
        subdirectories.iter().try_for_each(fs::remove_dir_all)?;

        // NFS and FUSE only rename a file that is open, which would keep the directory.
        drop(self.marker.take());
        fs::remove_dir_all(&self.path)
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // After a failure, a later process tries again.
        let _ = self.remove();
    }
}

fn may_have_broker(directory: &Path) -> bool {
    !matches!(DirectoryLock::take_to_read(directory), Ok(Some(_)))
}

fn subdirectories(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.push(entry.path());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_directories_with_their_marker_and_without_a_lock_are_removed() {
        let parent = support::directory();
        let left = |name: &str, marker: &str| {
            let path = parent.path().join(name);
            fs::create_dir_all(path.join("node-1")).unwrap();
            fs::write(path.join(MARKER), marker).unwrap();
            path
        };
        let abandoned = left("ketcd-a", "ketcd-a");
        let running = ScratchDir::new(parent.path(), "running").unwrap();

        let unmarked = left("ketcd-data", "");
        fs::remove_file(unmarked.join(MARKER)).unwrap();
        let served = left("ketcd-b", "ketcd-b");
        let _lock = DirectoryLock::take(&served.join("node-1")).unwrap();
        let linked = left("elsewhere", "ketcd-link");
        std::os::unix::fs::symlink(&linked, parent.path().join("ketcd-link")).unwrap();
        let mut kept = vec![unmarked, served, linked, left("ketcd-copy", "ketcd-a")];
        let foreign = left("ketcd-c", "ketcd-c");
        if std::os::unix::fs::chown(&foreign, Some(geteuid().as_raw() + 1), None).is_ok() {
            kept.push(foreign);
        }

        ScratchDir::remove_abandoned(parent.path());
        assert!(!abandoned.exists() && running.path().exists());
        for path in kept {
            assert!(path.join("node-1").exists(), "{path:?}");
        }
    }
}
