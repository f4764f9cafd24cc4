//! The measuring loops of `ketcd perf`. Their options and reports are in the crate `ketcd_cli`.
//!
//! The loops are meant to measure the broker and not the client. So they speak the raw protocol, one thread
//! drives all connections over plain sockets, and batches are encoded once before the run and then sent
//! repeatedly.
//!
//! By default, a run is a closed loop: it sends as fast as the window of requests in flight allows. With
//! `--rate`, it is an open loop: each request has an intended time, and its latency is measured from that
//! time, even if the request was sent later.
//!
//! | module | subject |
//! |---|---|
//! | [`produce`], [`consume`], [`transactions`] | producing, fetching, and writing transactions |
//! | [`e2e`] | the time from a producer to a consumer |
//! | [`baseline`] | round trips to an echo server, without a broker |
//! | [`run`], [`pace`], [`latencies`] | the phases of a run; precise waits; percentiles |
//!
//! The loops return boxed futures. An `async fn` would be compiled in the crate that calls it, and a release
//! build does not optimise `ketcd_cli`.
//!
//! Begin reading at [`produce`], and then read [`pace`] and [`run`].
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
