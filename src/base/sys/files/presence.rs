//! Notices that a log directory was removed or emptied while its broker runs.
//!
//! A developer who wants an empty broker often removes the data first, and stops the broker afterwards. If
//! the broker wrote its small files there again, the next start would find the traces of a cluster without
//! its metadata, and would refuse to run.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Each log directory gets this file at its first start, and keeps it.
const META_PROPERTIES: &str = "meta.properties";

#[derive(Debug)]
pub struct Presence {
    meta_properties: PathBuf,
    /// A new log directory has no `meta.properties` yet.
    was_seen: AtomicBool,
}

impl Presence {
    pub fn of(directory: &Path) -> Self {
        let meta_properties = directory.join(META_PROPERTIES);
        Self { was_seen: AtomicBool::new(meta_properties.exists()), meta_properties }
    }

    /// Whether the directory has lost its `meta.properties`. Waits for the disk. A disk that fails has not
    /// vanished.
    pub fn has_vanished(&self) -> bool {
        match self.meta_properties.try_exists() {
            Ok(exists) => self.was_seen.fetch_or(exists, Ordering::Relaxed) && !exists,
            Err(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_vanishes_only_after_it_has_had_its_file() {
        let directory = support::directory();
        let file = directory.path().join(META_PROPERTIES);
        let presence = Presence::of(directory.path());
        assert!(!presence.has_vanished());

        std::fs::write(&file, "").unwrap();
        assert!(!presence.has_vanished());

        std::fs::remove_file(&file).unwrap();
        assert!(presence.has_vanished());
    }
}
