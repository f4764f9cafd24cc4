//! The codec of the records, alone and against those of Apache Kafka.

mod codec;
mod golden;
