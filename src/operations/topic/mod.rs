//! Topics: their partitions, settings, sizes and reassignments.

pub mod create;
pub mod deleted;
pub mod describe;
pub mod eligible;
pub mod in_sync;
pub mod list;
pub mod mirror;
pub mod reassignments;
pub mod retention;
pub mod tiers;
pub mod trim;
pub mod usage;
