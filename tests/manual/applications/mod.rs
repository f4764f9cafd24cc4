//! Unmodified applications on three brokers with SASL, each of which is killed once: `make applications`.

mod brokers;
mod debezium;
mod flink;
mod postgres;
