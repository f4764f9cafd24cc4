//! Ends expired leases.

use std::time::Duration;

use super::service::Service;

/// Maximum sleep while there are leases. After a suspend of the machine the clock of the leases has advanced,
/// but timers have not.
const LONGEST_SLEEP: Duration = Duration::from_millis(500);
/// The sleep without leases. A grant wakes the task earlier.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);

/// Runs until the store closes.
pub async fn run(service: Service) {
    loop {
        let next = service.state.read().0.leases.next_deadline();
        let now = service.clock.moment();
        let wait = next.map_or(IDLE_SLEEP, |deadline| (deadline - now).min(LONGEST_SLEEP));
        if !wait.is_zero() {
            tokio::select! {
                biased;
                () = service.closing.cancelled() => return,
                () = service.leases_changed.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
            continue;
        }
        if service.submit(|execution| execution.expire()).await.is_err()
            && service.closing.run_until_cancelled(tokio::time::sleep(LONGEST_SLEEP)).await.is_none()
        {
            return;
        }
    }
}
