//! What all tests share: folders, disks, ports, waits and seeds.
//!
//! It does not depend on ketcd, so the unit tests of a crate compile nothing above that crate.
#![warn(unused_crate_dependencies)]
#![allow(clippy::disallowed_methods, reason = "tests wait in real time")]

mod cleanup;
pub mod disk;
mod file_fault;
mod ports;
mod random;
mod skip;
pub mod tokens;
mod wait;

use std::path::PathBuf;

pub use cleanup::{command, directory, directory_in_memory, process_group};
pub use file_fault::FileFault;
pub use ports::Ports;
pub use random::{Random, property, seed};
pub use skip::skip;
pub use wait::{
    REQUEST_TIMEOUT, TIMEOUT, Wait, block_on, eventually, eventually_blocking, in_time, pause, pause_blocking,
};

/// A path below the root of the repository.
pub fn repository(path: &str) -> PathBuf {
    let mut root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.pop();
    root.pop();
    root.join(path)
}

/// The name of the running test, which Rust gives to its thread.
pub fn test_name() -> String {
    std::thread::current().name().unwrap_or("a test").to_owned()
}

/// Appends a line to a file from which `tests/setup/test.sh` makes its summary, if that script runs this
/// test.
pub fn report(file: &str, line: &str) {
    use std::io::Write as _;
    let Some(folder) = std::env::var_os("KETCD_TEST_REPORTS") else { return };
    let file = std::fs::File::options().create(true).append(true).open(PathBuf::from(folder).join(file));
    file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes())).expect("the report is written");
}
