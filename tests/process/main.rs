//! Tests of the `ketcd` binary as a process: etcd outages, SIGKILL under load, full disks, system calls, failed starts and stops.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

#[allow(dead_code, reason = "each test target uses a part of this")]
#[path = "../cluster/disk.rs"]
mod disk;
#[path = "../common/etcd.rs"]
mod etcd;
#[path = "../common/share_member.rs"]
mod share_member;
#[path = "../common/skip.rs"]
mod skip;

mod admin_port;
mod crash;
mod data_commands;
mod doctor;
mod etcd_members;
mod etcd_password;
mod exit_codes;
mod failover;
mod full_disk;
mod history;
mod identity;
mod ipv6;
mod kafka;
mod log_dirs;
mod log_lines;
mod lost_etcd;
mod many_topics;
mod memory;
mod meta_copy;
mod node;
mod nodes;
mod outage;
mod outage_start;
mod pods;
mod power;
mod rollback;
mod secrets;
mod stop;
mod syscalls;
