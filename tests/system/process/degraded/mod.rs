//! Ordinary work in a cluster of three brokers, while one broker, one disk or one member of etcd is out of
//! service.

mod etcd_readers;
mod operations;
mod topics;
