//! The partitions that this broker holds, looked up by topic name or topic id on every request without a
//! lock.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use imbl::OrdMap;
use ketcd_base::types::{TopicId, TopicName};
use ketcd_config::TopicConfig;
use ketcd_replication::Partition;

/// A partition of any topic.
pub type PartitionId = (TopicId, i32);

/// A topic and its partitions on this broker.
pub struct Topic {
    pub name: TopicName,
    pub id: TopicId,
    /// Its effective configuration; replaced when it changes.
    config: ArcSwap<TopicConfig>,
    /// By partition index; `None` where another broker holds the partition.
    partitions: Vec<Option<Arc<Partition>>>,
}

impl Topic {
    /// A topic with its partitions by index.
    pub fn new(
        name: TopicName,
        id: TopicId,
        config: Arc<TopicConfig>,
        partitions: Vec<Option<Arc<Partition>>>,
    ) -> Self {
        Self { name, id, config: ArcSwap::new(config), partitions }
    }

    /// The partition `index`, if this broker holds it.
    #[inline]
    pub fn partition(&self, index: i32) -> Option<&Arc<Partition>> {
        self.partitions.get(usize::try_from(index).ok()?)?.as_ref()
    }

    /// All partitions that this broker holds.
    pub fn partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.iter().flatten()
    }

    /// The effective configuration.
    pub fn config(&self) -> Guard<Arc<TopicConfig>> {
        self.config.load()
    }

    /// Replaces the configuration, here and in the logs.
    pub fn set_config(&self, config: &Arc<TopicConfig>) {
        if !Arc::ptr_eq(&self.config.load(), config) {
            self.config.store(Arc::clone(config));
        }
        for partition in self.partitions() {
            partition.log().update_config(Arc::clone(config));
        }
    }
}

/// Clones share what did not change.
#[derive(Default, Clone)]
pub struct TopicTable {
    by_name: OrdMap<TopicName, Arc<Topic>>,
    by_id: OrdMap<TopicId, Arc<Topic>>,
}

impl TopicTable {
    pub fn by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name)
    }

    pub fn by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }
}

/// All topics of which this broker holds partitions.
#[derive(Default)]
pub struct Partitions(ArcSwap<TopicTable>);

impl Partitions {
    /// The topics as they are now, for a request that looks up many.
    pub fn table(&self) -> Arc<TopicTable> {
        self.0.load_full()
    }

    pub fn topic(&self, name: &str) -> Option<Arc<Topic>> {
        self.0.load().by_name(name).cloned()
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<Arc<Topic>> {
        self.0.load().by_id(id).cloned()
    }

    pub fn partition(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        self.topic(topic)?.partition(index).cloned()
    }

    /// Every topic, in the order of the names.
    pub fn topics(&self) -> Vec<Arc<Topic>> {
        self.0.load().by_name.values().cloned().collect()
    }

    /// The partitions of the topics whose names begin with `prefix`.
    pub fn under(&self, prefix: &TopicName) -> Vec<Arc<Partition>> {
        let table = self.table();
        let topics = table.by_name.range(prefix.clone()..);
        let topics = topics.take_while(|(name, _)| name.as_str().starts_with(prefix.as_str()));
        topics.flat_map(|(_, topic)| topic.partitions().cloned()).collect()
    }

    /// Adds up the logs of the topics whose names begin with `prefix`.
    pub fn size_bytes_under(&self, prefix: &TopicName) -> u64 {
        self.under(prefix).iter().map(|partition| partition.log().size_bytes()).sum()
    }

    /// The partitions of all topics, in no order.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.0.load().by_id.values().flat_map(|topic| topic.partitions().cloned()).collect()
    }

    /// Applies a set of changes atomically: topics to insert, and ids to remove. Only reconciliation calls
    /// it.
    pub(crate) fn change(&self, put: Vec<Arc<Topic>>, removed: &[TopicId]) {
        if put.is_empty() && removed.is_empty() {
            return;
        }
        let mut table = TopicTable::clone(&self.0.load());
        for id in removed {
            if let Some(topic) = table.by_id.remove(id)
                && table.by_name.get(&topic.name).is_some_and(|named| named.id == *id)
            {
                table.by_name.remove(&topic.name);
            }
        }
        for topic in put {
            table.by_id.insert(topic.id, Arc::clone(&topic));
            table.by_name.insert(topic.name.clone(), topic);
        }
        self.0.store(Arc::new(table));
    }
}
