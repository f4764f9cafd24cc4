//! Network server: listeners, connections, response order, the memory budget of requests, and the admin HTTP
//! port. [`ketcd_node`] starts a whole broker around it.
//!
//! One acceptor assigns sockets to data runtimes, one per core. A connection is one task: it reads frames,
//! calls the [`Service`](ketcd_handlers::Service) for each in order, and writes the responses in the same
//! order. No request needs its own task. While one thread has time for all of them, the connections that
//! carry small batches share it ([`load`]).
//!
//! Its other files read only the API key of a request and do not depend on topics, logs or metadata. It
//! limits what clients can do: an announced length allocates no memory before data arrives, every queue is
//! bounded, and a panic of a handler ends one connection.
//!
//! Read first: [`connection`], then [`pipeline`] and [`frames`].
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
