//! The names and formats of the files beside the segments.

pub mod checkpoint;
pub(super) mod clean_shutdown;
pub mod index;
pub(crate) mod leader_epochs;
pub mod names;
pub mod producer_snapshot;
