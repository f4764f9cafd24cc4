//! What a running copy shows on a terminal and in its metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::Millis;
use ketcd_base::types::mirror::MirrorMark;
use parking_lot::Mutex;

use super::copy::{TopicCopy, synced_ms};
use super::job::{Job, SharedTopic};
use crate::groups::Ends;

/// The state of one mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicProgress {
    pub topic: String,
    pub partitions: usize,
    /// The partitions that an operator must look at.
    pub stopped: usize,
    /// The partitions that are not copied now, for example because a broker is down.
    pub waiting: usize,
    /// The offsets that are yet to be copied, as far as the source was last heard.
    pub lag: i64,
    /// The offsets that the source has deleted before they were copied.
    pub lost: i64,
    /// What this process has copied.
    pub copied_bytes: u64,
    pub copied_records: u64,
    /// The mirror has all records that the source had at this time.
    pub synced_ms: Millis,
}

/// A view of a running copy. Its clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    topics: Arc<Mutex<BTreeMap<String, Published>>>,
    /// The bytes and the records that were copied to mirrors which this process no longer copies.
    retired: Arc<Mutex<(u64, u64)>>,
    /// The number of problems that each part of the copy has.
    problems: Arc<Mutex<BTreeMap<&'static str, usize>>>,
}

/// A mirror as of the supervisor's last round. The jobs go on between the rounds.
#[derive(Debug)]
pub(super) struct Published {
    mark: MirrorMark,
    shared: Arc<SharedTopic>,
    jobs: Vec<(i32, Option<Arc<Job>>)>,
}

impl Published {
    pub fn new(mark: MirrorMark, copy: &TopicCopy) -> Self {
        let jobs = copy.jobs().map(|(index, job)| (index, job.cloned())).collect();
        Self { mark, shared: Arc::clone(&copy.shared), jobs }
    }

    fn progress(&self, topic: &str) -> TopicProgress {
        let unstopped = self.jobs.iter().filter(|(index, _)| !self.mark.stopped.contains_key(index));
        let is_running = |job: &Option<Arc<Job>>| job.as_ref().is_some_and(|job| job.is_running());
        let synced_ms = synced_ms(self.jobs.iter().map(|(_, job)| job.as_ref()));
        TopicProgress {
            topic: topic.to_owned(),
            partitions: self.jobs.len(),
            stopped: self.mark.stopped.len(),
            waiting: unstopped.clone().filter(|(_, job)| !is_running(job)).count(),
            lag: unstopped.filter_map(|(_, job)| Some(job.as_ref()?.cursor.lock().lag())).sum(),
            lost: self.mark.lost.values().flatten().map(|offsets| offsets.end - offsets.start).sum(),
            copied_bytes: self.shared.copied_bytes.load(Ordering::Relaxed),
            copied_records: self.shared.copied_records.load(Ordering::Relaxed),
            synced_ms: synced_ms.unwrap_or(self.mark.synced_ms),
        }
    }
}

impl Progress {
    /// The mirrors that this process copies, sorted by name.
    pub fn topics(&self) -> Vec<TopicProgress> {
        self.topics.lock().iter().map(|(topic, published)| published.progress(topic)).collect()
    }

    /// The bytes and the records that this process has copied to mirrors which were promoted or deleted
    /// since.
    pub fn retired(&self) -> (u64, u64) {
        *self.retired.lock()
    }

    /// The number of problems that were reported and still last.
    pub fn problems(&self) -> usize {
        self.problems.lock().values().sum()
    }

    /// The high watermarks of the partitions that are being copied.
    pub(super) fn ends(&self) -> Ends {
        let topics = self.topics.lock();
        let jobs = topics.values().flat_map(|published| &published.jobs).filter_map(|(_, job)| job.as_ref());
        let running = jobs.filter(|job| job.is_running());
        running.map(|job| (job.route.target.key(), job.cursor.lock().mirror_end())).collect()
    }

    pub(super) fn publish(&self, topics: BTreeMap<String, Published>) {
        let mut current = self.topics.lock();
        for (topic, old) in std::mem::replace(&mut *current, topics) {
            if !current.get(&topic).is_some_and(|new| Arc::ptr_eq(&new.shared, &old.shared)) {
                let mut retired = self.retired.lock();
                retired.0 += old.shared.copied_bytes.load(Ordering::Relaxed);
                retired.1 += old.shared.copied_records.load(Ordering::Relaxed);
            }
        }
    }

    /// Sets the number of problems that one `part` of the copy has.
    pub fn set_problems(&self, part: &'static str, count: usize) {
        self.problems.lock().insert(part, count);
    }
}
