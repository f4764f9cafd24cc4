//! Configuration: every key is declared once, and every value has an origin.
//!
//! - [`registry`]: all keys with type, default, checks and description, and the structs with their values
//!   ([`BrokerConfig`], [`TopicConfig`], ...).
//! - [`load()`] reads and merges all sources: `server.properties` or `ketcd.toml`, environment, flags. It
//!   reports all errors together.
//! - [`Dynamic`] values in etcd override them while the broker runs. [`alter`] checks changes, [`describe`]
//!   lists values.
//!
//! This module never opens a socket and never writes. It reads files through [`ReadText`], which the caller
//! provides.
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
pub use describe::{ConfigRow, ConfigSource, Synonym};
pub use dynamic::{CORDONED_LOG_DIRS, Dynamic, KEEP_ALL_RECORDS, KEEP_ALL_RECORDS_BY_DEFAULT};
pub use listeners::{PROTOCOL_MAP, parse_address, protocol_of_listener};
pub use load::{Config, LoadOptions, inspect, load};
pub use merge::{Setting, Settings};
pub use problem::{ConfigErrors, Problem};
pub use registry::{
    AdvertisedListener, Balancing, BrokerConfig, CleanerConfig, CompressionType, ConnectionLimits,
    DEAD_LETTER_TOPIC, DeadLetterConfig, DeadLetterTopic, DeliveryRules, EtcdConfig, EtcdEndpoints,
    GroupConfig, ListenerConfig, OffsetReset, OutageAcks, Range, RemoteLimits, ReplicationConfig,
    ShareConfig, StoreConfig, TopicConfig, TransactionConfig,
};
pub use sources::origin::{Entry, Mode, Origin, ReadText};
