//! The tests that need a real etcd and are not cases for every server.

mod tls;
