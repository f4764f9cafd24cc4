//! Tests the codec of the records, both alone and against records that Apache Kafka wrote.

mod codec;
mod golden;
