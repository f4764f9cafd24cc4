//! The bytes of Kafka's protocol: the requests and responses on sockets, and the record batches on sockets
//! and in files.
//!
//! The external crate `kafka-protocol` decodes and encodes ordinary messages, after [`guard`] has validated
//! the counts and lengths in its input. Other messages, such as Produce and Fetch, are declared in
//! [`messages`], and have a codec of their own ([`codec::message`](mod@codec::message)).
//!
//! | module | subject |
//! |---|---|
//! | [`records`] | record batches, their records, and compression |
//! | [`apis`] | the versions of each API, and the fields of its request |
//! | [`guard`] | validating a request against those fields |
//! | [`codec`], [`messages`] | headers and fields; the messages that ketcd declares itself |
//! | [`state_id`] | how a request between brokers stays harmless if it arrives late |
//! | [`error`](mod@error) | Kafka's error codes |
//!
//! No function in this crate panics on bytes from a peer or a disk, and none allocates memory according to an
//! unchecked number in such bytes. The crate must not depend on connections, logs, metadata, or the set of
//! APIs that the broker serves.
//!
//! Begin reading at [`records::batch`], and then read [`guard`].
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
pub mod state_id;
#[cfg(test)]
mod tests;
