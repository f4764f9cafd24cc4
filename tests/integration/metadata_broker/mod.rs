//! The metadata module against servers: the embedded etcd, Debian's old etcd, and a current one. Every case
//! runs on all of them, except those that need a separate server process (killed, frozen).

mod admin;
mod copy;
mod deregistration;
mod images;
mod links;
mod logins;
mod long;
mod maintenance;
mod outage;
pub mod proxy;
mod server;
mod sessions;
mod start_checks;
mod transient_errors;
