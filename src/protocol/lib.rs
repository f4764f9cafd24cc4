//! The Kafka protocol: framing, headers, request validation, record batches, codecs, error codes.
//!
//! This module handles all bytes of Kafka's protocol, on sockets and, as record batches, in files. The crate
//! `kafka-protocol` decodes and encodes ordinary messages, and [`guard`] validates its input. Others, such as
//! Produce and Fetch, have their own codec ([`codec::message`]). Must not depend on connections, logs,
//! metadata or the set of served APIs.
//!
//! No function here panics on bytes from a peer or a disk, or allocates memory according to an unchecked
//! number in them.
//!
//! Read first: [`records::batch`], then [`guard`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod apis;
pub mod codec;
pub mod error;
pub mod guard;
pub mod messages;
pub mod records;
#[cfg(test)]
mod tests;
