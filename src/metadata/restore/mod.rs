//! Detects that etcd has gone back to an earlier state, and keeps that from costing records.

pub(super) mod detection;
pub mod held;
pub(super) mod history;
