//! What all processes of one simulated history share: a table of their threads, the clock, a random
//! generator, and the state of the machines.
//!
//! The [`World`] lies in a memory file that each process inherits. Only one thread has the *turn*, and only
//! that thread runs, so the world needs no lock. The crate `scheduler` makes the threads of a program wait
//! for their turns, and the crate `simulation` causes accidents by changing the machines.

pub mod kernel;
mod machine;
pub mod sparse;
pub mod synced;
mod turns;

use std::io;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering};

pub use machine::*;
use turns::Thread;
pub use turns::{NEVER, Wait, await_turn, bury, end_thread, pass_turn, turns, wait};

/// The descriptor of the memory file.
const MEMORY: RawFd = 901;
/// The descriptor of the epoll instance that tells which waiting threads can go on.
const READINESS: RawFd = 900;

const THREADS_MAX: usize = 1024;
const PROCESSES_MAX: usize = 32;

/// The variable that tells a new process the number of its first thread.
pub const THREAD_VARIABLE: &str = "SIMULATED_THREAD";

/// Times are in nanoseconds.
pub const SECOND: i64 = 1_000_000_000;

/// The monotonic clock when a history begins. Programs may subtract from it, so it is not zero.
pub const BEGINNING: i64 = 1000 * SECOND;

/// The wall clock when the monotonic clock is zero. It lies in 2049, so that a file time from the real clock
/// cannot be mistaken for a simulated one.
pub const EPOCH: i64 = 2_500_000_000 * SECOND;

static MAPPED: AtomicPtr<World> = AtomicPtr::new(std::ptr::null_mut());

/// The shared state. A world of zeros is valid, and is empty.
#[repr(C)]
pub struct World {
    /// The monotonic clock of all machines.
    pub now: i64,
    /// A hash of all turns so far. Two runs with the same hash had the same schedule.
    pub hash: u64,
    /// The number of turns so far. The watchdog reads it without having the turn.
    turns: AtomicU64,
    pub machines: [Machine; MACHINES_MAX],
    pub bucket: Volume,
    /// Whether connections between servers pass through the relay of the driver.
    pub has_relay: bool,
    /// Whether each sync saves what it has made durable, which only a power failure needs.
    pub saves_synced: bool,
    pub processes: [Process; PROCESSES_MAX],
    random: u64,
    /// The thread that has the turn.
    running: usize,
    /// The process id and thread id of a thread that has had its last turn but may still exist, or zeros.
    ending: [libc::pid_t; 2],
    /// No thread from this number on is in use.
    threads_end: usize,
    threads: [Thread; THREADS_MAX],
}

/// A process of the history.
#[derive(Debug, Clone, Copy, Default)]
#[repr(C)]
pub struct Process {
    pub life: Life,
    pub id: libc::pid_t,
    pub machine: usize,
    /// The process gets no turns before this time.
    pub paused_until: i64,
    /// The signal that the process raises in its next turn, or 0.
    pub signal: i32,
    /// The process is killed before the file operation that brings this count to 0.
    pub file_operations_left: u32,
    /// The status from `wait`, once the process has ended.
    pub status: i32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Life {
    /// The entry is not in use.
    #[default]
    Free,
    Running,
    Ended,
}

/// Creates the descriptors of a new world, which the children of this process inherit.
pub fn create(seed: u64) -> io::Result<()> {
    let check = |result: i32| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) };
    // SAFETY: the name ends with a zero, and nothing else in the process uses the two fixed descriptors.
    unsafe {
        check(libc::dup2(check(libc::epoll_create1(libc::EPOLL_CLOEXEC))?, READINESS))?;
        check(libc::dup2(check(libc::memfd_create(c"world".as_ptr(), libc::MFD_CLOEXEC))?, MEMORY))?;
        check(libc::ftruncate(MEMORY, size_of::<World>() as i64))?;
    }
    attach();
    with(|world| {
        world.now = BEGINNING;
        world.random = seed;
    });
    Ok(())
}

/// Maps the world that this process has inherited.
pub fn attach() {
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: a new mapping at an address of the kernel's choice changes no existing memory.
    let address =
        unsafe { libc::mmap(std::ptr::null_mut(), size_of::<World>(), access, libc::MAP_SHARED, MEMORY, 0) };
    assert_ne!(address, libc::MAP_FAILED, "this process has inherited no world");
    MAPPED.store(address.cast(), Ordering::Relaxed);
}

/// Lets the thread that has the turn use the world. `work` must not give up the turn or call this function.
pub fn with<T>(work: impl FnOnce(&mut World) -> T) -> T {
    // SAFETY: `attach` has mapped the world, and no other thread runs during this thread's turn.
    work(unsafe { &mut *MAPPED.load(Ordering::Relaxed) })
}

impl World {
    /// The next number of the generator, which is SplitMix64.
    pub const fn draw(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Enters a process that is about to be started. Returns its number, and that of its first thread.
    pub fn add_process(&mut self, machine: usize) -> (usize, usize) {
        let free = self.processes.iter().position(|process| process.life == Life::Free);
        let process = free.expect("the table of processes has room");
        self.processes[process] = Process { life: Life::Running, machine, ..Process::default() };
        (process, self.add_thread(process))
    }

    /// The wall clock of a machine.
    pub const fn wall_clock(&self, machine: usize) -> i64 {
        EPOCH + self.now + self.machines[machine].clock_error
    }
}
