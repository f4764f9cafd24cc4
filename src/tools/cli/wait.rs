//! Waiting for a cluster, with a time limit.

use std::time::Duration;

use super::exit::{Exit, Outcome};
use crate::types::Clock;

/// The first pause between two attempts. Each is twice as long as the one before, up to the longest.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Repeats `attempt` for at most `limit` while it fails with a temporary error or, if there is a limit, with an unreachable broker.
pub async fn retry<T>(limit: Option<Duration>, mut attempt: impl AsyncFnMut() -> Outcome<T>) -> Outcome<T> {
    let clock = Clock::system();
    let begun = clock.elapsed();
    let mut pause = PAUSE_MIN;
    loop {
        let error = match attempt().await {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        let may_pass = error.exit == Exit::Temporary || error.exit == Exit::Unreachable && limit.is_some();
        if !may_pass || limit.is_some_and(|limit| clock.elapsed().saturating_sub(begun) >= limit) {
            return Err(error);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}
