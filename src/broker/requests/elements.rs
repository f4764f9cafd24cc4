//! Works through the elements of a request, such as its topics or its partitions.
//!
//! The work on one element may wait for etcd, a disk or another broker, and its future takes some kilobytes.
//! A request can name a million elements in a few megabytes, so a handler must never create all their futures
//! at once. It uses [`each`] or [`each_partition`] instead of `join_all`.
//!
//! Elements then start one after the other, so a timeout for each of them would add up. A [`Deadline`] gives
//! each element only the time that its request has left.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ketcd_protocol::error::ErrorCode;
use tokio::time::Instant;

use crate::errors::ApiError;

/// The most elements of one request that are in progress at the same time.
pub const CONCURRENT_MAX: usize = 256;

/// The time for the elements of a request that has no timeout. It is the default `request.timeout.ms` of
/// Java's clients, which give up afterwards.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// A request with a very short timeout still starts its elements for this long. Clients send such a timeout
/// to start a change without waiting for it.
const START_TIME_MIN: Duration = Duration::from_secs(1);

/// Calls `work` for each element in order, with at most [`CONCURRENT_MAX`] in progress. The results have the
/// order of the elements.
// An `async fn` would leave it to each caller to prove that the future is `Send`, and rustc cannot do that
// for closures that take references.
#[allow(clippy::manual_async_fn)]
pub fn each<E, F>(
    elements: impl IntoIterator<Item = E, IntoIter: Send> + Send,
    mut work: impl FnMut(E) -> F + Send,
) -> impl Future<Output = Vec<F::Output>> + Send
where
    F: Future<Output: Send> + Send,
{
    async move {
        let mut elements = elements.into_iter().enumerate();
        let mut results = Vec::with_capacity(elements.size_hint().0);
        let mut in_progress = FuturesUnordered::new();

        loop {
            for (place, element) in elements.by_ref().take(CONCURRENT_MAX - in_progress.len()) {
                let future = work(element);
                in_progress.push(async move { (place, future.await) });
                results.push(None);
            }

            let Some((place, result)) = in_progress.next().await else { break };
            if let Some(slot) = results.get_mut(place) {
                *slot = Some(result);
            }
            let_others_run().await;
        }

        results.into_iter().map(|result| result.expect("each element has finished")).collect()
    }
}

/// Calls `work` for each partition of each topic, with at most [`CONCURRENT_MAX`] in progress for all topics
/// together. Returns one list of results for each topic.
pub fn each_partition<'a, T: Sync, P: Sync + 'a, F>(
    topics: &'a [T],
    partitions: fn(&T) -> &[P],
    mut work: impl FnMut(&'a T, &'a P) -> F + Send,
) -> impl Future<Output = Vec<Vec<F::Output>>> + Send
where
    F: Future<Output: Send> + Send,
{
    let all: Vec<(&T, &P)> =
        topics.iter().flat_map(|topic| partitions(topic).iter().map(move |one| (topic, one))).collect();
    let results = each(all, move |(topic, partition)| work(topic, partition));

    async move {
        let mut results = results.await.into_iter();
        topics.iter().map(|topic| results.by_ref().take(partitions(topic).len()).collect()).collect()
    }
}

/// Call this between elements that need no wait. Now and then it lets the other connections of the thread
/// run.
pub async fn let_others_run() {
    tokio::task::coop::consume_budget().await;
}

/// The time by which all elements of a request must be done.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    /// Elements wait until then.
    ends: Instant,
    /// No element starts after this time.
    last_start: Instant,
}

impl Deadline {
    /// The deadline of a request that starts now. With a `timeout` of zero, the client wants its changes to
    /// start, and does not want to wait for them.
    pub fn after(timeout: Duration) -> Self {
        Self::counted_from(Instant::now(), timeout)
    }

    fn counted_from(now: Instant, timeout: Duration) -> Self {
        let start_time = if timeout.is_zero() { DEFAULT_TIMEOUT } else { timeout.max(START_TIME_MIN) };
        Self { ends: now + timeout, last_start: now + start_time }
    }

    /// The deadline of a request that starts now, for an API that has no field for a timeout.
    pub fn without_timeout() -> Self {
        Self::after(DEFAULT_TIMEOUT)
    }

    /// Call this before an element starts. Returns how long the element may wait.
    ///
    /// Errors: REQUEST_TIMED_OUT if the element must not start any more.
    pub fn start_element(self) -> Result<Duration, ApiError> {
        self.start_element_at(Instant::now())
    }

    fn start_element_at(self, now: Instant) -> Result<Duration, ApiError> {
        if now > self.last_start {
            let message = "the request timed out before the broker reached this part of it";
            return Err(ApiError::new(ErrorCode::RequestTimedOut, message));
        }
        Ok(self.ends.saturating_duration_since(now))
    }

    /// How long an element that has started may still wait.
    pub fn remaining(self) -> Duration {
        self.ends.saturating_duration_since(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Notify;
    use tokio::task::yield_now;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test]
    async fn results_keep_their_order_and_few_elements_run_at_once() {
        let running = AtomicUsize::new(0);
        let most = AtomicUsize::new(0);

        let results = each(0..2_000, async |number: u32| {
            most.fetch_max(running.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
            for _ in number % 7..200 {
                yield_now().await;
            }
            running.fetch_sub(1, Ordering::Relaxed);
            number
        });

        assert_eq!(results.await, Vec::from_iter(0..2_000));
        assert_eq!(most.into_inner(), CONCURRENT_MAX);
    }

    #[tokio::test]
    async fn last_element_runs_while_the_first_one_still_waits() {
        let last_has_run = Notify::new();

        let results = each(0..2_000, async |number: u32| match number {
            0 => last_has_run.notified().await,
            1_999 => last_has_run.notify_one(),
            _ => {}
        });

        assert_eq!(results.await.len(), 2_000);
    }

    #[tokio::test]
    async fn results_of_partitions_are_grouped_by_topic() {
        let topics = [("a", vec![1, 2]), ("b", vec![]), ("c", vec![3])];

        let results = each_partition(&topics, |topic| &topic.1, async |topic, index| (topic.0, *index));

        assert_eq!(results.await, [vec![("a", 1), ("a", 2)], vec![], vec![("c", 3)]]);
    }

    #[test]
    fn element_gets_the_time_that_its_request_has_left_and_does_not_start_afterwards() {
        let began = Instant::now();
        let deadline = Deadline::counted_from(began, SECOND * 5);

        assert_eq!(deadline.start_element_at(began + SECOND * 2), Ok(SECOND * 3));
        let refusal = deadline.start_element_at(began + SECOND * 6).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::RequestTimedOut);
    }

    #[test]
    fn request_with_a_timeout_of_zero_starts_its_elements_without_waiting() {
        let began = Instant::now();
        let deadline = Deadline::counted_from(began, Duration::ZERO);

        assert_eq!(deadline.start_element_at(began + SECOND * 10), Ok(Duration::ZERO));
    }
}
