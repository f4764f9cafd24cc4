//! Runs unmodified clients of independent families against the real binary: every client reads what the
//! others write.
//!
//! Read `scenarios.rs` first: each function is one requirement for every client. The files named after a
//! client list the scenarios that apply to it. Each client is a separate program (`python/`, `node/`,
//! `java/`, `go/`, or kcat itself). It gets commands over a pipe (`agent.rs`), and serves one test at a time
//! (`fixture.rs`). All clients share one broker, except in the cases that kill or change it.
//!
//! `KETCD_TEST_BOOTSTRAP` names a running broker to test; `KETCD_TEST_BROKER` names another program to start
//! (`tests/setup/kafka-node.sh` for Apache Kafka).

mod agent;
mod compaction;
pub mod family;
pub mod fixture;
mod groups;
mod kcat_program;
mod records;
mod scenarios;
mod security;
mod security_switch;
mod stored;
pub mod transactions;

mod adopt;
mod aiokafka;
mod cli_against_kafka;
mod confluent_kafka;
mod connect;
mod everyday_errors;
mod franz_go;
mod image_tools;
mod jaas;
mod java;
mod java_4_4;
mod kafka_python;
mod kafka_tools;
mod kafka_tools_all;
mod kafka_tools_log_dirs;
mod kafka_tools_replicas;
mod kafka_tools_table;
mod kafkajs;
mod kcat;
mod mirror;
mod mirror_maker;
mod sarama;
mod schema_registry;
mod share;
