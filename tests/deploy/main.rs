//! Tests of `deploy/`: every overlay and every example of the chart is rendered with the code of kustomize and helm, validated
//! like in the API server (`render/main.go`), and read by the broker.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::disallowed_methods)]

#[path = "../common/broker.rs"]
mod broker;
#[path = "../common/etcd.rs"]
mod etcd;
#[path = "../common/skip.rs"]
mod skip;

mod brokers;
mod chart;
mod kafka;
mod monitoring;
mod objects;
mod own;
mod rendered;
mod schema;
mod testcontainers;
