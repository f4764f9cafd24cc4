//! Tests of messages and record batches, some with bytes that Kafka wrote.

mod batch;
mod compression;
mod fetch_body;
mod fetch_request;
mod golden;
mod produce_body;
mod records;
