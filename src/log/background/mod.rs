//! The threads that may wait for a disk, and their periodic work.

pub(super) mod housekeeping;
pub(super) mod io_threads;
mod retention;
pub(super) mod stop_signal;
