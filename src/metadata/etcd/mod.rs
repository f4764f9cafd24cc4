//! The connection to etcd, and the maintenance of etcd itself.

pub(super) mod call_error;
pub(super) mod certificates;
mod channel;
pub(super) mod client;
mod enable_auth;
mod login;
pub(super) mod maintenance;
pub mod member_data;
pub mod members;
mod protection;
mod response_time;
pub(super) mod start_wait;
mod tls;
