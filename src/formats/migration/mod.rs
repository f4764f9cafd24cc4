//! Migration from and to Apache Kafka: its metadata log ([`kraft`]), and how existing logs become the replicas of a cluster ([`replicas`]).

pub mod kraft;
pub mod kraft_records;
pub mod replicas;
