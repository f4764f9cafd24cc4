//! The configuration of brokers and topics. Every key is declared once, and every value remembers where it
//! came from.
//!
//! 1. [`registry`] declares all keys, each with its type, default, checks and description. It also has the
//!    structs that hold their values, such as [`BrokerConfig`] and [`TopicConfig`].
//! 2. At the start, [`load()`] reads and merges all [`sources`]: `server.properties` or `ketcd.toml`, the
//!    environment, and flags. It reports all errors together, each as a [`Problem`].
//! 3. While the broker runs, [`Dynamic`] values from etcd override the loaded values. [`alter`] checks a
//!    change before it is written, and [`describe`] lists the values for DescribeConfigs.
//!
//! This crate never opens a socket, and never writes a file. It reads files through [`ReadText`], which the
//! caller provides.
//!
//! Begin reading at [`registry`], and then read [`load()`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod alter;
mod broker;
mod checks;
pub mod compare;
pub mod describe;
mod dynamic;
pub mod initial_topics;
pub mod key;
pub mod limits;
mod listeners;
mod load;
mod merge;
pub mod problem;
pub mod registry;
mod security;
pub mod sources;
#[cfg(test)]
mod tests;
pub mod url;
pub mod value;

pub use alter::{AlterError, AlterOp, Change, Owner, validate_change, validate_topic_configs};
pub use broker::log_dirs;
pub use checks::{DEFAULT_REPLICAS_MAX, REPLICATION_FACTOR};
pub use describe::{ConfigRow, ConfigSource, Synonym};
pub use dynamic::{
    CORDONED_LOG_DIRS, Dynamic, KEEP_ALL_RECORDS, KEEP_ALL_RECORDS_BY_DEFAULT, overriding_key,
};
pub use listeners::parse_socket_address;
pub use listeners::{PROTOCOL_MAP, parse_address, protocol_of_listener};
pub use load::{Config, LoadOptions, inspect, load};
pub use merge::{Setting, Settings};
pub use problem::{ConfigErrors, Problem};
pub use registry::{
    AdvertisedListener, Balancing, BrokerConfig, CleanerConfig, CompressionType, ConnectionLimits,
    DEAD_LETTER_TOPIC, DeadLetterConfig, DeadLetterTopic, DeliveryRules, EtcdConfig, EtcdEndpoints,
    GroupConfig, ListenerConfig, OffsetReset, OutageAcks, Range, RemoteLimits, ReplicationConfig,
    ShareConfig, StoreConfig, StreamsConfig, TopicConfig, TransactionConfig,
};
pub use security::plug_ins::PlugIn;
pub use sources::origin::{Entry, Mode, Origin, ReadText};
