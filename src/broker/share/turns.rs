//! Wakes the fetches that wait for a share partition one at a time, because only one of them gets a record.
//!
//! Each session has a [`Place`] in the [`Queue`] of each of its share partitions. When records may have
//! become available, the first session with a waiting fetch gets a [`Turn`]. That fetch ends the turn if it
//! leaves no record behind. In every other case the turn is dropped, which passes it on to the next session.
//!
//! For example, the sessions A, B, C and D are in a queue, and A is busy with an earlier job. Two jobs
//! arrive in one batch. A has no waiting fetch, so the partition is only marked for its next one. B gets the
//! turn and takes one job. C gets the turn, takes the other job, and ends the turn. D is never woken. B and C
//! move to the end of the queue, so the next job goes to A or D.
//!
//! A turn moves only towards the end of the queue, so it ends even if no session can take the records. A
//! session that enters the queue before the turn's place loses no record, because it then checks the
//! partition itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ketcd_replication::fetch_waiter::{FetchWaiter, GroupWaiter, PartitionKey};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::slot::CHECK_INTERVAL;

/// The sessions that must be told when a share partition has records.
///
/// A session that fetches the partition is in the queue, or has the partition marked in its watch, or both.
pub(super) struct Queue {
    partition: PartitionKey,
    /// By the numbers of their places. Lock order: this, then the locks of a [`Waiter`].
    waiters: Mutex<BTreeMap<u64, Arc<Waiter>>>,
    /// The sessions that cannot use the share partition before the next load or comparison has ended.
    awaiting_load: Mutex<BTreeMap<u64, Arc<Waiter>>>,
    next_number: AtomicU64,
    rechecked_at: Mutex<Option<Instant>>,
}

impl Queue {
    pub fn new(partition: PartitionKey) -> Arc<Self> {
        Arc::new(Self {
            partition,
            waiters: Mutex::default(),
            awaiting_load: Mutex::default(),
            next_number: AtomicU64::new(0),
            rechecked_at: Mutex::default(),
        })
    }

    /// Lets one session check the partition, unless another call has done so recently. Every session calls
    /// this regularly, and one check serves them all.
    pub fn recheck(self: &Arc<Self>, now: Instant) {
        let mut rechecked_at = self.rechecked_at.lock();
        if rechecked_at.is_none_or(|at| now >= at + CHECK_INTERVAL / 2) {
            *rechecked_at = Some(now);
            drop(rechecked_at);
            self.give_turn(0, None);
        }
    }

    /// Wakes the sessions that have called [`Place::await_load`]. Each new session causes a comparison with
    /// the stored state, which does not concern the others.
    pub fn wake_after_load(&self) {
        let awaiting = std::mem::take(&mut *self.awaiting_load.lock());
        for waiter in awaiting.values() {
            waiter.watch.mark(&self.partition);
            waiter.watch.wake_next();
        }
    }

    fn last_place(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Gives a turn to the first waiting fetch from the place `first` on, except for fetches with the demand
    /// `unmet`. The partition is marked in each session up to there.
    fn give_turn(self: &Arc<Self>, first: u64, unmet: Option<Demand>) {
        let mut waiters = self.waiters.lock();
        let mut has_given = false;
        let mut woken = Vec::new();
        for (number, waiter) in waiters.range(first..) {
            waiter.watch.mark(&self.partition);

            let mut state = waiter.state.lock();
            match *state {
                State::Waiting(demand) if demand.is_some() && demand == unmet => continue,
                State::Waiting(_) => {
                    *state =
                        State::Woken(Turn { queue: Arc::clone(self), next: Some(number + 1), unmet: None });
                    has_given = true;
                }
                State::Busy | State::Woken(_) => {}
            }
            drop(state);

            // A busy session may be about to wait, and must check the partition first.
            waiter.watch.wake_next();
            woken.push(*number);
            if has_given {
                break;
            }
        }

        // These sessions have their mark, so further records cost nothing for them until they fetch.
        for number in woken {
            waiters.remove(&number);
        }
    }
}

impl GroupWaiter for Queue {
    fn wake_one(self: Arc<Self>) {
        self.give_turn(0, None);
    }

    fn wake_all(&self) {
        for waiter in self.waiters.lock().values() {
            waiter.watch.mark(&self.partition);
            waiter.watch.wake_next();
        }
    }
}

/// The position of a session in a [`Queue`]. The session keeps it until it gets records, so neither a fetch
/// that times out nor a turn without records puts it at a disadvantage.
pub(super) struct Place {
    queue: Arc<Queue>,
    waiter: Arc<Waiter>,
    /// It changes only while the queue is locked.
    number: AtomicU64,
}

impl Place {
    pub fn new(queue: &Arc<Queue>, waiter: &Arc<Waiter>) -> Self {
        let number = AtomicU64::new(queue.last_place());
        Self { queue: Arc::clone(queue), waiter: Arc::clone(waiter), number }
    }

    /// Enters the queue. Call this before checking the partition, so that no later change is missed.
    pub fn enter(&self) {
        let mut waiters = self.queue.waiters.lock();
        waiters.entry(self.number.load(Ordering::Relaxed)).or_insert_with(|| Arc::clone(&self.waiter));
    }

    /// Has the session woken when the next load of the share partition ends.
    pub fn await_load(&self) {
        self.queue.awaiting_load.lock().insert(self.number.load(Ordering::Relaxed), Arc::clone(&self.waiter));
    }

    /// Leaves the queue, and takes the last place for the next entry. The caller must mark the partition in
    /// the session's watch.
    pub fn move_to_end(&self) {
        let mut waiters = self.queue.waiters.lock();
        waiters.remove(&self.number.swap(self.queue.last_place(), Ordering::Relaxed));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.queue.waiters.lock().remove(self.number.get_mut());
    }
}

/// Identifies what a fetch with a minimum of bytes waits for: that minimum, and its partitions. If one fetch
/// finds too few bytes, so would every fetch with an equal demand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Demand(pub u64);

/// The duty to check a share partition for records. Dropping it passes it on, so a fetch that times out, is
/// cancelled, fails, or gets enough records elsewhere cannot lose it.
pub(super) struct Turn {
    queue: Arc<Queue>,
    /// The first place that the turn has not reached, or `None` if the turn has ended.
    next: Option<u64>,
    unmet: Option<Demand>,
}

impl Turn {
    pub fn is_at(&self, place: &Place) -> bool {
        Arc::ptr_eq(&self.queue, &place.queue)
    }

    /// Ends the turn, because the partition has no records left for other sessions.
    pub fn end(mut self) {
        self.next = None;
    }

    /// Passes the turn on, without waking the fetches that have the demand `unmet`.
    pub fn pass_over(mut self, unmet: Option<Demand>) {
        self.unmet = unmet;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(next) = self.next {
            self.queue.give_turn(next, self.unmet);
        }
    }
}

/// The part of a session that its queues use.
#[derive(Default)]
pub(super) struct Waiter {
    /// The partitions that may have records, in the order in which they are fetched.
    pub watch: FetchWaiter,
    /// A [`Turn`] must not be dropped under this lock, because it locks its queue.
    state: Mutex<State>,
}

#[derive(Default)]
enum State {
    /// No fetch waits: the member works on its records, or its fetch is checking partitions.
    #[default]
    Busy,
    Waiting(Option<Demand>),
    /// The waiting fetch has not taken its turn yet. The turns of other partitions go to other sessions.
    Woken(Turn),
}

impl Waiter {
    /// Accepts a turn while `wait` runs, and returns it. `wait` must end when the watch is woken.
    pub async fn accept_turn(&self, demand: Option<Demand>, wait: impl Future<Output = ()>) -> Option<Turn> {
        let waiting = Waiting::begin(self, demand);
        wait.await;
        waiting.take_turn()
    }
}

/// Passes on the turn of a fetch that is cancelled while it waits.
struct Waiting<'a>(&'a Waiter);

impl<'a> Waiting<'a> {
    fn begin(waiter: &'a Waiter, demand: Option<Demand>) -> Self {
        let mut state = waiter.state.lock();
        // A client may have several fetches of one session under way.
        if !matches!(*state, State::Woken(_)) {
            *state = State::Waiting(demand);
        }
        Self(waiter)
    }

    fn take_turn(&self) -> Option<Turn> {
        let state = std::mem::take(&mut *self.0.state.lock());
        match state {
            State::Woken(turn) => Some(turn),
            State::Busy | State::Waiting(_) => None,
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        drop(self.take_turn());
    }
}

#[cfg(test)]
mod tests {
    use ketcd_replication::fetch_waiter::TopicKey;

    use super::*;

    fn queue(index: i32) -> Arc<Queue> {
        Queue::new(PartitionKey { topic: TopicKey::Name("t".into()), index })
    }

    fn entered<const N: usize>(queue: &Arc<Queue>) -> [Place; N] {
        let places = std::array::from_fn(|_| Place::new(queue, &Arc::default()));
        places.iter().for_each(Place::enter);
        places
    }

    fn wait(place: &Place) -> Waiting<'_> {
        Waiting::begin(&place.waiter, None)
    }

    fn marked(places: &[Place]) -> Vec<usize> {
        places.iter().map(|place| place.waiter.watch.marked()).collect()
    }

    #[test]
    fn turn_marks_busy_sessions_and_stops_at_the_first_waiting_fetch() {
        let queue = queue(0);
        let places = entered::<3>(&queue);
        let [second, third] = [&places[1], &places[2]].map(wait);

        queue.wake_one();
        second.take_turn().unwrap().end();
        assert_eq!(marked(&places), [1, 1, 0]);
        assert!(third.take_turn().is_none());
    }

    #[test]
    fn turn_is_passed_on_when_it_is_dropped_or_its_fetch_is_cancelled() {
        let queue = queue(0);
        let places = entered::<3>(&queue);
        let [first, second, third] = places.each_ref().map(wait);

        queue.wake_one();
        drop(first.take_turn().unwrap());
        drop(second);
        assert!(third.take_turn().is_some());
    }

    #[test]
    fn turn_that_nobody_can_use_does_not_return_to_an_earlier_session() {
        let queue = queue(0);
        let [one, other] = entered(&queue);
        let [first, second] = [&one, &other].map(wait);

        queue.wake_one();
        drop(first.take_turn().unwrap());
        one.enter();
        let again = wait(&one);
        drop(second.take_turn().unwrap());
        assert!(again.take_turn().is_none());
    }

    #[test]
    fn session_loses_its_place_only_when_it_gets_records() {
        let queue = queue(0);
        let [one, other] = entered(&queue);
        let second = wait(&other);

        for _ in 0..2 {
            one.enter();
            let first = wait(&one);
            Arc::clone(&queue).wake_one();
            first.take_turn().unwrap().end();
        }

        one.move_to_end();
        one.enter();
        let _first = wait(&one);
        queue.wake_one();
        assert!(second.take_turn().is_some());
    }

    #[test]
    fn turns_of_two_partitions_go_to_two_sessions() {
        let queues = [0, 1].map(queue);
        let waiters: [Arc<Waiter>; 2] = Default::default();
        let places = queues.each_ref().map(|queue| waiters.each_ref().map(|it| Place::new(queue, it)));
        places.iter().flatten().for_each(Place::enter);
        let waits = places[0].each_ref().map(wait);

        queues.into_iter().for_each(GroupWaiter::wake_one);
        let [first, second] = waits.map(|waiting| waiting.take_turn().unwrap());
        assert!(first.is_at(&places[0][0]) && second.is_at(&places[1][1]));
    }

    #[test]
    fn fetches_with_an_unmet_demand_are_marked_and_keep_waiting() {
        let queue = queue(0);
        let places = entered::<3>(&queue);
        let [first, equal, other] = [(0, 7), (1, 7), (2, 8)]
            .map(|(at, demand)| Waiting::begin(&places[at].waiter, Some(Demand(demand))));

        Arc::clone(&queue).wake_one();
        first.take_turn().unwrap().pass_over(Some(Demand(7)));
        other.take_turn().unwrap().end();
        assert_eq!(marked(&places), [1, 1, 1]);

        queue.wake_one();
        assert!(equal.take_turn().is_some());
    }

    #[test]
    fn regular_check_wakes_one_fetch_however_many_sessions_ask_for_it() {
        let queue = queue(0);
        let places = entered::<3>(&queue);
        let _waits = places.each_ref().map(wait);
        let now = Instant::now();

        queue.recheck(now);
        queue.recheck(now + CHECK_INTERVAL / 4);
        assert_eq!(marked(&places), [1, 0, 0]);

        queue.recheck(now + CHECK_INTERVAL);
        assert_eq!(marked(&places), [1, 1, 0]);
    }

    #[test]
    fn ended_session_leaves_the_queue() {
        let queue = queue(0);
        drop(entered::<2>(&queue));
        assert!(queue.waiters.lock().is_empty());
    }
}
