//! Basic types: identifiers, offsets, epochs, names, time.
//!
//! Every kind of number has its own type, so that the compiler finds mix-ups. Kafka's "-1 means none" becomes
//! `Option` where requests are decoded. This module depends on no other module and does no I/O; it is the
//! only caller of the system clocks and of random numbers ([`clock`], [`random`]).
//!
//! Read first: [`ids`].

pub mod checksum;
pub mod clock;
mod enumeration;
pub mod ids;
pub mod location;
pub mod maybe_future;
pub mod memory;
pub mod mutation;
pub mod names;
pub mod quota;
pub mod random;
pub mod task;
pub mod text;
pub mod throttle;
pub mod words;

pub use clock::{Clock, Millis};
pub use enumeration::enumeration;
pub use ids::{
    BrokerEpoch, BrokerId, ControllerEpoch, LeaderEpoch, Offset, PartitionEpoch, Producer, ProducerEpoch,
    ProducerId, RestoreId, TopicId,
};
pub use location::Location;
pub use maybe_future::MaybeFuture;
pub use names::{InvalidTopicName, TopicName, TopicPartition};
pub use text::shortened;
