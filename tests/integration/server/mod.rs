//! The server over real sockets, with a test service that echoes, waits or fails as the request demands.

mod admin;
mod lifecycle;
mod limits;
mod order;
mod service;
mod threads;
mod wrong_protocol;
