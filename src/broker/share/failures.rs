//! Tasks of share partitions that keep failing: when they try again, and what health says about them.

use std::time::Duration;

use ketcd_base::types::retry::{Failing, Failure};
use ketcd_base::types::words::count_with_first;
use ketcd_base::types::{Moment, shortened};
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_coordinator::share::{STATE_TOPIC, ShareKey};
use parking_lot::Mutex;

use super::ShareGroups;
use super::slot::Slot;
use crate::context::health::LASTING;

/// The pause before the next attempt is the time since the first failure, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A failure is forgotten if it does not recur for this long: no member asks for the partition.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(20);
/// Most characters of a group's name in a message.
const GROUP_CHARS_MAX: usize = 200;

/// The failed attempts since the last success.
#[derive(Default)]
pub(super) struct Failures(Mutex<Failing<String>>);

impl Failures {
    /// Notes a failed attempt, and returns the pause before the next one.
    pub fn add(&self, now: Moment, cause: String) -> Duration {
        let mut failing = self.0.lock();
        if failing.current().is_some_and(|failure| is_forgotten(failure, now)) {
            failing.end();
        }

        failing.note(cause, now);
        failing.lasted(now).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    pub fn end(&self) {
        self.0.lock().end();
    }

    pub fn are_any(&self) -> bool {
        self.0.lock().current().is_some()
    }

    /// Returns the latest cause, if attempts have failed for [`LASTING`] and still do.
    pub fn lasting_cause(&self, now: Moment) -> Option<String> {
        let failing = self.0.lock();
        let failure = failing.current().filter(|failure| !is_forgotten(failure, now))?;
        failing.lasting_cause(LASTING, failure.latest).cloned()
    }
}

fn is_forgotten(failure: &Failure<String>, now: Moment) -> bool {
    now >= failure.latest + FORGOTTEN_AFTER
}

/// Share partitions with the same kind of lasting failure.
struct FailingPartitions {
    count: usize,
    /// Their number, and the name of the first.
    named: String,
    first_cause: String,
}

impl ShareGroups {
    pub(crate) fn share_problems(&self) -> impl Iterator<Item = Problem> {
        [self.unavailable_states(), self.unwritten_dead_letters(), self.lost_share_states()]
            .into_iter()
            .flatten()
    }

    fn failing_partitions(&self, failures_of: fn(&Slot) -> &Failures) -> Option<FailingPartitions> {
        let slots = self.sessions.slots();
        let now = self.cx.clock.moment();
        let mut failing =
            slots.iter().filter_map(|slot| Some((&slot.key, failures_of(slot).lasting_cause(now)?)));

        let (key, first_cause) = failing.next()?;
        let count = failing.count() + 1;
        let named = count_with_first(count, "share partition", self.share_partition_name(key));
        Some(FailingPartitions { count, named, first_cause })
    }

    fn unavailable_states(&self) -> Option<Problem> {
        let FailingPartitions { count, named, first_cause } =
            self.failing_partitions(|slot| &slot.state_failures)?;
        let problem = Message {
            fact: &format!("the state of {named} cannot be loaded or stored: {first_cause}"),
            consequence: "such a partition delivers nothing, and is tried again",
            repair: &format!("check the leaders and the ISR: `ketcd topic describe {STATE_TOPIC}`"),
        }
        .of(ProblemKind::ShareStateUnavailable, count);
        Some(problem)
    }

    fn unwritten_dead_letters(&self) -> Option<Problem> {
        let FailingPartitions { count, named, first_cause } =
            self.failing_partitions(|slot| &slot.letter_failures)?;
        let problem = Message {
            fact: &format!("dead letters of {named} cannot be written: {first_cause}"),
            consequence: "their records wait, and are tried again",
            repair: "remove the cause. To give the records up, unset errors.deadletterqueue.topic.name of \
                the group",
        }
        .of(ProblemKind::DeadLettersNotWritten, count);
        Some(problem)
    }

    fn lost_share_states(&self) -> Option<Problem> {
        let lost = self.lost.lock();
        let named = count_with_first(lost.len(), "share partition", self.share_partition_name(lost.first()?));
        let problem = Message {
            fact: &format!("{STATE_TOPIC} has lost the state of {named}"),
            consequence: "such a partition delivers nothing",
            repair: "stop the group's members. Then run `ketcd group seek GROUP --topic TOPIC --partition N \
                --to-earliest`, or with another position",
        }
        .of(ProblemKind::ShareStateLost, lost.len());
        Some(problem)
    }

    /// A share partition, for messages.
    pub(super) fn share_partition_name(&self, key: &ShareKey) -> String {
        let topic =
            self.cx.image().topic_by_id(key.topic).map_or(key.topic.to_string(), |it| it.name.to_string());
        format!("{topic}-{} of group {}", key.index, shortened(&key.group, GROUP_CHARS_MAX))
    }
}
