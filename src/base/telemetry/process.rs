//! Process information from the kernel.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};

/// CPU time and memory of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// CPU time in user mode since the start of the process, all threads.
    pub user: Duration,
    /// CPU time in the kernel since the start of the process, all threads.
    pub system: Duration,
    /// Resident memory in bytes, including mapped files in the page cache.
    pub resident_bytes: u64,
    /// Resident memory that only this process uses; 0 if the kernel does not tell it apart.
    pub anonymous_bytes: u64,
    /// Size of the address space in bytes, memory maps included.
    pub virtual_bytes: u64,
    pub threads: u64,
}

/// The usage of process `pid`, or of this process. `None` if the kernel does not report it.
pub fn usage(pid: Option<u32>) -> Option<Usage> {
    let directory = pid.map_or_else(|| "/proc/self".to_owned(), |pid| format!("/proc/{pid}"));
    let file = |name: &str| fs::read_to_string(format!("{directory}/{name}")).unwrap_or_default();
    usage_in(&file("stat"), &file("status"), rustix::param::clock_ticks_per_second())
}

fn usage_in(stat: &str, status: &str, ticks_per_second: u64) -> Option<Usage> {
    let number = |field: &str| -> Option<u64> {
        let rest = status.lines().find_map(|line| line.strip_prefix(field))?;
        rest.split_ascii_whitespace().next()?.parse().ok()
    };
    let kib = |field: &str| Some(number(field)? * 1024);
    // The name is in parentheses and may itself contain parentheses. `utime` and `stime` are the fields 14
    // and 15 of proc(5).
    let mut ticks = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let mut time =
        || Some(Duration::from_millis(ticks.next()?.parse::<u64>().ok()? * 1000 / ticks_per_second));
    Some(Usage {
        user: time()?,
        system: time()?,
        resident_bytes: kib("VmRSS:")?,
        anonymous_bytes: kib("RssAnon:").unwrap_or_default(),
        virtual_bytes: kib("VmSize:")?,
        threads: number("Threads:")?,
    })
}

/// Open files and memory maps of this process, and their limits. `None` if the kernel does not report the
/// value.
#[derive(Debug, Clone, Copy)]
pub struct Handles {
    pub files: Option<u64>,
    pub files_max: Option<u64>,
    pub maps: Option<u64>,
    /// `vm.max_map_count`.
    pub maps_max: Option<u64>,
}

/// Costs time proportional to the number of maps: only for scrapes.
pub fn handles() -> Handles {
    let maps = fs::read("/proc/self/maps").ok();
    Handles {
        files: fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u64),
        files_max: getrlimit(Resource::Nofile).current,
        maps: maps.map(|maps| maps.iter().filter(|byte| **byte == b'\n').count() as u64),
        maps_max: fs::read_to_string("/proc/sys/vm/max_map_count").ok().and_then(|n| n.trim().parse().ok()),
    }
}

/// A process that listens on a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortOwner {
    /// Its process id.
    pub pid: u32,
    /// Its program name, as in `ps`.
    pub program: String,
}

/// The process that listens on the TCP `port` of this machine, if visible: the kernel hides processes of
/// other users and other containers.
pub fn listener_of(port: u16) -> Option<PortOwner> {
    let inodes: Vec<String> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| listening_inodes(&table, port))
        .map(|inode| format!("socket:[{inode}]"))
        .collect();
    if inodes.is_empty() {
        return None;
    }
    for entry in fs::read_dir("/proc").ok()?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        if holds_socket(&entry.path(), &inodes) {
            let program = fs::read_to_string(entry.path().join("comm")).unwrap_or_default();
            return Some(PortOwner { pid, program: program.trim().to_owned() });
        }
    }
    None
}

/// Inodes of the sockets in state LISTEN on `port`, from a table in the format of `/proc/net/tcp`.
fn listening_inodes(table: &str, port: u16) -> Vec<u64> {
    const LISTEN: &str = "0A";
    table
        .lines()
        .skip(1)
        .filter_map(|line| {
            let mut fields = line.split_ascii_whitespace();
            let (_, local_port) = fields.nth(1)?.rsplit_once(':')?;
            let state = fields.nth(1)?;
            let inode = fields.nth(5)?.parse().ok()?;
            (u16::from_str_radix(local_port, 16) == Ok(port) && state == LISTEN).then_some(inode)
        })
        .collect()
}

fn holds_socket(process: &Path, inodes: &[String]) -> bool {
    let Ok(entries) = fs::read_dir(process.join("fd")) else { return false };
    entries
        .flatten()
        .filter_map(|entry| fs::read_link(entry.path()).ok())
        .any(|target| target.to_str().is_some_and(|target| inodes.iter().any(|inode| inode == target)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listening_socket_is_found_by_its_port() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  \
            timeout inode\n   0: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000  \
            1000        0 4711 1 0 100 0 0 10 0\n   1: 0100007F:2384 0100007F:9999 01 00000000:00000000 \
            00:00000000 00000000  1000        0 4712 1 0 20 4 30 10 -1\n";
        assert_eq!(listening_inodes(table, 9092), [4711]);
        assert!(listening_inodes(table, 9093).is_empty());
    }

    #[test]
    fn our_own_listener_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let holder = listener_of(listener.local_addr().unwrap().port()).unwrap();
        assert_eq!(holder.pid, std::process::id());
        assert!(!holder.program.is_empty());
    }

    #[test]
    fn this_process_has_memory_files_and_threads() {
        let usage = usage(None).unwrap();
        let handles = handles();
        assert!(usage.resident_bytes > 1 << 20);
        assert!(handles.files.unwrap() >= 3);
        assert!(usage.threads >= 1);
        assert!(handles.maps.unwrap() > 5);
    }

    #[test]
    fn cpu_time_is_found_after_any_process_name() {
        let stat = "42 (a b) c) S 1 42 42 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 7 0 1000 1 2";
        let status = "Name:\tx\nVmSize:\t 4096 kB\nVmRSS:\t    2048 kB\nRssAnon:\t    1024 kB\nThreads:\t7\n";
        let expected = Usage {
            user: Duration::from_millis(2500),
            system: Duration::from_millis(500),
            resident_bytes: 2 << 20,
            anonymous_bytes: 1 << 20,
            virtual_bytes: 4 << 20,
            threads: 7,
        };
        assert_eq!(usage_in(stat, status, 100), Some(expected));
        assert_eq!(usage_in("garbage", status, 100), None);
        assert_eq!(usage(Some(u32::MAX)), None);
    }
}
