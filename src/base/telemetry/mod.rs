//! What a broker tells its operators: log lines on stderr, and metrics at `/metrics`.
//!
//! Code counts an event by calling a function such as [`metrics::count`], or through [`events`] if the event
//! is rare. The counters are atomics that are added up only when the metrics are scraped, so counting costs a
//! request only nanoseconds. Values that other crates own, such as the sizes of logs and the number of
//! partitions, are collected at each scrape through [`metrics::on_scrape`]. [`exposition`] writes the result.
//!
//! [`logging`] formats the log lines, and [`stderr`] writes them without ever stopping the broker.
//! [`loggers`] has the level of each module, and [`line_limit`] keeps clients from flooding the log.
//!
//! Callers pass in the times and sizes that they have measured. The only I/O of this module is writing to
//! stderr and reading `/proc`.
//!
//! Begin reading at [`metrics`].

mod counters;
pub mod events;
pub mod exposition;
pub mod kafka_names;
pub mod labels;
pub mod line_limit;
pub mod loggers;
pub mod logging;
pub mod metrics;
pub mod process;
pub mod stderr;
