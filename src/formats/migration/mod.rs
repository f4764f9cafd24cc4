//! Migration from and to Apache Kafka: its metadata in a log ([`kraft`]) or in [`zookeeper`], and how existing logs become the replicas of a
//! cluster ([`replicas`]).

pub mod kraft;
pub mod kraft_records;
pub mod replicas;
pub mod zookeeper;
