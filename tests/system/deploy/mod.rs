//! Tests of `deploy/`: every overlay and every example of the chart is rendered with the code of kustomize
//! and helm, validated like in the API server (`render/main.go`), and read by the broker.

mod adoption;
mod brokers;
mod chart;
mod compose;
mod container;
mod custom_overlay;
mod default_command;
mod kafka;
mod mirror;
mod monitoring;
mod objects;
mod rendered;
mod schema;
mod testcontainers;
mod values;
mod version;
mod zookeeper;
