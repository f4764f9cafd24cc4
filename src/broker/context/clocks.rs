//! Compares this broker's wall clock with those that the others report in the probes of their links
//! (rule S15).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::info;
use ketcd_base::types::clock::{JUMP_COUNTS_AFTER, are_equal};
use ketcd_base::types::{BrokerId, Millis, Moment};
use ketcd_client::reports::{Message, Problem, ProblemKind};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::BrokerContext;

/// Pause between two comparisons. A broker without others compares its clock only with its past.
const PACE: Duration = Duration::from_secs(5);
/// The time in a slower response is too uncertain.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(3);
/// A clock that was not read for this long causes no warning: a virtual machine that was suspended has only
/// such readings.
const RECENT: Duration = Duration::from_secs(15);

/// The clocks of the other brokers. Each counts while its broker is registered, and at least for
/// [`JUMP_COUNTS_AFTER`]. So neither a broken link nor a restart changes the median.
#[derive(Default)]
pub(super) struct OtherClocks(Mutex<BTreeMap<BrokerId, Reading>>);

struct Reading {
    /// See [`ketcd_base::types::Clock::boot_ms`].
    boot_ms: Millis,
    /// How far this broker's clock was ahead of it.
    ahead_ms: Millis,
    at: Moment,
}

/// Compares the clocks until `stop`.
pub async fn run(cx: Arc<BrokerContext>, stop: CancellationToken) {
    cx.compare_clocks();
    let mut was_certain = true;
    while stop.run_until_cancelled(tokio::time::sleep(PACE)).await.is_some() {
        cx.compare_clocks();

        let is_certain = are_equal(cx.clock.earliest_ms(), cx.clock.latest_ms());
        if was_certain && !is_certain {
            info!(
                jump_counts_after_s = JUMP_COUNTS_AFTER.as_secs(),
                "the time has jumped, or no second clock confirms it: records and offsets expire by the \
                 earlier time"
            );
        }
        was_certain = is_certain;
    }
}

impl BrokerContext {
    /// Notes the time in a broker's response to a request that was sent at `sent`.
    pub(crate) fn note_clock(&self, broker: BrokerId, now_ms: Millis, sent: Moment) {
        let at = self.clock.moment();
        if at - sent <= ROUND_TRIP_MAX {
            let ahead_ms = self.clock.now_ms().saturating_sub(now_ms);
            self.other_clocks
                .0
                .lock()
                .insert(broker, Reading { boot_ms: self.clock.boot_ms(now_ms), ahead_ms, at });
            self.compare_clocks();
        }
    }

    fn compare_clocks(&self) {
        let now = self.clock.moment();
        let image = self.image();
        let is_only_broker = image.broker_meta.keys().all(|id| *id == self.id());

        let mut readings = self.other_clocks.0.lock();
        readings.retain(|broker, reading| {
            image.brokers.contains_key(broker) || now < reading.at + JUMP_COUNTS_AFTER
        });
        self.clock.compare(readings.values().map(|reading| reading.boot_ms), is_only_broker);

        let recent = readings.iter().filter(|(_, reading)| now < reading.at + RECENT);
        let ahead_ms: Vec<_> = recent.map(|(broker, reading)| (*broker, reading.ahead_ms)).collect();
        self.health.set(ProblemKind::ClockDiffers, warning(&ahead_ms));
        self.health.set(ProblemKind::ClockJumped, self.clock.jump_counts_in().map(jump_warning));
    }
}

fn jump_warning(counts_in: Duration) -> Problem {
    Message {
        fact: "the time has jumped, or this broker was stopped for long",
        consequence: &format!(
            "for another {} s, records and offsets expire by the earlier time",
            counts_in.as_secs()
        ),
        repair: "wait if the clock is right. Otherwise correct it before then",
    }
    .of(ProblemKind::ClockJumped, 1)
}

/// A broker warns of its own clock unless a majority has the same time, itself included.
fn warning(ahead_ms: &[(BrokerId, Millis)]) -> Option<Problem> {
    let differing: Vec<_> = ahead_ms.iter().filter(|(_, ms)| !are_equal(*ms, 0)).collect();
    if differing.len() * 2 <= ahead_ms.len() {
        return None;
    }

    let (broker, ms) = differing.first()?;
    let direction = if *ms > 0 { "ahead of" } else { "behind" };
    let problem = Message {
        fact: &format!("its clock is {} s {direction} that of broker {broker}", ms.unsigned_abs() / 1_000),
        consequence: "records and offsets expire by the median of the clocks, or by the earlier of two",
        repair: "synchronize the clocks, for example with NTP",
    }
    .of(ProblemKind::ClockDiffers, 1);
    Some(problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broker_outside_of_the_majority_warns() {
        let warning = |ahead_ms: &[Millis]| {
            warning(&(2..).map(BrokerId).zip(ahead_ms.iter().copied()).collect::<Vec<_>>())
        };
        assert_eq!(warning(&[]), None);
        assert_eq!(warning(&[60_000, 500]), None);
        assert!(warning(&[60_000, 60_500]).unwrap().text.contains("60 s ahead of that of broker 2"));
        assert!(warning(&[-60_000]).unwrap().text.contains("60 s behind"));
    }
}
