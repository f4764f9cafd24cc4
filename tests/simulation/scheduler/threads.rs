//! The start and the end of threads, and their waits for each other and for descriptors.

use std::ffi::{c_int, c_long, c_void};
use std::sync::OnceLock;

use libc::{epoll_event, pollfd, pthread_attr_t, pthread_t, timespec};
use world::{NEVER, Wait, kernel};

use crate::time::nanoseconds;
use crate::{IS_SIMULATED, fail, now};

type Body = extern "C" fn(*mut c_void) -> *mut c_void;

/// What a new thread needs to begin.
struct Start {
    number: usize,
    body: Body,
    argument: *mut c_void,
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(
    id: *mut pthread_t,
    attributes: *const pthread_attr_t,
    body: Body,
    argument: *mut c_void,
) -> c_int {
    let number = world::with(|world| world.add_thread(world.running_process()));
    let start = Box::into_raw(Box::new(Start { number, body, argument }));
    // SAFETY: the other arguments are the caller's, and `begin` takes the box.
    unsafe {
        let create =
            real!(pthread_create: fn(*mut pthread_t, *const pthread_attr_t, Body, *mut c_void) -> c_int);
        create(id, attributes, begin, start.cast())
    }
}

extern "C" fn begin(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` has made this box for this thread alone.
    let start = unsafe { Box::from_raw(start.cast::<Start>()) };
    world::await_turn(start.number);
    IS_SIMULATED.set(true);
    end_in_round(1);
    (start.body)(start.argument)
}

/// Makes libc call [`end`] in this round of the calling thread's destructors.
fn end_in_round(round: usize) {
    static KEY: OnceLock<libc::pthread_key_t> = OnceLock::new();
    // SAFETY: the key is created once, and its value is only a number.
    unsafe {
        let key = KEY.get_or_init(|| {
            let mut key = 0;
            libc::pthread_key_create(&raw mut key, Some(end));
            key
        });
        libc::pthread_setspecific(*key, std::ptr::without_provenance(round));
    }
}

/// Keeps the turn until the last round of destructors, so that those of the program run within the turn.
unsafe extern "C" fn end(round: *mut c_void) {
    const ROUNDS: usize = 4;
    if round.addr() < ROUNDS {
        return end_in_round(round.addr() + 1);
    }
    IS_SIMULATED.set(false);
    world::end_thread();
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_join(id: pthread_t, result: *mut *mut c_void) -> c_int {
    loop {
        // SAFETY: the arguments are the caller's.
        match unsafe { libc::pthread_tryjoin_np(id, result) } {
            libc::EBUSY => world::wait(Wait::EndOfThread, NEVER),
            status => return status,
        };
    }
}

#[unsafe(no_mangle)]
extern "C" fn sched_yield() -> c_int {
    if IS_SIMULATED.get() {
        world::wait(Wait::Nothing, 0);
    }
    0
}

/// Rust's locks reach the futex through this function.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: c_long,
    b: c_long,
    c: c_long,
    d: c_long,
    e: c_long,
    f: c_long,
) -> c_long {
    // SAFETY: the arguments are the caller's.
    unsafe {
        match number {
            libc::SYS_futex if IS_SIMULATED.get() => futex(a as _, b as _, c as _, d as _),
            libc::SYS_getrandom if IS_SIMULATED.get() => crate::host::getrandom(a as _, b as _, c as _) as _,
            _ => match kernel::call(number, [a, b, c, d, e, f]) {
                error @ -4095..0 => fail(-error as i32),
                result => result,
            },
        }
    }
}

unsafe fn futex(word: *const u32, operation: c_int, value: u32, timeout: *const timespec) -> c_long {
    let operation = operation & libc::FUTEX_CMD_MASK;
    if operation == libc::FUTEX_WAKE {
        return world::with(|world| world.wake_futex(word.addr(), value as usize)) as c_long;
    }
    // SAFETY: the caller has passed the address of a word, and of a time or null.
    let (present, timeout) = unsafe { (word.read_volatile(), timeout.as_ref()) };
    if present != value {
        return fail(libc::EAGAIN);
    }
    let since = if operation == libc::FUTEX_WAIT { now() } else { 0 };
    let deadline = timeout.map_or(NEVER, |timeout| since.saturating_add(nanoseconds(timeout)));
    if world::wait(Wait::Futex(word.addr()), deadline) { 0 } else { fail(libc::ETIMEDOUT) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(epoll: c_int, events: *mut epoll_event, most: c_int, ms: c_int) -> c_int {
    // SAFETY: the arguments are the caller's.
    let attempt = || unsafe { kernel::call(libc::SYS_epoll_wait, [epoll.into(), events as _, most.into()]) };
    until_ready(ms, attempt, |world| world.watch(epoll, libc::EPOLLIN as u32))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn poll(files: *mut pollfd, count: usize, ms: c_int) -> c_int {
    // SAFETY: the arguments are the caller's.
    let attempt = || unsafe { kernel::call(libc::SYS_poll, [files as _, count as _]) };
    until_ready(ms, attempt, |world| {
        // SAFETY: the caller has passed so many entries.
        for file in (0..count).map(|index| unsafe { *files.add(index) }) {
            world.watch(file.fd, file.events as u32);
        }
    })
}

/// Repeats an attempt that does not wait, until it finds a ready descriptor or `ms` have passed.
fn until_ready(ms: c_int, attempt: impl Fn() -> i64, watch: impl Fn(&mut world::World)) -> c_int {
    let deadline = if ms < 0 { NEVER } else { now() + i64::from(ms) * 1_000_000 };
    // A thread that always finds work must let the others run too.
    if world::with(|world| world.draw().is_multiple_of(8)) {
        world::wait(Wait::Nothing, 0);
    }
    loop {
        match attempt() {
            0 if now() < deadline => world::with(&watch),
            error @ ..0 => return fail(-error as i32),
            ready => return ready as c_int,
        }
        world::wait(Wait::Descriptor, deadline);
    }
}
