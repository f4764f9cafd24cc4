//! Detects that etcd was rolled back to an earlier state, and prevents the loss of records that could follow.
//!
//! Read first: `continuity`, which decides.

pub(super) mod continuity;
mod deleted_keys;
pub(super) mod detection;
pub mod held;
pub(super) mod history;
pub(super) mod last_write;
mod refusal;
