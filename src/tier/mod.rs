//! Tiered storage: the older records of a topic in a bucket.

pub mod connect;
