//! Questions to a cluster and changes of it, for the commands and the web UI. They use Kafka's protocol, so
//! they work with any Kafka broker.
//!
//! Results are types whose JSON is stable, and an [`Error`] says with its kind what has happened. Nothing
//! here parses options or prints.
//!
//! Read first: [`error`], then [`client`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod acl;
pub mod client;
pub mod cluster;
pub mod error;
pub mod group;
pub mod prelude;
pub mod topic;
pub mod txn;
pub mod user;
pub mod wait;
pub mod why;

pub use error::{Error, ErrorKind, Outcome};
