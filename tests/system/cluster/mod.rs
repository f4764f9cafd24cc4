//! Fault injection in a cluster of real processes: faults of network, machines and operators, under the load
//! of two real client libraries. One checker verifies all responses that the clients got.
//!
//! Read first: `history` (what is recorded), `checker` (the invariants), `scenarios` (the faults).

mod bank;
mod checker_tests;
mod operators;
mod scenarios;
mod share_consumers;
