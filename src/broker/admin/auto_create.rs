//! Limits how many topics clients create by requesting their metadata, per request and per second. A client
//! that requests more gets the rest when it asks again. The name of a mirror that was just deleted is not
//! created in this way at all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ketcd_base::types::throttle::Throttle;
use ketcd_base::types::{Moment, TopicId, TopicName};
use ketcd_metadata::image::ClusterImage;
use parking_lot::Mutex;

/// The most topics that one request creates.
const REQUEST_MAX: usize = 100;
/// The sustained rate of topic creations per second.
const PER_SECOND: f64 = 20.0;
/// After an idle period, a burst may create as many topics as the rate allows in this time.
const BURST: Duration = Duration::from_secs(25);
/// How long the name of a deleted mirror stays free for `ketcd mirror run`.
const MIRROR_NAME_KEPT: Duration = Duration::from_secs(120);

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

/// The names that clients must not create automatically, because they belong to mirrors. An operator deletes
/// a mirror to have it copied again. Its consumers would then create an ordinary topic before the command can
/// create the mirror, and that topic would stay empty.
///
/// A name is noted while its mirror still exists, so no request can come between the deletion and the note.
#[derive(Debug, Default)]
pub struct MirrorNames(
    /// Each name has the time at which its mirror was deleted, or `None` while the mirror exists.
    Mutex<BTreeMap<TopicName, Option<Moment>>>,
);

impl MirrorNames {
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
        for id in changed.iter().filter(|id| image.mirror(**id).or(before.mirror(**id)).is_some()) {
            let Some(topic) = image.topics.get(id).or(before.topics.get(id)) else { continue };
            let current = image.topic(topic.name.as_str());
            if current.is_some_and(|current| image.mirror(current.id).is_some()) {
                names.insert(topic.name.clone(), None);
            } else if current.is_some() {
                names.remove(&topic.name);
            } else if let Some(deleted_at) = names.get_mut(&topic.name) {
                deleted_at.get_or_insert(now);
                has_deletion = true;
            }
        }

        if has_deletion {
            names.retain(|_, deleted_at| is_kept(*deleted_at, now));
        }
    }

    pub fn has(&self, name: &str, now: Moment) -> bool {
        self.0.lock().get(name).is_some_and(|deleted_at| is_kept(*deleted_at, now))
    }
}

fn is_kept(deleted_at: Option<Moment>, now: Moment) -> bool {
    deleted_at.is_none_or(|at| now - at < MIRROR_NAME_KEPT)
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
