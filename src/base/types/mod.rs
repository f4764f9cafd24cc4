//! The basic types that all crates use: identifiers, offsets, epochs, names and time.
//!
//! Every kind of number has a type of its own, so that the compiler finds a mix-up of, for example, a leader
//! epoch and a broker epoch. Where Kafka's protocol uses -1 for "none", the value becomes an `Option` when
//! the request is decoded.
//!
//! This module depends on no other module of ketcd, and does no I/O. It is the only caller of the system's
//! clocks ([`clock`]) and of its random numbers ([`random`]).
//!
//! | module | subject |
//! |---|---|
//! | [`ids`], [`names`], [`location`] | ids, offsets and epochs; names of topics; where a broker runs |
//! | [`task`], [`maybe_future`] | starting tasks; a result that may be ready immediately |
//! | [`memory`], [`quota`], [`throttle`] | limits of memory and of rates |
//! | [`retry`] | an operation that fails: the pauses between its attempts; since when and why |
//! | [`text`], [`words`] | untrusted text, numbers and lists in messages |
//! | [`pattern`] | Kafka's regular expressions, translated for the `regex` crate |
//! | [`checksum`] | CRC-32C, and text files with a checksum |
//! | [`mirror`] | the mark of a topic that is a copy of another cluster's topic |
//! | [`mutation`] | switches with which tests disable the guard of a rule |
//!
//! Begin reading at [`ids`].

pub mod checksum;
pub mod clock;
mod enumeration;
pub mod ids;
pub mod location;
pub mod maybe_future;
pub mod memory;
pub mod mirror;
pub mod mutation;
pub mod names;
pub mod pattern;
pub mod quota;
pub mod random;
pub mod retry;
pub mod task;
pub mod text;
pub mod throttle;
pub mod words;

pub use clock::{AtomicMoment, Clock, Millis, Moment};
pub use enumeration::enumeration;
pub use ids::{
    BrokerEpoch, BrokerId, ControllerEpoch, LeaderEpoch, Offset, PartitionEpoch, Producer, ProducerEpoch,
    ProducerId, RestoreId, TopicId,
};
pub use location::Location;
pub use maybe_future::MaybeFuture;
pub use names::{InvalidTopicName, TopicName, TopicPartition};
pub use retry::{Backoff, Failing};
pub use text::shortened;
