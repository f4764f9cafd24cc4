//! Measures a broker over the raw protocol. Batches are encoded once, before the run, and sent repeatedly.
//! One thread with plain sockets drives all connections, so that the broker is measured and not the client.
//!
//! Closed loop by default (as fast as the window allows). With `--rate` open loop: each request has an
//! intended time, and its latency is measured from that time, even if it was sent later. Read first:
//! [`produce`], then [`pace`] and [`run`].
//!
//! The loops return boxed futures, so that they are compiled in this optimised crate: see [`ketcd_records`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod baseline;
pub mod batch;
pub mod consume;
pub mod e2e;
pub mod latencies;
pub mod pace;
pub mod produce;
pub mod reader;
pub mod run;
pub mod transactions;
