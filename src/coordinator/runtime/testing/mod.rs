//! Shards without threads and disks, for the tests of coordinators and for the simulation.

pub mod memory;
pub mod standalone;
pub mod stepped;
