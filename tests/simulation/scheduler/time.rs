//! The virtual clocks, and sleeps.

use std::ffi::{c_int, c_ulong};

use libc::{clockid_t, timespec};
use world::{SECOND, Wait, kernel};

use crate::{IS_SIMULATED, now};

pub fn nanoseconds(time: &timespec) -> i64 {
    time.tv_sec.saturating_mul(SECOND).saturating_add(time.tv_nsec)
}

pub const fn timespec(nanoseconds: i64) -> timespec {
    timespec { tv_sec: nanoseconds / SECOND, tv_nsec: nanoseconds % SECOND }
}

/// Lets the other threads run until the monotonic clock has reached `deadline`.
pub fn wait_until(deadline: i64) {
    while world::wait(Wait::Nothing, deadline) {}
}

fn read(clock: clockid_t) -> i64 {
    world::with(|world| match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => world.wall_clock(world.running_machine()),
        libc::CLOCK_THREAD_CPUTIME_ID | libc::CLOCK_PROCESS_CPUTIME_ID => 0,
        _ => world.now,
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    // SAFETY: the caller has passed room for a time.
    unsafe {
        if !IS_SIMULATED.get() {
            return kernel::call(libc::SYS_clock_gettime, [clock.into(), time as _]) as c_int;
        }
        time.write(timespec(read(clock)));
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    clock: clockid_t,
    flags: c_int,
    time: *const timespec,
    _left: *mut timespec,
) -> c_int {
    let since = if flags & libc::TIMER_ABSTIME == 0 { 0 } else { read(clock) };
    // SAFETY: the caller has passed a time.
    wait_until(now().saturating_add(nanoseconds(unsafe { &*time }) - since));
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
    // SAFETY: the arguments are the caller's.
    unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left) }
}

/// `rustix` bypasses libc, and reads the clock through the vDSO that this function names. It gets a copy of
/// the vDSO whose clock is [`clock_gettime`].
#[unsafe(no_mangle)]
unsafe extern "C" fn getauxval(kind: c_ulong) -> c_ulong {
    // SAFETY: the call takes no pointer, and its result for the vDSO is the address of that library.
    unsafe {
        let value = real!(getauxval: fn(c_ulong) -> c_ulong)(kind);
        if kind == libc::AT_SYSINFO_EHDR { patched_copy(value as _) as c_ulong } else { value }
    }
}

unsafe fn patched_copy(vdso: *const u8) -> *mut u8 {
    // SAFETY: the vDSO is an ELF image whose first segment has all of its code, and the copy is as long.
    unsafe {
        let header = &*vdso.cast::<libc::Elf64_Ehdr>();
        let length = (*vdso.add(header.e_phoff as usize).cast::<libc::Elf64_Phdr>()).p_memsz as usize;
        let access = libc::PROT_READ | libc::PROT_WRITE | libc::PROT_EXEC;
        let private = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        let copy = libc::mmap(std::ptr::null_mut(), length, access, private, -1, 0).cast::<u8>();
        copy.copy_from(vdso, length);

        let library = libc::dlopen(c"linux-vdso.so.1".as_ptr(), libc::RTLD_LAZY | libc::RTLD_NOLOAD);
        let entry = libc::dlsym(library, c"__vdso_clock_gettime".as_ptr()).addr() - vdso.addr();
        // These are the instructions `mov rax, target` and `jmp rax`.
        let target = (clock_gettime as *const ()).addr().to_le_bytes();
        let jump = [&[0x48, 0xb8][..], &target, &[0xff, 0xe0]].concat();
        copy.add(entry).copy_from(jump.as_ptr(), jump.len());
        copy
    }
}
