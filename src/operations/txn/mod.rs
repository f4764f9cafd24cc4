//! Transactions, as their coordinators and their partitions know them.

pub mod describe;
pub mod open;
