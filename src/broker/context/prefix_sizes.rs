//! The sizes that the prefixes with a limit of bytes had on this broker at their last measurement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use ketcd_base::types::{TopicName, words};

/// The size of all replicas on this broker whose topics begin with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixSize {
    pub prefix: TopicName,
    pub bytes: u64,
    /// The prefix's limit.
    pub most_bytes: u64,
}

impl PrefixSize {
    /// Whether the partitions that this broker leads take no more records.
    pub const fn is_full(&self) -> bool {
        self.bytes > self.most_bytes
    }

    /// Tells a producer why its records are refused.
    pub fn refusal(&self) -> String {
        format!(
            "the topics of prefix {} have {} on this broker, and their limit is {}: shorten their retention, \
             trim them, or ask for a higher limit",
            self.prefix,
            words::bytes(self.bytes),
            words::bytes(self.most_bytes)
        )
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
        let has_full = sizes.iter().any(PrefixSize::is_full);
        self.sizes.store(Arc::new(sizes));
        self.has_full.store(has_full, Ordering::Release);
    }

    /// Whether some prefix is over its limit.
    #[inline]
    pub fn has_full(&self) -> bool {
        self.has_full.load(Ordering::Acquire)
    }

    /// Returns a prefix of `topic` that is over its limit.
    pub fn full_prefix_of(&self, topic: &TopicName) -> Option<PrefixSize> {
        let matches = |size: &&PrefixSize| size.is_full() && topic.as_str().starts_with(size.prefix.as_str());
        self.sizes.load().iter().find(matches).cloned()
    }
}
