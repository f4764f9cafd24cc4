//! The network server of a broker: its listeners and connections, and the admin HTTP port.
//!
//! One acceptor thread assigns each new socket to a *data runtime*, which is a single-threaded tokio runtime.
//! By default there is one for each core. A connection is one task. It reads frames, calls the
//! [`Service`](ketcd_handlers::Service) for each frame in order, and writes the responses in the same order.
//! No request needs a task of its own. The connections that carry small batches share one thread while it has
//! time for all of them ([`load`]).
//!
//! The server reads only the API key of a request, and knows nothing of topics, logs or metadata.
//! [`ketcd_handlers`] handles the requests, and the crate `ketcd_node` starts a whole broker around the
//! server.
//!
//! | module | subject |
//! |---|---|
//! | [`lifecycle`], [`listener`], [`options`] | binding, starting and stopping a [`Server`] |
//! | [`acceptor`], [`admission`], [`identify`] | new connections, their limits, and TLS handshakes |
//! | [`runtimes`], [`load`] | the data threads, and which connections share one |
//! | [`connection`], [`frames`] | the task of a connection, and reading its requests |
//! | [`pipeline`], [`pending`], [`outgoing`] | the order of requests and responses, and writing responses |
//! | [`budget`], [`usage`] | the memory of requests and responses |
//! | [`http`] | the admin port: health, metrics and the web UI |
//!
//! Begin reading at [`connection`], and then read [`pipeline`] and [`frames`].
//!
//! # Limits for clients
//!
//! Large buffers, such as the frames of requests, each have a fixed part of the memory limit of the control
//! group or the machine. [`ketcd_base::types::memory`] lists these parts. Memory is counted when it is used,
//! not when it is announced: the length at the start of a frame allocates nothing before the data arrives.
//! Each request has one [reservation](ketcd_broker::requests::reservation), from its frame to the last byte
//! of its response. Every queue is bounded, and a panic in a handler ends only that connection.
//!
//! # What the data threads share
//!
//! In the path of a request, the data threads share the following. ketcd has been measured on two cores only,
//! so the cost of this sharing on more cores is not known.
//!
//! | shared by all threads | used by | held for |
//! |---|---|---|
//! | the reference counts of the broker and the metadata image | each request | an atomic operation |
//! | the counters of the memory budget | a large request or response | an atomic operation |
//! | the lock of the fetch sessions | a Fetch that has or wants a session | a look-up |
//! | the lock of the quotas | a request of a client with a quota | a look-up |
//! | the lock of the queued transaction checks | a transaction's first batch in a partition | a look-up |
//! | the locks of the connection pools | a transaction's first batch in a partition | a look-up |
//! | the lock of a log directory's checkpoints | a reader that is behind | a look-up |
//! | the locks of one partition | the requests for that partition | an append |
//! | the lock of one shard of a coordinator | the requests for that shard | one step |
//!
//! While the cache of fetch sessions is full, its lock is also held for searches: one for each eviction, and
//! ten more each second. An append also marks each fetch that waits for the partition.
//!
//! The table of partitions is read without a lock, and the counters of the metrics have a copy for each of 16
//! threads.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

mod acceptor;
mod admission;
mod budget;
mod close_reason;
mod connection;
mod frames;
pub mod http;
mod identify;
mod lifecycle;
mod listener;
mod load;
pub mod options;
mod outgoing;
mod pending;
mod pipeline;
mod runtimes;
mod usage;
mod wrong_protocol;

pub use lifecycle::{BoundServer, Server, Stopped};
pub use listener::{BoundListener, ServerError};
pub use options::{ListenerOptions, ListenerSecurity, ServerOptions};
