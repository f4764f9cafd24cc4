//! The counters and the topics of one client, which all its connections share.

use std::ops::AddAssign;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use foldhash::HashSet;
use ketcd_base::types::TopicId;
use ketcd_client::reports::ClientIdentity;
use parking_lot::Mutex;

/// The number of topics that every client can list, whatever the others do.
pub(super) const OWN_TOPICS: usize = 14;
/// The number of further topics that all clients together can list.
pub(super) const SHARED_TOPICS: usize = 100_000;

/// What a client does with a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TopicUse {
    Writes,
    Reads,
}

/// What a client, or all clients of a user, have done so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub throttled_micros: u64,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.throttled_micros += other.throttled_micros;
    }
}

/// Counts how many of the [`SHARED_TOPICS`] are taken.
#[derive(Debug, Default)]
pub(super) struct TopicRoom(AtomicUsize);

impl TopicRoom {
    fn take_one(&self) -> bool {
        self.0.try_update(Relaxed, Relaxed, |taken| (taken < SHARED_TOPICS).then_some(taken + 1)).is_ok()
    }

    /// Returns the room of a client whose number of topics has fallen from `before` to `after`.
    fn give_back(&self, before: usize, after: usize) {
        self.0.fetch_sub(before.saturating_sub(OWN_TOPICS) - after.saturating_sub(OWN_TOPICS), Relaxed);
    }

    pub fn is_used_up(&self) -> bool {
        self.0.load(Relaxed) >= SHARED_TOPICS
    }
}

/// The counters and the topics of one client.
#[derive(Debug)]
pub(super) struct Usage {
    pub identity: ClientIdentity,
    pub counters: Counters,
    topics: Mutex<HashSet<(TopicId, TopicUse)>>,
    has_more_topics: AtomicBool,
    topic_room: Arc<TopicRoom>,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub requests: AtomicU64,
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
    pub throttled_micros: AtomicU64,
    pub denials: AtomicU64,
    pub failed_logins: AtomicU64,
}

impl Usage {
    pub fn new(identity: ClientIdentity, topic_room: Arc<TopicRoom>) -> Self {
        let (counters, topics, has_more_topics) = Default::default();
        Self { identity, counters, topics, has_more_topics, topic_room }
    }

    pub fn totals(&self) -> Totals {
        Totals {
            requests: self.counters.requests.load(Relaxed),
            received_bytes: self.counters.received_bytes.load(Relaxed),
            sent_bytes: self.counters.sent_bytes.load(Relaxed),
            throttled_micros: self.counters.throttled_micros.load(Relaxed),
        }
    }

    /// Remembers that the client uses a topic, if there is room for that.
    pub fn note_topic(&self, topic: TopicId, how: TopicUse) {
        let mut topics = self.topics.lock();
        if topics.contains(&(topic, how)) {
            return;
        }
        if topics.len() < OWN_TOPICS || self.topic_room.take_one() {
            topics.insert((topic, how));
        } else {
            self.has_more_topics.store(true, Relaxed);
        }
    }

    pub fn topics(&self, how: TopicUse) -> Vec<TopicId> {
        self.topics.lock().iter().filter(|(_, used)| *used == how).map(|(topic, _)| *topic).collect()
    }

    /// Whether there has been no room for one of its topics.
    pub fn has_more_topics(&self) -> bool {
        self.has_more_topics.load(Relaxed)
    }

    pub fn retain_topics(&self, keeps: impl Fn(TopicId) -> bool) {
        let mut topics = self.topics.lock();
        let before = topics.len();
        topics.retain(|(topic, _)| keeps(*topic));
        topics.shrink_to_fit();
        self.topic_room.give_back(before, topics.len());
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        self.topic_room.give_back(self.topics.get_mut().len(), 0);
    }
}
