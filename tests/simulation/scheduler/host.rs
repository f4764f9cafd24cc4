//! What a program learns about its machine: random bytes, and the number of cores.

use std::ffi::{c_int, c_uint};

use world::kernel;

use crate::IS_SIMULATED;

const CORES: usize = 2;

#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> isize {
    // SAFETY: the caller has passed a buffer of this length.
    unsafe {
        if !IS_SIMULATED.get() {
            return kernel::call(libc::SYS_getrandom, [buffer as _, length as _, flags.into()]) as isize;
        }
        for index in 0..length {
            buffer.add(index).write(world::with(|world| world.draw() as u8));
        }
    }
    length.cast_signed()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn sched_getaffinity(_process: libc::pid_t, length: usize, set: *mut u8) -> c_int {
    // SAFETY: the caller has passed a set of this length, with one bit for each core.
    unsafe {
        set.write_bytes(0, length);
        set.write((1 << CORES) - 1);
    }
    0
}
