//! Waiting for a cluster, with a time limit.

use std::time::Duration;

use ketcd_base::types::{Backoff, Clock, Moment};

use super::error::{Error, ErrorKind, Outcome};

/// The pauses between two attempts.
const BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// Repeats `attempt` for at most `limit` while it fails with a temporary error or, if there is a limit, with
/// an unreachable broker.
pub async fn retry<T>(limit: Option<Duration>, mut attempt: impl AsyncFnMut() -> Outcome<T>) -> Outcome<T> {
    let mut attempts = Attempts::start(limit);
    loop {
        match attempt().await {
            Ok(result) => return Ok(result),
            Err(error) => attempts.pause_after(error).await?,
        }
    }
}

/// Repeats `attempt` with [`retry`], for requests that can fail over to another broker. A single attempt at a
/// silent host takes the whole `limit`, so if the last error is an unreachable broker, one more attempt is
/// made for the broker that replaces it.
pub async fn retry_with_failover<T>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Outcome<T>,
) -> Outcome<T> {
    match retry(Some(limit), &mut attempt).await {
        Err(error) if error.kind == ErrorKind::Unreachable => attempt().await,
        ended => ended,
    }
}

/// The part of [`retry`] that is compiled once for all its callers.
struct Attempts {
    limit: Option<Duration>,
    begun: Moment,
    failures: u32,
}

impl Attempts {
    fn start(limit: Option<Duration>) -> Self {
        Self { limit, begun: Clock::system().moment(), failures: 0 }
    }

    /// Waits until the next attempt. Returns the error if there is to be none.
    async fn pause_after(&mut self, error: Error) -> Outcome {
        let may_pass = error.kind == ErrorKind::Temporary
            || error.kind == ErrorKind::Unreachable && self.limit.is_some();
        let waited = Clock::system().moment() - self.begun;
        if !may_pass || self.limit.is_some_and(|limit| waited >= limit) {
            return Err(error);
        }

        self.failures += 1;
        tokio::time::sleep(BACKOFF.after(self.failures)).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn successor_of_a_broker_that_took_all_the_time_is_asked() {
        let mut answers = vec![Ok(()), Err(Error::new(ErrorKind::Unreachable, "no response"))];
        let retried = retry_with_failover(Duration::ZERO, async || answers.pop().unwrap());
        assert_eq!(retried.now_or_never(), Some(Ok(())));
    }
}
