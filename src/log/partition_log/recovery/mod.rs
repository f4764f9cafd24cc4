//! Opens and closes logs, replaces segments so that a crash loses nothing, and finds and repairs damage.
//!
//! | module | subject |
//! |---|---|
//! | `open` | creates a log's files, or opens them with the help of the next five modules |
//! | `clean` | finds the end of a log that was closed cleanly |
//! | `unsynced` | finds the end of a log after a crash |
//! | `sealed` | sets up the segments before the active segment |
//! | `replay` | restores the state of producers and transactions |
//! | `gaps` | remembers that a log was compacted |
//! | `close` | closes a log's files |
//! | `swap` | replaces segments by the result of their compaction |
//! | `damage` | handles damage that keeps a log from being opened |
//! | `verify`, `scrub` | find damage in an open log, before a read and in the background |
//! | [`repair`] | gives up damaged records that no replica has |
//!
//! The [head of this crate](crate) explains the terms *row*, *point*, *note* and *hole*.

mod clean;
mod close;
mod gaps;
mod scrub;
mod unsynced;

pub(crate) mod damage;
pub(super) mod open;
pub mod repair;
pub(super) mod replay;
pub(super) mod sealed;
pub(crate) mod swap;
pub(crate) mod verify;
