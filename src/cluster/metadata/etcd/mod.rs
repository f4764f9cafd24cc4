//! The connection to etcd, and the maintenance of etcd itself.

pub(super) mod call_error;
mod channel;
pub(super) mod client;
mod login;
pub(super) mod maintenance;
pub mod member_data;
pub mod members;
pub(super) mod start_wait;
mod tls;
