//! The storage of committed offsets: one ordered map of small entries, about 100 bytes of memory each.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{Bound, RangeInclusive};

use ketcd_base::types::{Millis, TopicId};
use ketcd_protocol::messages::offsets::OffsetOrigin;

use super::names::Names;
use crate::group::command::Name;
use crate::group::records::OffsetCommitValue;

/// Committed offsets by group, topic and partition. Operations on one offset cost O(log n) and allocate only
/// for new names.
#[derive(Debug, Default)]
pub(super) struct Table {
    groups: Names<()>,
    topics: Names<Topic>,
    entries: BTreeMap<OffsetKey, StoredOffset>,
}

/// Group and topic by their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetKey {
    group: u32,
    topic: u32,
    pub(super) partition: i32,
}

/// A topic that has offsets.
#[derive(Debug, Default)]
pub(super) struct Topic {
    /// Its latest known id, the zero id if none is known.
    pub(super) id: TopicId,
    /// Its id has changed: some offsets may belong to a deleted topic.
    pub(super) had_other_id: bool,
}

/// One committed offset.
#[derive(Debug)]
pub(super) struct StoredOffset {
    pub(super) offset: i64,
    pub(super) commit_timestamp: Millis,
    pub(super) leader_epoch: i32,
    pub(super) topic_id: TopicId,
    pub(super) origin: OffsetOrigin,
    /// For how long before `commit_timestamp` the group has committed this same offset, up to 18 hours. A
    /// stuck consumer often goes on committing.
    repeated_seconds: u16,
    /// Rarely used fields.
    extra: Option<Box<OffsetDetails>>,
}

#[derive(Debug)]
struct OffsetDetails {
    metadata: Name,
    expire_timestamp: Millis,
}

impl StoredOffset {
    pub(super) fn metadata(&self) -> Name {
        self.extra.as_ref().map(|extra| extra.metadata.clone()).unwrap_or_default()
    }

    pub(super) fn value(&self) -> OffsetCommitValue {
        let Self { offset, commit_timestamp, leader_epoch, topic_id, origin, .. } = *self;
        let expire_timestamp = self.expire_timestamp().unwrap_or(-1);
        OffsetCommitValue {
            offset,
            leader_epoch,
            metadata: self.metadata(),
            commit_timestamp,
            topic_id,
            expire_timestamp,
            origin,
        }
    }

    /// The offset has been the same at least since this time.
    pub(super) fn unchanged_since(&self) -> Millis {
        self.commit_timestamp.saturating_sub(Millis::from(self.repeated_seconds) * 1000)
    }

    /// Takes the values of the next commit.
    fn replace(&mut self, value: OffsetCommitValue) {
        let is_repeated = value.offset == self.offset && value.topic_id == self.topic_id;
        let seconds = value.commit_timestamp / 1000 - self.unchanged_since() / 1000;
        let seconds = if is_repeated { u16::try_from(seconds.max(0)).unwrap_or(u16::MAX) } else { 0 };
        *self = Self { repeated_seconds: seconds, ..value.into() };
    }

    /// When the offset expires, if the client set a retention time.
    pub(super) fn expire_timestamp(&self) -> Option<Millis> {
        self.extra.as_ref().map(|extra| extra.expire_timestamp).filter(|at_ms| *at_ms != -1)
    }
}

impl From<OffsetCommitValue> for StoredOffset {
    fn from(value: OffsetCommitValue) -> Self {
        let plain = value.metadata.is_empty() && value.expire_timestamp == -1;
        let extra = OffsetDetails { metadata: value.metadata, expire_timestamp: value.expire_timestamp };
        Self {
            offset: value.offset,
            commit_timestamp: value.commit_timestamp,
            leader_epoch: value.leader_epoch,
            topic_id: value.topic_id,
            origin: value.origin,
            repeated_seconds: 0,
            extra: (!plain).then(|| Box::new(extra)),
        }
    }
}

impl Table {
    pub(super) fn put(&mut self, group: &Name, topic: &Name, partition: i32, value: OffsetCommitValue) {
        let group = self.groups.number_or_new(group);
        let topic = self.topics.number_or_new(topic);
        self.saw_id(topic, value.topic_id);
        match self.entries.entry(OffsetKey { group, topic, partition }) {
            Entry::Occupied(mut stored) => stored.get_mut().replace(value),
            Entry::Vacant(place) => {
                place.insert(value.into());
                self.groups.add_use(group);
                self.topics.add_use(topic);
            }
        }
    }

    /// Stores the id of a topic that has offsets.
    pub(super) fn saw_id_of(&mut self, topic: &str, id: TopicId) {
        if let Some(number) = self.topics.number(topic) {
            self.saw_id(number, id);
        }
    }

    fn saw_id(&mut self, topic: u32, id: TopicId) {
        if id != TopicId::ZERO
            && let Some(slot) = self.topics.slot_mut(topic)
        {
            slot.about.had_other_id |= slot.about.id != TopicId::ZERO && slot.about.id != id;
            slot.about.id = id;
        }
    }

    pub(super) fn remove(&mut self, group: &str, topic: &str, partition: i32) {
        let Some(key) = self.key(group, topic, partition) else { return };
        if self.entries.remove(&key).is_some() {
            self.groups.release(key.group);
            self.topics.release(key.topic);
        }
    }

    pub(super) fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&StoredOffset> {
        self.entries.get(&self.key(group, topic, partition)?)
    }

    fn key(&self, group: &str, topic: &str, partition: i32) -> Option<OffsetKey> {
        Some(OffsetKey { group: self.groups.number(group)?, topic: self.topics.number(topic)?, partition })
    }

    /// The offsets of a group, ordered by topic.
    pub(super) fn of_group(&self, group: &str) -> impl Iterator<Item = (OffsetKey, &Name, &StoredOffset)> {
        self.in_range(self.groups.number(group).map(|group| keys(group, 0, u32::MAX)))
    }

    /// The offsets of all groups for a topic, with the names of the groups.
    pub(super) fn of_topic(&self, topic: &str) -> impl Iterator<Item = (OffsetKey, &Name, &StoredOffset)> {
        let topic = self.topics.number(topic);
        self.groups.iter().flat_map(move |(name, group)| {
            let all = topic.map(|topic| keys(group, topic, topic));
            self.in_range(all).map(move |(key, _, entry)| (key, name, entry))
        })
    }

    fn in_range(
        &self,
        keys: Option<RangeInclusive<OffsetKey>>,
    ) -> impl Iterator<Item = (OffsetKey, &Name, &StoredOffset)> {
        let entries = keys.into_iter().flat_map(|keys| self.entries.range(keys));
        entries.filter_map(|(key, entry)| Some((*key, &self.topics.slot(key.topic)?.name, entry)))
    }

    pub(super) fn has_group(&self, group: &str) -> bool {
        self.groups.number(group).is_some()
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &Name> {
        self.groups.iter().map(|(name, _)| name)
    }

    /// The topics that have offsets.
    pub(super) fn topics(&self) -> impl Iterator<Item = (&Name, &Topic)> {
        self.topics.iter().filter_map(|(name, number)| Some((name, &self.topics.slot(number)?.about)))
    }

    /// The latest known id of a topic that has offsets.
    pub(super) fn id_of(&self, topic: &str) -> Option<TopicId> {
        Some(self.topics.slot(self.topics.number(topic)?)?.about.id)
    }

    /// Marks that `topic` has no offsets of a deleted topic left.
    pub(super) fn settled(&mut self, topic: &str) {
        if let Some(slot) = self.topics.number(topic).and_then(|number| self.topics.slot_mut(number)) {
            slot.about.had_other_id = false;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Name, &Name, i32, &StoredOffset)> {
        self.after(None).map(|(key, group, topic, entry)| (group, topic, key.partition, entry))
    }

    /// The offsets after the key `last`, or all of them, with their groups and topics.
    pub(super) fn after(
        &self,
        last: Option<OffsetKey>,
    ) -> impl Iterator<Item = (OffsetKey, &Name, &Name, &StoredOffset)> {
        let start = last.map_or(Bound::Unbounded, Bound::Excluded);
        self.entries.range((start, Bound::Unbounded)).filter_map(|(key, entry)| {
            let group = &self.groups.slot(key.group)?.name;
            Some((*key, group, &self.topics.slot(key.topic)?.name, entry))
        })
    }
}

/// The keys of a group for the topics with these numbers.
const fn keys(group: u32, first: u32, last: u32) -> RangeInclusive<OffsetKey> {
    let start = OffsetKey { group, topic: first, partition: i32::MIN };
    start..=OffsetKey { group, topic: last, partition: i32::MAX }
}
