//! The Kafka protocol: framing, headers, request validation, record batches, codecs, error codes.
//!
//! This module handles all bytes of Kafka's protocol, on sockets and, as record batches, in files. The crate
//! `kafka-protocol` decodes and encodes ordinary messages, and [`guard`] validates its input. Others, such as Produce and
//! Fetch, have their own codec ([`message`]). Must not depend on connections, logs, metadata or the set of served APIs.
//!
//! No function here panics on bytes from a peer or a disk, or allocates memory according to an unchecked number in
//! them.
//!
//! Read first: [`batch`], then [`guard`].

pub mod api_versions;
pub mod apis;
pub mod batch;
mod batch_builder;
pub mod classic_group;
pub mod compression;
pub mod consumer_group;
pub mod consumer_protocol;
mod crc_shift;
pub mod error;
pub mod fetch_body;
pub mod fetch_request;
mod field_types;
pub mod fields;
pub mod guard;
pub mod header;
pub mod kraft;
mod leader_hints;
pub mod list_offsets;
pub mod log_dirs;
mod lz4;
pub mod marker;
pub(crate) mod message;
pub mod offsets;
pub mod partition_errors;
pub mod peer;
mod peer_error;
pub mod produce_body;
pub(crate) mod reader;
pub mod records;
pub mod replica;
pub mod segment_reader;
pub mod share_fetch;
pub mod share_group;
pub mod share_state;
mod snappy;
#[cfg(test)]
mod tests;
pub mod transactions;
pub mod varint;
pub(crate) mod writer;
