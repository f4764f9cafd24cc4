//! The machine: limits, page size, boot id.
#![allow(unsafe_code)]

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use super::os::use_ordinary_pages;

/// macOS has no hard limit of open files, but may refuse a soft limit above this one.
const OPEN_MAX: u64 = 10_240;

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
    let current = limit.maximum.or(limit.current.map(|soft| soft.max(OPEN_MAX)));
    // If this fails, the soft limit is unchanged, and `limits` returns it.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    limits()
}

/// Gives the command the present limit of open files, also if [`raise_limits`] is called before it starts.
pub fn keep_limits_for(command: &mut Command) {
    let limit = getrlimit(Resource::Nofile);
    let before_exec = move || {
        // If this fails, the command runs with the raised limit.
        let _ = setrlimit(Resource::Nofile, limit);
        Ok(())
    };
    // SAFETY: between fork and exec only one system call is made; nothing is allocated and no lock is taken.
    unsafe {
        command.pre_exec(before_exec);
    }
}

pub fn limits() -> Limits {
    let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let text = std::fs::read_to_string("/proc/sys/vm/max_map_count").unwrap_or_default();
    let maps = text.trim().parse().unwrap_or(65_530);
    Limits { open_files, maps }
}

/// Whether Linux delays writes into the page cache, or soon will, because too many written pages wait for the
/// disk. Costs about 50 us.
pub fn writes_wait_for_disk() -> bool {
    are_writes_delayed(&std::fs::read_to_string("/proc/vmstat").unwrap_or_default())
}

/// Linux begins to delay writes halfway between its two thresholds (`balance_dirty_pages`). Returns `true` a
/// little earlier, because callers check only now and then.
fn are_writes_delayed(vmstat: &str) -> bool {
    let pages = |name: &str| {
        let value = vmstat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        value.unwrap_or_default()
    };
    let written = pages("nr_dirty ") + pages("nr_writeback ");
    let delayed_from = (pages("nr_dirty_background_threshold ") + pages("nr_dirty_threshold ")) / 2;
    written > delayed_from / 10 * 9
}

/// The boot id of the machine, if it tells one. The page cache is lost exactly when it changes.
#[cfg(not(target_os = "macos"))]
pub fn boot_id() -> io::Result<Option<String>> {
    let text =
        super::files::small_file::if_present(std::fs::read_to_string("/proc/sys/kernel/random/boot_id"))?;
    Ok(text.map(|text| text.trim().to_owned()))
}

#[cfg(target_os = "macos")]
pub fn boot_id() -> io::Result<Option<String>> {
    let mut bytes = [0_u8; 64];
    let mut length = bytes.len();
    // SAFETY: the buffer has `length` bytes, and no new value is given.
    let status = unsafe {
        libc::sysctlbyname(
            c"kern.bootsessionuuid".as_ptr(),
            bytes.as_mut_ptr().cast(),
            &raw mut length,
            std::ptr::null_mut(),
            0,
        )
    };
    let text = std::ffi::CStr::from_bytes_until_nul(&bytes).ok().filter(|_| status == 0);
    Ok(text.map(|text| text.to_string_lossy().into_owned()))
}

/// The name of this machine, as `uname -n` gives it.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Makes a statically linked program look up hosts only with the code that it contains. The modules that
/// `/etc/nsswitch.conf` names belong to another C library, and can crash it. Call this before threads are
/// started.
pub fn use_own_resolver() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    {
        unsafe extern "C" {
            fn __nss_configure_lookup(
                database: *const libc::c_char,
                services: *const libc::c_char,
            ) -> libc::c_int;
        }
        // SAFETY: both strings are static, and end with a zero.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}

/// Writes a line to the output of process 1, which is the log of a container.
pub fn write_to_container_log(line: &str) -> io::Result<()> {
    File::options().append(true).open("/proc/1/fd/1")?.write_all(format!("{line}\n").as_bytes())
}

/// How long a thread has been ready to run without a core. Its file stays open, so that a data thread opens
/// none while it serves.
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
        assert_eq!(boot_id().unwrap().unwrap().len(), 36);
    }

    #[test]
    fn writes_are_delayed_when_written_pages_come_near_the_middle_of_both_thresholds() {
        let vmstat = |dirty: u64| {
            format!(
                "nr_dirty {dirty}\nnr_writeback 300\nnr_writeback_temp 9999\nnr_dirty_threshold 2000\n\
                 nr_dirty_background_threshold 1000\n"
            )
        };
        assert!(!are_writes_delayed(&vmstat(1050)));
        assert!(are_writes_delayed(&vmstat(1051)));
        assert!(!are_writes_delayed(""));
    }
}
