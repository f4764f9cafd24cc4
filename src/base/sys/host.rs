//! The machine: limits, page size, boot id.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Limits of this process for open files and memory maps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// `RLIMIT_NOFILE`, the soft limit.
    pub open_files: u64,
    /// `vm.max_map_count`.
    pub maps: u64,
}

/// Raises the soft limit of open files to the hard limit and returns the resulting limits.
pub fn raise_limits() -> Limits {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the soft limit is unchanged, and `limits` returns it.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    limits()
}

pub fn limits() -> Limits {
    let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let text = std::fs::read_to_string("/proc/sys/vm/max_map_count").unwrap_or_default();
    let maps = text.trim().parse().unwrap_or(65_530);
    Limits { open_files, maps }
}

/// Whether Linux delays writes into the page cache, or soon will, because too many written pages wait for the disk. Costs about 50 us.
pub fn writes_wait_for_disk() -> bool {
    are_writes_delayed(&std::fs::read_to_string("/proc/vmstat").unwrap_or_default())
}

/// Linux begins to delay writes halfway between its two thresholds (`balance_dirty_pages`). Returns `true` a little earlier, because
/// callers check only now and then.
fn are_writes_delayed(vmstat: &str) -> bool {
    let pages = |name: &str| {
        let value = vmstat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        value.unwrap_or_default()
    };
    let written = pages("nr_dirty ") + pages("nr_writeback ");
    let delayed_from = (pages("nr_dirty_background_threshold ") + pages("nr_dirty_threshold ")) / 2;
    written > delayed_from / 10 * 9
}

/// The boot id of the machine. The page cache is lost exactly when it changes.
pub fn boot_id() -> io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// The name of this machine, as `uname -n` gives it.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Disables transparent huge pages for this process. Otherwise they back the allocator's first gigabyte, and an idle broker uses
/// three times the memory that it needs. Call this before threads are started. A failure has no effect.
pub fn use_ordinary_pages() {
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// How long a thread has been ready to run without a core. Its file stays open, so that a data thread opens none while it serves.
#[derive(Debug)]
pub struct RunDelay(File);

impl RunDelay {
    /// `None` where Linux does not count that time.
    pub fn of_this_thread() -> Option<Self> {
        File::open("/proc/thread-self/schedstat").ok().map(Self)
    }

    pub fn total(&mut self) -> Option<Duration> {
        self.0.rewind().ok()?;
        let mut line = [0; 64];
        let length = self.0.read(&mut line).ok()?;

        let nanoseconds = str::from_utf8(line.get(..length)?).ok()?.split(' ').nth(1)?;
        nanoseconds.parse().ok().map(Duration::from_nanos)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_delay_can_be_read_again_and_never_goes_back() {
        let Some(mut delay) = RunDelay::of_this_thread() else {
            return support::skip("this kernel has no scheduler statistics");
        };
        let first = delay.total().unwrap();
        assert!(delay.total().unwrap() >= first);
    }

    #[test]
    fn soft_limit_of_open_files_is_raised_to_hard_limit() {
        let raised = raise_limits();
        let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        assert_eq!(raised.open_files, hard);
        assert_eq!(boot_id().unwrap().len(), 36);
    }

    #[test]
    fn writes_are_delayed_when_written_pages_come_near_the_middle_of_both_thresholds() {
        let vmstat = |dirty: u64| {
            format!(
                "nr_dirty {dirty}\nnr_writeback 300\nnr_writeback_temp 9999\nnr_dirty_threshold 2000\nnr_dirty_background_threshold 1000\n"
            )
        };
        assert!(!are_writes_delayed(&vmstat(1050)));
        assert!(are_writes_delayed(&vmstat(1051)));
        assert!(!are_writes_delayed(""));
    }
}
