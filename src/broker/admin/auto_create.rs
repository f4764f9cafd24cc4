//! Limits how many topics clients create by requesting their metadata, per request and per second. A client
//! that requests more gets the rest when it asks again. Some topics that were just deleted are not created
//! in this way at all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ketcd_base::types::throttle::Throttle;
use ketcd_base::types::{Moment, TopicId, TopicName};
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use parking_lot::Mutex;

/// The most topics that one request creates.
const REQUEST_MAX: usize = 100;
/// The sustained rate of topic creations per second.
const PER_SECOND: f64 = 20.0;
/// After an idle period, a burst may create as many topics as the rate allows in this time.
const BURST: Duration = Duration::from_secs(25);
/// How long the name of a deleted topic stays free for the program that needs it.
const NAME_KEPT: Duration = Duration::from_secs(120);

/// Counts the topics that this broker creates automatically. All requests share it.
#[derive(Debug, Default)]
pub struct AutoCreations(Mutex<Throttle>);

impl AutoCreations {
    /// How many of `wanted` topics one request may create at `now`, a time of
    /// [`ketcd_base::types::Clock::moment`]. They count as created.
    #[allow(clippy::cast_possible_truncation, reason = "at most REQUEST_MAX")]
    pub fn admit(&self, wanted: usize, now: Moment) -> usize {
        let mut created = self.0.lock();
        let free = PER_SECOND * BURST.as_secs_f64() - created.left(now);
        let taken = wanted.min(REQUEST_MAX).min(free as usize);
        created.add(taken as f64, PER_SECOND, now);
        taken
    }
}

/// The program that creates a topic again after its deletion, with settings that it relies on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeptFor {
    /// `ketcd mirror run`. An ordinary topic of this name would stay empty.
    Mirror,
    /// Kafka Streams, with either protocol. Retention would delete the state in a changelog that has the
    /// default settings.
    Streams,
}

impl KeptFor {
    fn of(image: &ClusterImage, id: TopicId) -> Option<Self> {
        let name = &image.topic_by_id(id)?.name;
        if image.mirror(id).is_some() {
            return Some(Self::Mirror);
        }
        // Kafka Streams names its internal topics like this, and gives each of them a policy.
        let is_named = ["-changelog", "-repartition"].iter().any(|end| name.as_str().ends_with(end));
        let settings = || image.config(&ConfigEntity::Topic(name.clone()));
        (is_named && settings()?.contains_key("cleanup.policy")).then_some(Self::Streams)
    }
}

/// The names that clients must not create automatically. After the deletion of such a topic, its producers
/// and consumers would otherwise be faster than the program that it is [`KeptFor`].
///
/// A name is noted while its topic still exists, so no request can come between the deletion and the note.
#[derive(Debug, Default)]
pub struct KeptNames(
    /// Each name has the time at which its topic was deleted, or `None` while the topic exists.
    Mutex<BTreeMap<TopicName, (KeptFor, Option<Moment>)>>,
);

impl KeptNames {
    /// Takes note of the `changed` topics between two images, at the time `now`.
    pub fn observe(
        &self,
        before: &ClusterImage,
        image: &ClusterImage,
        changed: &BTreeSet<TopicId>,
        now: Moment,
    ) {
        let mut names = self.0.lock();
        let mut has_deletion = false;
        for topic in changed.iter().filter_map(|id| image.topics.get(id).or(before.topics.get(id))) {
            match image.topic(topic.name.as_str()).map(|current| KeptFor::of(image, current.id)) {
                Some(Some(kept_for)) => drop(names.insert(topic.name.clone(), (kept_for, None))),
                Some(None) => drop(names.remove(&topic.name)),
                None => {
                    if let Some((_, deleted_at)) = names.get_mut(&topic.name) {
                        deleted_at.get_or_insert(now);
                        has_deletion = true;
                    }
                }
            }
        }

        if has_deletion {
            names.retain(|_, (_, deleted_at)| is_kept(*deleted_at, now));
        }
    }

    pub fn kept_for(&self, name: &str, now: Moment) -> Option<KeptFor> {
        let (kept_for, deleted_at) = *self.0.lock().get(name)?;
        is_kept(deleted_at, now).then_some(kept_for)
    }
}

fn is_kept(deleted_at: Option<Moment>, now: Moment) -> bool {
    deleted_at.is_none_or(|at| now - at < NAME_KEPT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn automatic_topic_creation_is_limited_per_request_and_per_second() {
        let creations = AutoCreations::default();
        let at = Moment::from_secs;
        let mut made = 0;
        for _ in 0..10 {
            let taken = creations.admit(20_000, at(0));
            assert!(taken <= REQUEST_MAX);
            made += taken;
        }
        assert_eq!(made, 500);
        assert_eq!(creations.admit(1, at(0)), 0);
        assert_eq!(creations.admit(30, at(1)), 20);
        assert_eq!(creations.admit(3, at(1000)), 3);
    }
}
