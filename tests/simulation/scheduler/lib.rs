//! The library that each process of a simulated history preloads. It replaces those functions of libc that
//! wait, or whose result would differ from run to run.
//!
//! | module | what it replaces |
//! |---|---|
//! | `threads` | starting and ending threads, futexes, `epoll_wait` and `poll` |
//! | `time` | the clocks, and sleeps |
//! | `host` | random bytes, and the number of cores |
//! | `files` | file operations, which can be slow, hang or fail, and the times of files |
//! | `sockets` | `connect` |
//!
//! Each function has the contract of the function in libc that has its name.

/// The function of libc that a function of this library hides, with the given signature.
macro_rules! real {
    ($name:ident: fn($($argument:ty),*) -> $result:ty) => {{
        use std::sync::atomic::{AtomicUsize, Ordering};
        static ADDRESS: AtomicUsize = AtomicUsize::new(0);
        if ADDRESS.load(Ordering::Relaxed) == 0 {
            let name = concat!(stringify!($name), "\0");
            ADDRESS.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()) as usize, Ordering::Relaxed);
        }
        std::mem::transmute::<usize, unsafe extern "C" fn($($argument),*) -> $result>(
            ADDRESS.load(Ordering::Relaxed),
        )
    }};
}

mod files;
mod host;
mod sockets;
mod threads;
mod time;

use std::cell::Cell;

thread_local! {
    /// Whether this thread takes turns. It does not before its first turn and after its last one.
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = join_world;

/// Makes this process a child of process 1, and waits for its first turn.
///
/// Process 1 takes no turns. So it can wait for the end of any process, and then pass the turn on. The
/// process that has started this one only waits for the exit below.
extern "C" fn join_world() {
    let thread = std::env::var(world::THREAD_VARIABLE).ok().and_then(|number| number.parse().ok());
    let thread = thread.expect("the number of the first thread");
    world::attach();
    // SAFETY: the process has only this thread, and the parent runs no code of the program.
    unsafe {
        let child = libc::fork();
        if child != 0 {
            world::with(|world| world.processes[world.process_of(thread)].id = child);
            libc::_exit(0);
        }
    }
    world::await_turn(thread);
    IS_SIMULATED.set(true);
}

/// Runs `work` with the real functions of libc.
fn unsimulated<T>(work: impl FnOnce() -> T) -> T {
    IS_SIMULATED.set(false);
    let result = work();
    IS_SIMULATED.set(true);
    result
}

/// Sets `errno`, and returns the result of a call that has failed.
fn fail<T: From<i8>>(error: i32) -> T {
    // SAFETY: libc returns the address of this thread's `errno`.
    unsafe { *libc::__errno_location() = error };
    T::from(-1)
}

fn now() -> i64 {
    world::with(|world| world.now)
}
