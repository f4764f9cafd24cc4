//! How long etcd needs for a response, and the time limits that follow from it.
//!
//! Only a response raises a limit, also one that came too late for its call. So a slow etcd gets more time,
//! and a dead member does not.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::task;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::call_error::CallError;

/// The longest time limit, as a multiple of `etcd.request.timeout`.
const TIMEOUT_FACTOR_MAX: u32 = 5;

/// Clones share the measurement.
#[derive(Clone)]
pub(crate) struct ResponseTime {
    /// `etcd.request.timeout`.
    configured: Duration,
    recent: Arc<Mutex<Duration>>,
}

impl ResponseTime {
    pub fn new(configured: Duration) -> Self {
        Self { configured, recent: Arc::default() }
    }

    /// The time that the last responses took.
    pub fn recent(&self) -> Duration {
        *self.recent.lock()
    }

    /// Notes the time of a response. After a single slow one, a few fast ones bring the configured limit
    /// back.
    pub fn note(&self, taken: Duration) {
        let mut recent = self.recent.lock();
        *recent = taken.max(*recent / 2);
    }

    pub const fn shortest_timeout(&self) -> Duration {
        self.configured
    }

    pub const fn longest_timeout(&self) -> Duration {
        self.configured.saturating_mul(TIMEOUT_FACTOR_MAX)
    }

    /// The present limit of a call. It has room for the round trips of a new connection with TLS.
    pub fn timeout(&self) -> Duration {
        (self.recent() * 4).clamp(self.shortest_timeout(), self.longest_timeout())
    }

    /// Waits for a call until its limit; `None` if it has not ended then. Its response is still measured if
    /// it comes later.
    pub async fn within_timeout<T: Send + 'static>(
        &self,
        call: BoxFuture<'static, Result<T, CallError>>,
    ) -> Option<Result<T, CallError>> {
        let sent = Instant::now();
        let mut call = Box::pin(self.clone().measure(call));
        tokio::select! {
            biased;
            response = &mut call => return Some(response),
            () = self.until_timeout(sent) => {}
        }

        // An etcd that was slow may be unreachable now, and the next attempts must not wait as long.
        *self.recent.lock() = Duration::ZERO;
        let end = sent + self.longest_timeout();
        task::spawn(async move { drop(timeout_at(end, call).await) });
        None
    }

    /// Runs a call without a limit, and notes its time if it succeeds.
    pub async fn measure<T>(self, call: impl Future<Output = Result<T, CallError>>) -> Result<T, CallError> {
        let sent = Instant::now();
        call.await.inspect(|_| self.note(sent.elapsed()))
    }

    /// Waits until the limit of a call has passed. The response to another call may raise it meanwhile.
    pub async fn until_timeout(&self, sent: Instant) {
        while sent.elapsed() < self.timeout() {
            sleep_until(sent + self.timeout()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_follows_slow_responses_within_its_bounds_and_comes_back() {
        let time = ResponseTime::new(Duration::from_secs(2));
        let timeouts = [5, 500, 1_700, 3_000, 5, 5, 5].map(|taken_ms| {
            time.note(Duration::from_millis(taken_ms));
            time.timeout().as_millis()
        });
        assert_eq!(timeouts, [2_000, 2_000, 6_800, 10_000, 6_000, 3_000, 2_000]);
    }
}
