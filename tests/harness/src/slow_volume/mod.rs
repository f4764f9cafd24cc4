//! Makes a broker's log directory as slow as a cloud volume, with a preloaded library. A test can count its
//! calls, and hold them.
//!
//! A call is named `sync /PATH`, with the path within the log directory, or `read`, which loads absent pages
//! of a map. Methods choose calls by the beginning of that name.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use crate::{Broker, command, directory, repository};

/// The time of a sync. Any number of them can run together.
pub const SYNC_TIME: Duration = Duration::from_millis(20);
/// The throughput of all reads together.
pub const BYTES_PER_SECOND: usize = 125_000_000;

pub struct SlowVolume {
    control: TempDir,
}

impl SlowVolume {
    /// The broker has this volume from its next start on.
    pub fn of(broker: &mut Broker) -> Self {
        let control = directory();
        let library = control.path().join("preload.so");
        compile(&library);
        File::create(control.path().join("calls")).expect("a file of the test");

        let root = broker.data().canonicalize().expect("the log directory exists");
        broker.set_environment("LD_PRELOAD", &library.to_string_lossy());
        broker.set_environment("SLOW_VOLUME", &root.to_string_lossy());
        broker.set_environment("SLOW_VOLUME_CONTROL", &control.path().to_string_lossy());
        Self { control }
    }

    /// The calls that have begun since the last [`SlowVolume::forget_calls`].
    pub fn calls(&self, prefix: &str) -> Vec<String> {
        let calls = fs::read_to_string(self.control.path().join("calls")).expect("a file of the test");
        calls.lines().filter(|call| call.starts_with(prefix)).map(str::to_owned).collect()
    }

    pub fn forget_calls(&self) {
        File::create(self.control.path().join("calls")).expect("a file of the test");
    }

    /// Lets these calls wait until the result is dropped. They then take no further time.
    pub fn hold(&self, prefix: &str) -> Hold {
        let path = self.control.path().join("hold");
        Hold { lock: replace_with_locked(&path, prefix), path, prefix: prefix.to_owned() }
    }
}

/// See [`SlowVolume::hold`].
#[must_use = "the calls go on at once"]
pub struct Hold {
    lock: File,
    path: PathBuf,
    prefix: String,
}

impl Hold {
    /// Completes the calls that wait now, and holds the next ones.
    pub fn complete_waiting(&mut self) {
        let next = replace_with_locked(&self.path, &self.prefix);
        // Closing is not enough while another test starts a process, which shares the descriptor for a
        // moment.
        self.lock.unlock().expect("it is locked");
        self.lock = next;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        fs::remove_file(&self.path).ok();
    }
}

fn replace_with_locked(path: &Path, text: &str) -> File {
    let next = path.with_extension("next");
    let mut file = File::create(&next).expect("a file of the test");
    file.write_all(text.as_bytes()).expect("a file of the test");
    file.lock().expect("a new file is not locked");

    fs::rename(next, path).expect("a file of the test");
    file
}

fn compile(library: &Path) {
    let status = command("cc")
        .args(["-std=gnu23", "-shared", "-fPIC", "-pthread", "-Wall", "-o"])
        .arg(library)
        .arg(format!("-DSYNC_MICROS={}", SYNC_TIME.as_micros()))
        .arg(format!("-DBYTES_PER_SECOND={BYTES_PER_SECOND}"))
        .arg(repository("tests/harness/src/slow_volume/preload.c"))
        .status();
    assert!(status.expect("the build needs a C compiler too").success());
}
