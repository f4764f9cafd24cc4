//! Tasks of share partitions that keep failing: when they try again, and what health says about them.

use std::time::Duration;

use parking_lot::Mutex;

use super::ShareGroups;
use super::slot::Slot;
use crate::broker::context::health::LASTING;
use crate::client::reports::{Problem, ProblemKind};
use crate::coordinator::share::{STATE_TOPIC, ShareKey};
use crate::types::shortened;

/// The pause before the next attempt is the time since the first failure, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A failure is forgotten if it does not recur for this long: no member asks for the partition.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(20);
/// Most characters of a group's name in a message.
const GROUP_CHARS_MAX: usize = 200;

/// The failed attempts since the last success.
#[derive(Default)]
pub(super) struct Failures(Mutex<Option<Failing>>);

struct Failing {
    first: Duration,
    last: Duration,
    cause: String,
}

impl Failures {
    /// Returns the pause before the next attempt.
    pub fn add(&self, now: Duration, cause: String) -> Duration {
        let mut failing = self.0.lock();
        let first = failing.take().filter(|it| now < it.last + FORGOTTEN_AFTER).map_or(now, |it| it.first);
        *failing = Some(Failing { first, last: now, cause });
        now.saturating_sub(first).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    pub fn end(&self) {
        *self.0.lock() = None;
    }

    pub fn are_any(&self) -> bool {
        self.0.lock().is_some()
    }

    fn lasting_cause(&self, now: Duration) -> Option<String> {
        let is_lasting = |it: &&Failing| it.last >= it.first + LASTING && now < it.last + FORGOTTEN_AFTER;
        self.0.lock().as_ref().filter(is_lasting).map(|it| it.cause.clone())
    }
}

impl ShareGroups {
    pub(in crate::broker) fn share_problems(&self) -> impl Iterator<Item = Problem> {
        let slots = self.sessions.slots();
        let now = self.cx.clock.elapsed();
        let problem = |kind, of: fn(&Slot) -> &Failures, what: &str, repair: &str| {
            let mut failing = slots.iter().filter_map(|slot| Some((&slot.key, of(slot).lasting_cause(now)?)));
            let (key, cause) = failing.next()?;
            let count = failing.count() + 1;
            let first = self.share_partition_name(key);
            let text = format!("{count} share partitions {what}; the first is {first} ({cause}): {repair}");
            Some(Problem::new(kind, count, text))
        };
        let state = problem(
            ProblemKind::ShareStateUnavailable,
            |slot| &slot.state_failures,
            "deliver nothing, because their state cannot be loaded or stored",
            &format!("it is tried again; see the partitions of {STATE_TOPIC} and their leaders"),
        );
        let letters = problem(
            ProblemKind::DeadLettersNotWritten,
            |slot| &slot.letter_failures,
            "have records that wait for their dead-letter topic",
            "it is tried again; to give the records up, unset errors.deadletterqueue.topic.name of the group",
        );
        state.into_iter().chain(letters).chain(self.lost_share_states())
    }

    fn lost_share_states(&self) -> Option<Problem> {
        let lost = self.lost.lock();
        let count = lost.len();
        let first = self.share_partition_name(lost.first()?);
        let text = format!(
            "{count} share partitions deliver nothing, because {STATE_TOPIC} has lost their state; the first is {first}: stop the \
             group's members, and run ketcd group seek GROUP --topic TOPIC --partition N --to-earliest, or with another position"
        );
        Some(Problem::new(ProblemKind::ShareStateLost, count, text))
    }

    /// A share partition, for messages.
    pub(super) fn share_partition_name(&self, key: &ShareKey) -> String {
        let topic =
            self.cx.image().topic_by_id(key.topic).map_or(key.topic.to_string(), |it| it.name.to_string());
        format!("{topic}-{} of group {}", key.index, shortened(&key.group, GROUP_CHARS_MAX))
    }
}
