//! A wall clock of one process that a test can set, with libfaketime.

use std::path::PathBuf;

use crate::process::Process;

pub struct WallClock {
    file: PathBuf,
}

impl WallClock {
    /// The process has this clock from its next start on, for as long as `file` exists. The error says that
    /// the library is missing.
    pub fn of(process: &mut Process, file: PathBuf) -> Result<Self, String> {
        let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        std::fs::metadata(&library).map_err(|_| "libfaketime is missing: run tests/setup/faketime.sh")?;

        process.set_environment("LD_PRELOAD", &library);
        process.set_environment("FAKETIME_TIMESTAMP_FILE", &file.to_string_lossy());
        for name in [
            "FAKETIME_CACHE_DURATION",
            "FAKETIME_DONT_FAKE_MONOTONIC",
            "FAKETIME_DISABLE_SHM",
            "NO_FAKE_STAT",
        ] {
            process.set_environment(name, "1");
        }

        let clock = Self { file };
        clock.set_days_ahead(0);
        Ok(clock)
    }

    /// The process sees it within two seconds.
    pub fn set_days_ahead(&self, days: i32) {
        let next = self.file.with_extension("next");
        std::fs::write(&next, format!("{days:+}d\n")).expect("a file of the test");
        std::fs::rename(next, &self.file).expect("a file of the test");
    }
}
