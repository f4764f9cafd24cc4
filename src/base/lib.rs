//! The foundation on which all other crates of ketcd build. It depends on none of them.
//!
//! | module | subject |
//! |---|---|
//! | [`types`] | ids, offsets, epochs and names; clocks, random numbers and the start of tasks |
//! | [`sys`] | files, directories, memory maps and signals |
//! | [`net`] | outgoing TCP connections and DNS look-ups |
//! | [`telemetry`] | log lines and metrics |
//! | [`log_macros`] | the macros with which all crates write log lines |
//!
//! The other crates reach files, clocks and random numbers, and open outgoing connections, only through these
//! modules. Each of these things is therefore handled in one place, and `tests/tidy` checks that.
//!
//! Begin reading at [`types::ids`], whose types appear everywhere.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod log_macros;
pub mod net;
pub mod sys;
pub mod telemetry;
pub mod types;
