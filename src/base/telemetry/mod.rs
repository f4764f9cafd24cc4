//! Log and metrics: lines on stderr and `/metrics`.
//!
//! Events are counted by function calls such as [`metrics::count`], or in [`events`] if they are rare.
//! Counters are atomics that are added up at scrape time, so that counting costs nanoseconds on the request
//! path. Numbers of other modules (log sizes, partition counts) are collected at scrape time through
//! [`metrics::on_scrape`].
//!
//! Times and sizes are arguments of this module. Its only I/O is writing to stderr and
//! reading `/proc`.
//!
//! Read first: [`metrics`].

mod counters;
pub mod events;
pub mod exposition;
pub mod kafka_names;
pub mod labels;
pub mod line_limit;
pub mod logging;
pub mod metrics;
pub mod process;
pub mod stderr;
