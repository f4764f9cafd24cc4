//! The threads that may wait for a disk, and the signal that ends periodic work.

pub(super) mod io_threads;
pub(super) mod stop_signal;
