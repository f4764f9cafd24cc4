//! The copy of one partition between two leaders.
//!
//! The supervisor creates a job after an inspection, and hands it to a lane. Either of them may end the job.
//! A job never continues after that: the next inspection makes a new one. A Produce request of the old job
//! may still arrive, which is harmless, because the mirror accepts batches only at its end.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ketcd_base::types::TopicId;
use ketcd_base::types::mirror::{MirrorMark, Stop};
use ketcd_operations::Error;
use parking_lot::Mutex;

use super::cursor::Cursor;
use super::tombstones::TombstoneRetention;
use crate::fetch::Place;

/// What the jobs of one mirror share.
#[derive(Debug, Default)]
pub struct SharedTopic {
    pub tombstone_retention: Mutex<TombstoneRetention>,
    pub copied_bytes: AtomicU64,
    pub copied_records: AtomicU64,
}

/// The leaders between which a partition is copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    pub source: Place,
    pub source_address: String,
    pub target: Place,
    pub target_address: String,
}

/// Why a job has ended.
#[derive(Debug, Clone)]
pub enum Ending {
    /// The supervisor has taken the partition back, for example because a leader has changed.
    Recalled,
    Failed(Error),
    Stopped(Stop),
}

#[derive(Debug)]
pub struct Job {
    pub topic: Arc<SharedTopic>,
    /// The id of the source's topic as the mark has it.
    pub source_topic_id: Option<TopicId>,
    pub route: Route,
    pub cursor: Mutex<Cursor>,
    ending: Mutex<Option<Ending>>,
}

impl Job {
    pub const fn new(topic: Arc<SharedTopic>, mark: &MirrorMark, route: Route, cursor: Cursor) -> Self {
        Self {
            topic,
            source_topic_id: mark.source_topic_id,
            route,
            cursor: Mutex::new(cursor),
            ending: Mutex::new(None),
        }
    }

    /// Ends the job. The first reason counts.
    pub fn end(&self, ending: Ending) {
        self.ending.lock().get_or_insert(ending);
    }

    pub fn ending(&self) -> Option<Ending> {
        self.ending.lock().clone()
    }

    pub fn is_running(&self) -> bool {
        self.ending.lock().is_none()
    }
}
