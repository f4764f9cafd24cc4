//! `ketcd mirror` copies real clusters of Apache Kafka, and their clients move to ketcd.
//!
//! Read `whole_move.rs` first: it goes through a move from the first record to the last restart.

mod command;
mod compacted;
mod load;
mod new_producers;
mod old_kafka;
mod reading;
mod security;
mod whole_move;
