//! The questions to a cluster, and the changes of it, that the commands and the web UI share.
//!
//! The functions here send Kafka requests to a cluster, and combine the responses into a typed result.
//! Because they use Kafka's protocol, they work with any Kafka broker. The JSON of the results is stable:
//! commands print it, and the web UI returns it. Each [`Error`] has an [`ErrorKind`], from which the commands
//! derive an exit code and the web UI an HTTP status. Nothing in this crate parses options or prints.
//!
//! | module | subject |
//! |---|---|
//! | [`client`] | the connections to a whole cluster: its brokers, partition leaders and coordinators |
//! | [`cluster`] | the brokers, and what is wrong with the cluster |
//! | [`topic`], [`why`] | topics and their partitions; why a partition last changed |
//! | [`group`], [`txn`] | groups and their offsets; transactions |
//! | [`acl`], [`user`] | ACLs; users with SCRAM credentials |
//! | [`clients`], [`history`], [`limits`] | who uses the cluster; who has changed it; the limits of prefixes |
//! | [`hidden`] | the names of topics that a user may not see |
//! | [`wait`] | waiting for a cluster, with a time limit |
//!
//! Begin reading at [`error`](mod@error), and then read [`client`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod acl;
pub mod client;
pub mod clients;
pub mod cluster;
pub mod error;
pub mod group;
pub mod hidden;
pub mod history;
pub mod limits;
pub mod prelude;
pub mod topic;
pub mod txn;
pub mod user;
pub mod wait;
pub mod why;

pub use error::{Error, ErrorKind, Outcome};
