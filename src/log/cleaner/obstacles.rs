//! Remembers the logs whose cleaning has failed, so that they do not keep the cleaner from the other logs.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ketcd_base::debug;
use ketcd_base::types::{Moment, TopicPartition};
use parking_lot::Mutex;

use crate::partition_log::Log;
use crate::segment::{BlockingIo, Segment};

/// The time until the next try for a log that could not be cleaned, for example because its disk was full.
const RETRY_AFTER: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub struct Obstacles {
    /// Bound: the compacted logs that exist. The pointer tells the log from a later log with the same name.
    logs: Mutex<HashMap<TopicPartition, (Weak<Log>, Obstacle)>>,
}

#[derive(Debug)]
enum Obstacle {
    /// The log is tried again at this time.
    Until(Moment),
    /// The log cannot be cleaned as long as it has this segment.
    BadSegment(Weak<Segment>),
}

impl Obstacles {
    /// Leaves the log alone for a while.
    pub fn postpone(&self, log: &Arc<Log>) {
        self.add(log, Obstacle::Until(log.log_dir().clock.moment() + RETRY_AFTER));
    }

    /// Leaves the log alone until the segment at `base` is replaced. Also checks that segment, so that
    /// damaged records are reported, and then replaced from another replica.
    pub fn skip(&self, log: &Arc<Log>, base: i64) {
        let segments = log.segments().unwrap_or_default();
        let Some(bad) = segments.iter().find(|segment| segment.base_offset() == base) else {
            return self.postpone(log);
        };

        let end = bad.size_bytes();
        let opened = log.retry(|| bad.map(end, end));
        let checked = opened.and_then(|_| log.provide(BlockingIo::Check(Arc::clone(bad), 0..end)));
        if let Err(error) = checked {
            debug!(partition = %log.partition(), %error, "a segment cannot be checked");
        }
        self.add(log, Obstacle::BadSegment(Arc::downgrade(bad)));
    }

    /// Forgets the obstacles that have ended, and returns the partitions that still have one.
    pub fn remaining(&self) -> HashSet<TopicPartition> {
        let mut logs = self.logs.lock();
        logs.retain(|_, (log, obstacle)| log.upgrade().is_some_and(|log| obstacle.holds_for(&log)));
        logs.keys().cloned().collect()
    }

    /// Returns the partitions that have a segment which cannot be cleaned.
    pub fn uncleanable(&self) -> HashSet<TopicPartition> {
        let logs = self.logs.lock();
        let bad = logs.iter().filter(|(_, (_, obstacle))| matches!(obstacle, Obstacle::BadSegment(_)));
        bad.map(|(partition, _)| partition.clone()).collect()
    }

    fn add(&self, log: &Arc<Log>, obstacle: Obstacle) {
        self.logs.lock().insert(log.partition().clone(), (Arc::downgrade(log), obstacle));
    }
}

impl Obstacle {
    fn holds_for(&self, log: &Log) -> bool {
        if log.is_removed() {
            return false;
        }
        match self {
            Self::Until(until) => log.log_dir().clock.moment() < *until,
            // A closed log has no list of its segments, so it may still have the bad one.
            Self::BadSegment(bad) => log
                .segments()
                .is_none_or(|all| all.iter().any(|one| std::ptr::eq(bad.as_ptr(), Arc::as_ptr(one)))),
        }
    }
}
