//! Tests of the `ketcd` binary as a process: etcd outages, SIGKILL under load, full disks, system calls,
//! failed starts and stops.

mod admin_port;
mod certificates;
mod clocks;
mod crash;
mod data_commands;
mod default_replicas;
mod degraded;
mod doctor;
mod etcd_members;
mod etcd_password;
mod exit_codes;
mod export_space;
mod failover;
mod full_disk;
mod history;
mod identity;
mod ipv6;
mod log_dirs;
mod log_levels;
mod log_lines;
mod lost_etcd;
mod many_topics;
mod memory;
mod meta_copy;
mod nodes;
mod open_etcd;
mod open_files;
mod outage;
mod outage_start;
mod passwords;
mod plug_ins;
mod pods;
mod power;
mod rollback;
mod second_adoption;
mod secrets;
mod stop;
mod syscalls;

/// The value, or `None` after the test was skipped because of what this machine lacks.
fn or_skip<T>(result: Result<T, String>) -> Option<T> {
    result.inspect_err(|why| harness::skip(why)).ok()
}
