//! `ketcd adopt` takes over the directories of real brokers of Apache Kafka.

pub mod fixture;

mod dead_broker;
mod kraft;
mod leftovers;
mod old_formats;
mod once_on_zookeeper;
mod passing_check;
mod refusals;
mod retention;
mod run_time_settings;
mod several_disks;
mod zookeeper;

use harness::program::ketcd;

/// Runs `ketcd` with the words of `command`, which must end with this exit code. Returns all its output.
#[track_caller]
fn ends_with(code: i32, command: &str) -> String {
    let (found, text) = ketcd(&command.split(' ').collect::<Vec<_>>());
    assert_eq!(found, code, "{command}: {text}");
    text
}
