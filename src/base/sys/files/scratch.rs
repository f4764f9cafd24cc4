//! A temporary directory that is removed when it is dropped.

use std::io;
use std::path::{Path, PathBuf};

/// A new directory under the system's temporary one, removed with all its contents when dropped. A killed process leaves it behind.
#[derive(Debug)]
pub struct ScratchDir(PathBuf);

impl ScratchDir {
    /// Creates the directory `ketcd-<name>`, accessible to this user only. `name` must be unique.
    pub fn new(name: &str) -> io::Result<Self> {
        use std::os::unix::fs::DirBuilderExt as _;
        let path = std::env::temp_dir().join(format!("ketcd-{name}"));
        std::fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // A failure is ignored: the system cleans its temporary directory.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
