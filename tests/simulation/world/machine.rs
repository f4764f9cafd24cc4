//! The machines of a history, with their addresses, folders and faults.

use std::net::Ipv4Addr;

/// Brokers run on the machines from 1 on, and have their machine's number as their id.
pub const MACHINES_MAX: usize = 7;

/// The machine of the clients and of the operator's commands.
pub const CLIENTS: usize = 0;

/// The machine of etcd.
pub const ETCD: usize = MACHINES_MAX - 1;

/// The folder that has all files of a history.
pub const ROOT: &str = "/dev/shm";

/// The path of each machine's disk begins with this.
pub const DISKS: &str = "/dev/shm/disk-";

/// The folder that stands for the bucket.
pub const BUCKET: &str = "/dev/shm/bucket";

/// The relay listens on the address of the clients' machine. A connection's port there is this number plus
/// the machine that the connection is meant for.
pub const RELAY_PORT: u16 = 10_000;

/// The port on the clients' machine that never answers a connection attempt.
pub const SILENT_PORT: u16 = 9_999;

#[derive(Debug, Clone, Copy)]
#[repr(C)]
pub struct Machine {
    /// How far the wall clock is ahead.
    pub clock_error: i64,
    pub disk: Volume,
    /// The number of connections that the machine has opened, from which each gets its port.
    pub connections: u32,
    /// Whether this machine's attempts to connect to each other machine get no answer.
    pub cannot_connect_to: [bool; MACHINES_MAX],
}

/// How a disk or the bucket responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Volume {
    Works,
    /// Each operation takes up to a third of a second.
    Slow,
    /// No operation returns.
    Hangs,
    /// Each operation fails with an I/O error.
    Fails,
}

pub const fn address(machine: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, machine as u8)
}

/// The machine that has an address.
pub fn machine_at(ip: Ipv4Addr) -> Option<usize> {
    (0..MACHINES_MAX).find(|machine| address(*machine) == ip)
}

/// The mount point of a machine's disk.
pub fn disk(machine: usize) -> String {
    format!("{DISKS}{machine}")
}

/// The file that a machine reads in the place of the kernel's boot id.
pub fn boot_id_file(machine: usize) -> String {
    format!("{ROOT}/boot-id-{machine}")
}
