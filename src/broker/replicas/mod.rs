//! The lifecycle of this broker's replicas: ISR changes, failed disks, repairs and removal.

pub mod failed_disks;
pub mod isr;
mod offline;
pub mod removal;
pub mod repair;
pub mod strays;
