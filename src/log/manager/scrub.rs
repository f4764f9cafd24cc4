//! Rereads all segments regularly, so that damage is found while other replicas still have the records
//! (`log.scrub.*`).
//!
//! One thread checks one log after the other, at most at the configured rate. A file stores the progress, so
//! that a pass continues after a restart.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ketcd_base::debug;
use ketcd_base::types::Millis;
use ketcd_base::types::throttle::Throttle;
use serde::{Deserialize, Serialize};

use super::LogDirsInner;
use crate::background::stop_signal::Stop;
use crate::format::file_names::SCRUB_PROGRESS;
use crate::partition_log::Log;

/// Time between two checks whether a pass is due.
const ROUND: Duration = Duration::from_secs(1);
/// Pause after each log, because opening many idle logs costs time too.
const PAUSE: Duration = Duration::from_millis(50);

/// The progress of the scrub, in a file of the first log directory.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Progress {
    /// When the last pass ended.
    ended_ms: Millis,
    /// Directory name of the last partition that this pass has checked.
    after: Option<String>,
}

impl Progress {
    /// Whether a pass must begin or go on. If the last one ended in the future, the clock was wrong.
    fn is_due(&self, now: Millis, interval_ms: Millis) -> bool {
        let age = now.saturating_sub(self.ended_ms);
        self.after.is_some() || !(0..interval_ms).contains(&age)
    }
}

/// Runs until `stop` is set or the directories are dropped.
pub(crate) fn serve(shared: &Weak<LogDirsInner>, stop: &Stop) {
    let mut progress = None;
    // The rest of the pass, the next one last.
    let mut rest: Option<Vec<Weak<Log>>> = None;
    let mut throttle = Throttle::default();
    let mut pause = ROUND;
    while !stop.wait(pause) {
        let Some(all) = shared.upgrade() else { return };
        let options = all.options.scrub;
        let now = all.clock.now_ms();
        let progress = progress.get_or_insert_with(|| read_progress(&all));
        pause = ROUND;
        if options.interval_ms <= 0 || !progress.is_due(now, options.interval_ms) {
            continue;
        }
        let logs = rest.get_or_insert_with(|| logs_after(&all, progress.after.as_deref()));
        let Some(log) = std::iter::from_fn(|| logs.pop()).find_map(|log| log.upgrade()) else {
            rest = None;
            *progress = Progress { ended_ms: now, after: None };
            write_progress(&all, progress);
            continue;
        };
        // Release the directories before the work: they may be closed meanwhile.
        drop(all);
        let mut moved = |bytes: u32| {
            let rate = options.bytes_per_second as f64;
            let wait = throttle.add(f64::from(bytes), rate, log.log_dir().clock.moment());
            !stop.wait(wait)
        };
        if !scrub(&log, stop, &mut moved) {
            return;
        }
        progress.after = Some(log.directory());
        if let Some(all) = shared.upgrade() {
            write_progress(&all, progress);
        }
        pause = PAUSE;
    }
}

/// The logs with records after the one called `after`, in the reverse order of their names.
fn logs_after(shared: &LogDirsInner, after: Option<&str>) -> Vec<Weak<Log>> {
    let logs = shared.logs.lock();
    let recovered = logs.values().filter(|log| log.is_recovered() && log.size_bytes() > 0);
    let named = recovered.map(|log| (log.directory(), log));
    let mut later: Vec<_> =
        named.filter(|(name, _)| after.is_none_or(|after| name.as_str() > after)).collect();
    later.sort_unstable_by(|(a, _), (b, _)| b.cmp(a));
    later.into_iter().map(|(_, log)| Arc::downgrade(log)).collect()
}

/// Checks the segments of a log. `moved` waits as long as the rate requires. Returns `false` if the broker
/// stops.
pub(crate) fn scrub(log: &Arc<Log>, stop: &Stop, moved: &mut impl FnMut(u32) -> bool) -> bool {
    if matches!(log.open_and_wait(stop), Some(Ok(())))
        && let Err(error) = log.scrub(0..i64::MAX, moved)
    {
        debug!(partition = %log.partition(), %error, "the scrub of a log has ended early");
    }
    !stop.is_set()
}

fn read_progress(shared: &LogDirsInner) -> Progress {
    let read = shared.log_dirs.first().and_then(|log_dir| log_dir.volume.read(SCRUB_PROGRESS).ok()?);
    // Without the file a pass begins now.
    read.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

fn write_progress(shared: &LogDirsInner, progress: &Progress) {
    let Some(log_dir) = shared.log_dirs.first().filter(|log_dir| log_dir.check().is_ok()) else { return };
    let written = serde_json::to_vec(progress)
        .map_err(std::io::Error::from)
        .and_then(|bytes| log_dir.volume.write_rebuildable(SCRUB_PROGRESS, &bytes));
    if let Err(error) = written {
        debug!(%error, "cannot write the progress of the scrub");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_is_due_after_the_interval_or_if_the_last_one_ended_in_the_future() {
        let ended = |ended_ms| Progress { ended_ms, after: None };
        let due = [900, 901, 1000, 1001].map(|ended_ms| ended(ended_ms).is_due(1000, 100));
        assert_eq!(due, [true, false, false, true]);
    }
}
