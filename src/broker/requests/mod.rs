//! The limits that hold for a request of any API, however many topics, partitions or groups it names.
//!
//! - [`memory`]: a large request waits until the broker has the memory to handle it.
//! - [`reservation`]: a request holds its memory from its frame to the last byte of its response.
//! - [`elements`]: a handler works on a bounded number of elements at once, and all share one deadline.

pub mod elements;
pub mod memory;
pub mod reservation;
