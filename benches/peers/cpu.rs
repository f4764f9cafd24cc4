//! CPU time, memory and reads from disks, taken from `/proc`.

use std::path::Path;
use std::process::Command;

use ketcd::types::Clock;

use crate::table::Figure;

/// A tick of `/proc`, in seconds: USER_HZ is 100 on every supported architecture.
const TICK: f64 = 0.01;

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn ticks(fields: &[&str], which: &[usize]) -> f64 {
    which.iter().map(|index| fields[*index].parse::<f64>().expect("a number")).sum::<f64>() * TICK
}

/// Seconds of all processes, kernel threads and interrupts since the start of the machine.
pub fn machine() -> f64 {
    let stat = read("/proc/stat");
    let fields: Vec<&str> = stat.lines().next().expect("the sum of all CPUs").split_whitespace().collect();
    // user, nice, system, irq, softirq
    ticks(&fields, &[1, 2, 3, 6, 7])
}

/// Seconds of this process and of its ended children: the clients.
pub fn clients() -> f64 {
    let stat = read("/proc/self/stat");
    let fields: Vec<&str> = stat.rsplit_once(')').expect("a name").1.split_whitespace().collect();
    // utime, stime, cutime, cstime
    ticks(&fields, &[11, 12, 13, 14])
}

/// Seconds of this thread.
pub fn thread() -> f64 {
    Clock::cpu_time_of_thread().as_secs_f64()
}

/// The bytes that this machine has read from its disks since its start.
pub fn bytes_from_disks() -> u64 {
    let stat = read("/proc/vmstat");
    let kib = stat.lines().find_map(|line| line.strip_prefix("pgpgin ")).expect("Linux reports it");
    kib.parse::<u64>().expect("a number") << 10
}

/// CPU time of everything but the clients while `work` runs, including the time to write its data to the disk
/// of `data`.
pub fn of_others<T>(data: &Path, work: impl FnOnce() -> T) -> (T, f64) {
    let machine_before = machine();
    let clients_before = clients();
    let result = work();
    write_back(data);
    (result, machine() - machine_before - (clients() - clients_before))
}

/// Writes all data of a file system to its disk.
pub fn write_back(data: &Path) {
    let synced = Command::new("sync").arg("-f").arg(data).status().expect("sync runs");
    assert!(synced.success(), "the data is written");
}

/// Resident memory of a process, with mapped files.
pub fn resident_memory(pid: u32) -> Figure {
    let status = read(&format!("/proc/{pid}/status"));
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("Linux reports it");
    let kib: f64 = line.split_whitespace().next().and_then(|kib| kib.parse().ok()).expect("a number");
    Figure::new("resident memory 11 s after these loads", "MiB", kib / 1024.0)
}
