//! How requests count against client quotas.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::quota::Quota;
use ketcd_base::types::{Clock, Moment};
use ketcd_broker::auth::quotas::Limit;
use ketcd_broker::errors::ApiError;
use ketcd_protocol::error::ErrorCode;

use super::endpoint::RequestContext;

/// Converts a pause for a response.
pub fn millis(pause: Duration) -> i32 {
    i32::try_from(pause.as_millis()).unwrap_or(i32::MAX)
}

/// The time of a thread that a request uses, for a client with a quota for it.
pub struct ThreadTime {
    limit: Limit,
    begun: Moment,
}

impl RequestContext {
    fn limit(&self, quota: Quota) -> Option<Limit> {
        if !self.broker.auth.has_quotas() {
            return None;
        }
        // Authentication requests are exempt from quotas.
        let principal = self.connection.login.principal()?;
        self.broker.auth.limit(quota, principal.name(), self.client_id.as_ref().map_or("", StrBytes::as_str))
    }

    /// Counts bytes against a quota. Returns how long the client must pause.
    pub fn count_bytes(&self, quota: Quota, bytes: usize) -> Duration {
        self.limit(quota).map_or(Duration::ZERO, |limit| self.broker.auth.count(&limit, bytes as f64))
    }

    /// The largest number of bytes that one response may have because of a quota.
    #[allow(clippy::cast_possible_truncation, reason = "a large number means no limit")]
    pub fn quota_bytes_max(&self, quota: Quota) -> usize {
        self.limit(quota).map_or(usize::MAX, |limit| limit.at_once() as usize)
    }

    /// Starts to measure the time of this thread.
    pub fn begin_thread_time(&self) -> Option<ThreadTime> {
        let limit = self.limit(Quota::RequestPercentage)?;
        Some(ThreadTime { limit, begun: self.broker.cx.clock.moment() })
    }

    /// Counts the time since [`RequestContext::begin_thread_time`]. Returns how long the client must pause.
    pub fn end_thread_time(&self, time: Option<ThreadTime>) -> Duration {
        time.map_or(Duration::ZERO, |ThreadTime { limit, begun }| {
            self.count_thread_time(&limit, self.broker.cx.clock.moment() - begun)
        })
    }

    /// Runs `work`, and counts the time that it uses threads: its waits do not count. Also returns how long
    /// the client must pause.
    pub async fn with_thread_time<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        let Some(limit) = self.limit(Quota::RequestPercentage) else { return (work.await, Duration::ZERO) };
        let (output, time) = thread_time_of(work, &self.broker.cx.clock).await;
        (output, self.count_thread_time(&limit, time))
    }

    fn count_thread_time(&self, limit: &Limit, time: Duration) -> Duration {
        self.broker.auth.count(limit, time.as_secs_f64() * 100.0)
    }
}

/// Runs `work`, and measures how long it runs between its waits.
async fn thread_time_of<T>(work: impl Future<Output = T>, clock: &Clock) -> (T, Duration) {
    let mut work = pin!(work);
    let mut time = Duration::ZERO;
    let output = poll_fn(|task| {
        let begun = clock.moment();
        let step = work.as_mut().poll(task);
        time += clock.moment() - begun;
        step
    });
    (output.await, time)
}

/// Counts the partitions that one request creates and deletes (KIP-599).
pub struct MutationQuota<'a> {
    context: &'a RequestContext,
    limit: Option<Limit>,
    /// Whether the request is refused above the quota. Older clients only pause.
    is_strict: bool,
    pause: Duration,
}

impl<'a> MutationQuota<'a> {
    /// `strict_from`: the first version whose clients know the error.
    pub fn new(context: &'a RequestContext, strict_from: i16) -> Self {
        let limit = context.limit(Quota::ControllerMutations);
        Self { context, limit, is_strict: context.version >= strict_from, pause: Duration::ZERO }
    }

    pub fn count(&mut self, partitions: usize) -> Result<(), ApiError> {
        let Some(limit) = &self.limit else { return Ok(()) };
        let broker = &self.context.broker;
        if self.is_strict {
            let pause = broker.auth.count(limit, 0.0);
            if !pause.is_zero() {
                self.pause = self.pause.max(pause);
                let message = "the quota controller_mutation_rate of this client is used up";
                return Err(ApiError::new(ErrorCode::ThrottlingQuotaExceeded, message));
            }
        }
        let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
        let pause = broker.auth.count(limit, f64::from(partitions));
        if !self.is_strict {
            self.pause = self.pause.max(pause);
        }
        Ok(())
    }

    /// How long the client must pause.
    pub fn throttle_time_ms(&self) -> i32 {
        millis(self.pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waits_do_not_count_as_thread_time() {
        let clock = Clock::manual(0);
        let millis = Duration::from_millis;
        let (response, answered) = tokio::sync::oneshot::channel();
        let work = async {
            clock.advance(millis(3));
            answered.await.unwrap();
            clock.advance(millis(4));
        };
        let meanwhile = async {
            clock.advance(millis(10_000));
            response.send(()).unwrap();
        };
        let (((), time), ()) = tokio::join!(thread_time_of(work, &clock), meanwhile);
        assert_eq!(time, millis(7));
    }
}
