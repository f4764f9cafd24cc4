//! The sizes that the prefixes with a limit of bytes had on this broker at their last measurement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use ketcd_base::types::{BrokerId, TopicName, words};
use ketcd_protocol::error::ErrorCode;

use super::BrokerContext;
use super::partitions::Topic;
use crate::errors::ApiError;

/// The size of all replicas on this broker whose topics begin with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixSize {
    pub prefix: TopicName,
    pub bytes: u64,
    /// The prefix's limit.
    pub most_bytes: u64,
    /// The other brokers on which the prefix is over its limit.
    pub other_full_brokers: Vec<BrokerId>,
}

impl PrefixSize {
    /// Whether the prefix is over its limit on this broker.
    pub const fn is_full(&self) -> bool {
        self.bytes > self.most_bytes
    }

    /// Tells a producer why a partition with these `replicas` takes no records, or returns `None` if it does.
    fn refusal(&self, replicas: &[BrokerId]) -> Option<String> {
        let size = if self.is_full() {
            format!("have {} on this broker", words::bytes(self.bytes))
        } else {
            let follower = self.other_full_brokers.iter().find(|id| replicas.contains(id))?;
            format!("are too large on broker {follower}, which has a replica of this partition")
        };
        Some(format!(
            "the topics of prefix {} {size}, and their limit is {}: shorten their retention, trim them, or \
             ask for a higher limit",
            self.prefix,
            words::bytes(self.most_bytes)
        ))
    }
}

/// The sizes of all prefixes that have a limit of bytes.
#[derive(Debug, Default)]
pub struct PrefixSizes {
    sizes: ArcSwap<Vec<PrefixSize>>,
    /// Every Produce request reads this flag, which is cheaper than reading `sizes`.
    has_full: AtomicBool,
}

impl PrefixSizes {
    pub fn all(&self) -> Arc<Vec<PrefixSize>> {
        self.sizes.load_full()
    }

    pub(crate) fn replace(&self, sizes: Vec<PrefixSize>) {
        let has_full = sizes.iter().any(|size| size.is_full() || !size.other_full_brokers.is_empty());
        self.sizes.store(Arc::new(sizes));
        self.has_full.store(has_full, Ordering::Release);
    }

    /// Whether some prefix is over its limit on some broker.
    #[inline]
    pub fn has_full(&self) -> bool {
        self.has_full.load(Ordering::Acquire)
    }

    /// Tells a producer why a partition of `topic` with these `replicas` takes no records, or returns `None`
    /// if it does.
    fn refusal(&self, topic: &TopicName, replicas: &[BrokerId]) -> Option<String> {
        let sizes = self.sizes.load();
        let mut matching = sizes.iter().filter(|size| topic.as_str().starts_with(size.prefix.as_str()));
        matching.find_map(|size| size.refusal(replicas))
    }
}

impl BrokerContext {
    /// Returns the error for a write to a partition whose prefix is over its limit on one of its brokers.
    #[cold]
    pub fn refusal_by_size(&self, topic: &Topic, index: i32) -> Option<ApiError> {
        let image = self.image();
        let state = image.topic_by_id(topic.id).and_then(|topic| topic.partition(index));
        let why = self.prefix_sizes.refusal(&topic.name, state.map_or(&[], |state| &state.replicas))?;
        Some(ApiError::new(ErrorCode::PolicyViolation, why))
    }
}
