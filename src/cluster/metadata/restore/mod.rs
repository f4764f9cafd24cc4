//! Detects that etcd was rolled back to an earlier state, and prevents the loss of records that could follow.

pub(super) mod detection;
pub mod held;
pub(super) mod history;
