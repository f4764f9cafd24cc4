//! Decides in which order the logs that are due get their turn, and measures how long they wait. It does no
//! I/O.
//!
//! A *turn* is one cleaning with one map of keys. A log is *urgent* if it has exceeded
//! `max.compaction.lag.ms`, or if a coordinator replays it. Urgent logs go first, the smallest first. The
//! other logs follow in the order in which they became due.
//!
//! Two rules keep urgent logs from starving the others. An urgent log overtakes the first of the others only
//! once. And a log whose keys did not fit into the map goes to the end of the queue after each turn, even if
//! it is urgent.
//!
//! For example, the changelog A needs ten turns, B is due too, and the small log C is urgent all the time.
//! The turns are then C, A, C, B, C, A, C, A, and so on.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use ketcd_base::types::{Moment, TopicPartition};

/// An urgent log up to this size is cleaned in the middle of another log's turn. At 125 MB/s, that takes a
/// few seconds.
const INTERRUPTING_BYTES_MAX: u64 = 256 << 20;

/// A log that needs cleaning.
#[derive(Debug, Clone)]
pub struct DueLog {
    pub partition: TopicPartition,
    pub is_urgent: bool,
    /// Whether anything can be done for the log now. If not, it gets no turn, but its delay counts.
    pub has_work: bool,
    /// The log's dirty part waits for the end of a transaction, or for the high watermark.
    pub is_blocked: bool,
    pub size_bytes: u64,
    pub dirty_ratio: f64,
}

/// How a turn has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The log is cleaned as far as it could be when the turn began.
    CaughtUp,
    /// The log has more dirty keys than a thread's map holds.
    TooManyKeys,
    /// The log is still due for another reason, such as an error.
    Unfinished,
}

#[derive(Debug, Default)]
pub struct Schedule {
    /// The logs that may get a turn, in order. Each call of [`Schedule::fill`] replaces them.
    queue: VecDeque<Queued>,
    /// The logs that have not caught up since they became due.
    waiting: HashMap<TopicPartition, Waiting>,
    /// The logs that have their turn now.
    running: HashSet<TopicPartition>,
    /// The urgent logs that have overtaken the other logs since the last turn of one of those.
    have_overtaken: HashSet<TopicPartition>,
    /// Counts up, and gives each log its place in the queue.
    next_ticket: u64,
}

#[derive(Debug)]
struct Queued {
    partition: TopicPartition,
    overtakes: bool,
    may_interrupt: bool,
}

#[derive(Debug, Clone, Copy)]
struct Waiting {
    due_since: Moment,
    /// How long the log had been due at the last survey, if that found it blocked. Otherwise zero.
    blocked_for: Duration,
    ticket: u64,
    has_too_many_keys: bool,
}

impl Schedule {
    /// Replaces the queue by the logs that are `due`. The `skipped` logs could not be checked, so they keep
    /// the time that they have waited. All other logs are clean or deleted.
    pub fn fill(&mut self, mut due: Vec<DueLog>, skipped: &[TopicPartition], now: Moment) {
        let mut before = std::mem::take(&mut self.waiting);
        self.waiting.extend(skipped.iter().filter_map(|partition| before.remove_entry(partition)));

        // Of the logs that have become due at the same time, the dirtiest goes first.
        due.sort_by(|one, other| other.dirty_ratio.total_cmp(&one.dirty_ratio));
        let mut ranked = Vec::with_capacity(due.len());
        for log in due {
            let mut waiting = before.remove(&log.partition).unwrap_or_else(|| Waiting {
                due_since: now,
                blocked_for: Duration::ZERO,
                ticket: self.take_ticket(),
                has_too_many_keys: false,
            });
            waiting.blocked_for = if log.is_blocked { now - waiting.due_since } else { Duration::ZERO };
            self.waiting.insert(log.partition.clone(), waiting);
            if !log.has_work {
                continue;
            }

            let is_urgent = log.is_urgent && !waiting.has_too_many_keys;
            let overtakes = is_urgent && !self.have_overtaken.contains(&log.partition);
            let may_interrupt = is_urgent && log.size_bytes <= INTERRUPTING_BYTES_MAX;
            let rank = if overtakes { (0, log.size_bytes) } else { (1, waiting.ticket) };
            ranked.push((rank, Queued { partition: log.partition, overtakes, may_interrupt }));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        self.queue = ranked.into_iter().map(|(_, queued)| queued).collect();

        if self.queue.iter().all(|queued| queued.overtakes) {
            self.have_overtaken.clear();
        }
    }

    /// Begins the turn of the next log.
    pub fn begin_turn(&mut self) -> Option<TopicPartition> {
        let queued = self.take_first(|_| true)?;
        if queued.overtakes {
            self.have_overtaken.insert(queued.partition.clone());
        } else {
            self.have_overtaken.clear();
        }
        Some(queued.partition)
    }

    /// Begins the turn of the next log that may interrupt the turn of another log.
    pub fn begin_interruption(&mut self) -> Option<TopicPartition> {
        self.take_first(|queued| queued.may_interrupt).map(|queued| queued.partition)
    }

    pub fn end_turn(&mut self, partition: &TopicPartition, outcome: Outcome) {
        self.running.remove(partition);
        if outcome == Outcome::CaughtUp {
            self.waiting.remove(partition);
            return;
        }

        let ticket = self.take_ticket();
        if let Some(waiting) = self.waiting.get_mut(partition) {
            waiting.ticket = ticket;
            waiting.has_too_many_keys |= outcome == Outcome::TooManyKeys;
        }
    }

    pub const fn running(&self) -> &HashSet<TopicPartition> {
        &self.running
    }

    /// Returns each log that has not caught up, and the time since it became due.
    pub fn delays(&self, now: Moment) -> impl Iterator<Item = (&TopicPartition, Duration)> {
        self.waiting.iter().map(move |(partition, one)| (partition, now - one.due_since))
    }

    /// Returns how long a log had been due when the last survey found it blocked, or zero if it is not
    /// blocked. Unlike the delay, this does not grow between two surveys.
    pub fn blocked_for(&self, partition: &TopicPartition) -> Duration {
        self.waiting.get(partition).map_or(Duration::ZERO, |one| one.blocked_for)
    }

    fn take_first(&mut self, is_wanted: impl Fn(&Queued) -> bool) -> Option<Queued> {
        // Another thread may have taken a log from the previous queue.
        let is_free = |queued: &Queued| !self.running.contains(&queued.partition);
        let at = self.queue.iter().position(|queued| is_free(queued) && is_wanted(queued))?;
        let queued = self.queue.remove(at)?;
        self.running.insert(queued.partition.clone());
        Some(queued)
    }

    const fn take_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::partition_of;

    fn due(topic: &str, dirty_ratio: f64) -> DueLog {
        DueLog {
            partition: partition_of(topic, 0),
            is_urgent: false,
            has_work: true,
            is_blocked: false,
            size_bytes: 1 << 30,
            dirty_ratio,
        }
    }

    fn urgent(topic: &str, size_bytes: u64) -> DueLog {
        DueLog { is_urgent: true, size_bytes, ..due(topic, 0.0) }
    }

    /// Returns the topics of `count` turns, while all `logs` stay due. Topic A has too many keys.
    fn turns(logs: &[DueLog], count: usize) -> String {
        let mut schedule = Schedule::default();
        let turn = |_| {
            schedule.fill(logs.to_vec(), &[], Moment::BOOT);
            let partition = schedule.begin_turn().unwrap();
            let topic = partition.topic.as_str();
            let outcome = if topic == "A" { Outcome::TooManyKeys } else { Outcome::CaughtUp };
            schedule.end_turn(&partition, outcome);
            topic.to_owned()
        };
        (0..count).map(turn).collect()
    }

    #[test]
    fn log_with_too_many_keys_takes_turns_with_cleaner_logs() {
        assert_eq!(turns(&[due("B", 0.6), due("A", 0.9)], 5), "ABABA");
    }

    #[test]
    fn urgent_log_goes_first_but_does_not_starve_the_others() {
        assert_eq!(turns(&[due("A", 0.9), due("B", 0.6), urgent("C", 1)], 6), "CACBCA");
    }

    #[test]
    fn urgent_log_with_too_many_keys_goes_first_only_once() {
        assert_eq!(turns(&[urgent("A", 2), due("B", 0.6), due("D", 0.5), urgent("C", 1)], 7), "CABCDCA");
    }

    #[test]
    fn only_small_urgent_logs_interrupt_and_no_log_has_two_turns_at_once() {
        let mut schedule = Schedule::default();
        let logs = vec![due("A", 0.9), urgent("B", INTERRUPTING_BYTES_MAX + 1), urgent("C", 1)];
        schedule.fill(logs.clone(), &[], Moment::BOOT);
        assert_eq!(schedule.begin_interruption(), Some(partition_of("C", 0)));

        schedule.fill(logs, &[], Moment::BOOT);
        assert_eq!(schedule.begin_interruption(), None);
    }

    #[test]
    fn delay_grows_until_the_log_has_caught_up() {
        let second = Duration::from_secs(1);
        let partition = partition_of("A", 0);
        let delay =
            |schedule: &Schedule| schedule.delays(Moment::from_secs(5)).map(|(_, delay)| delay).next();
        let mut schedule = Schedule::default();

        schedule.fill(vec![due("A", 0.9)], &[], Moment::from_secs(1));
        schedule.begin_turn();
        schedule.fill(Vec::new(), std::slice::from_ref(&partition), Moment::from_secs(2));
        schedule.end_turn(&partition, Outcome::TooManyKeys);
        schedule.fill(vec![due("A", 0.9)], &[], Moment::from_secs(3));
        assert_eq!(delay(&schedule), Some(4 * second));

        schedule.begin_turn();
        schedule.end_turn(&partition, Outcome::CaughtUp);
        assert_eq!(delay(&schedule), None);
    }
}
