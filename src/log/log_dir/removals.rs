//! Renames the directories of closed logs, and removes their partitions from the checkpoints, in batches.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::types::{LeaderEpoch, Millis, Offset, TopicId, TopicPartition, random};
use ketcd_base::warn;
use tokio::sync::oneshot;

use super::gate::Permit;
use super::offset_checkpoints::Checkpoint;
use super::on_disk::{read_topic_id, write_topic_id};
use super::strays::SetAside;
use super::{LogDir, strays};
use crate::background::io_threads::Work;
use crate::error::Unusable;
use crate::format::file_names::{DELETE_DIRECTORY_SUFFIX, aside_directory_name};
use crate::format::offset;
use crate::removal_reason::RemovalReason;

/// What happens to a log's directory.
#[derive(Debug, Clone)]
pub(crate) enum Disposal {
    Deleted(Deletion),
    /// Kept as a stray for this reason. The offsets reach from the log start offset to the high watermark.
    Stray(Range<Offset>, &'static str),
}

#[derive(Debug, Clone)]
pub(crate) struct Deletion {
    pub reason: RemovalReason,
    pub offsets: Range<i64>,
    pub delay_ms: Millis,
    /// The unclean election since which this log may not have been compared with a leader's log.
    pub missed_election: Option<LeaderEpoch>,
    pub topic: Option<TopicId>,
}

/// A log whose files are closed and wait for their removal.
#[derive(Debug)]
pub(crate) struct Removal {
    pub partition: TopicPartition,
    pub topic_id: Option<TopicId>,
    /// Keeps the name of the directory from the next log until it is dropped.
    pub name: Box<dyn Debug + Send>,
    pub disposal: Disposal,
    pub done: oneshot::Sender<Result<(), Unusable>>,
}

impl Removal {
    pub fn finish(self, result: Result<(), Unusable>) {
        let Self { name, done, .. } = self;
        // ORDER: free the name before the caller gets the result.
        drop(name);
        // The caller may have dropped the receiver.
        let _ = done.send(result);
    }
}

/// The pending removals of one log directory. One thread at a time runs them, in batches.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    pub queue: Vec<Removal>,
    pub running: bool,
}

impl LogDir {
    /// Queues the removal of a closed log.
    pub fn remove(self: &Arc<Self>, removal: Removal) {
        self.removals.lock().queue.push(removal);
        self.resume_removals();
    }

    /// Runs the queued removals on a storage thread, including those that failed before.
    pub fn resume_removals(self: &Arc<Self>) {
        let mut removals = self.removals.lock();
        if removals.queue.is_empty() || removals.running {
            return;
        }
        removals.running = true;
        drop(removals);
        let log_dir = Arc::clone(self);
        self.storage.run(Work::Remove, move || log_dir.run_removals());
    }

    fn run_removals(&self) {
        loop {
            let together = {
                let mut removals = self.removals.lock();
                removals.running = !removals.queue.is_empty();
                std::mem::take(&mut removals.queue)
            };
            if together.is_empty() {
                return;
            }
            let result = self.check().and_then(|()| {
                self.remove_all(&together).map_err(|error| self.write_error("deletion of logs", error))
            });
            if let Err(error) = &result
                && !matches!(error, Unusable::Offline { .. })
            {
                warn!(logs = together.len(), %error, "logs cannot be deleted yet");
                let mut removals = self.removals.lock();
                if !self.stopped.load(Ordering::Acquire) {
                    // Keep the name reserved: a new log would open the old files. The housekeeping retries.
                    removals.queue.extend(together);
                    removals.running = false;
                    return;
                }
            }
            for removal in together {
                removal.finish(result.clone());
            }
        }
    }

    /// Renames a partition's directory and schedules its removal after `delay_ms`.
    pub(crate) fn delete_partition(
        &self,
        permit: &Permit,
        partition: &TopicPartition,
        delay_ms: Millis,
    ) -> io::Result<()> {
        let unique = random::uuid().simple().to_string();
        let aside = aside_directory_name(partition, &unique, DELETE_DIRECTORY_SUFFIX);
        self.delete_directory(permit, &partition.to_string(), aside, delay_ms)
    }

    /// Deletes a log, or keeps it as a stray if it ends before an unclean election that it has missed. Such a
    /// log may have the only copy of acknowledged records (rule F3).
    fn delete_or_set_aside(&self, partition: &TopicPartition, deletion: Deletion) -> io::Result<()> {
        let Deletion { reason, offsets, delay_ms, missed_election, topic } = deletion;
        let directory = partition.to_string();

        if let Some((election, topic)) = missed_election.zip(topic) {
            let start = offset(offsets.start);
            let Ok(extent) = strays::extent_on_disk(&self.volume, &directory) else {
                return strays::keep(
                    self,
                    partition,
                    start,
                    "it cannot be read, and the leader may lack its records",
                );
            };
            if extent.leader_epoch < election && extent.end > start {
                let stray = topic.of_set_aside(extent.leader_epoch, election);
                let aside = SetAside { partition, topic, stray, start };
                if self.volume.file_size(&aside.directory())?.is_none() {
                    return aside.finish(self, &directory);
                }
                return strays::keep(self, partition, start, "the leader may lack its records");
            }
        }

        let permit = self.permit(partition, reason, offsets).map_err(io::Error::other)?;
        self.delete_partition(&permit, partition, delay_ms)
    }

    /// Renames a log to a stray that remembers its `committed` offsets. A log that has lost its directory
    /// leaves an empty stray, so that a topic which adopts it notices the loss (rule S9).
    fn keep_as_stray(
        &self,
        partition: &TopicPartition,
        topic_id: Option<TopicId>,
        committed: &Range<Offset>,
        why: &str,
    ) -> io::Result<()> {
        let directory = partition.to_string();
        // An earlier attempt may have renamed the directory.
        let is_renamed =
            |id| self.renamed_strays.lock().iter().any(|stray| stray.is_of(id, partition.partition));
        if committed.end > Offset::ZERO && topic_id.is_some_and(|id| !is_renamed(id)) {
            self.volume.create_directory(&directory)?;
        }

        self.restore_topic_id(partition, topic_id)?;
        strays::write_offset(&self.volume, &directory, Checkpoint::HighWatermark, partition, committed.end)?;
        strays::keep(self, partition, committed.start, why)
    }

    /// Writes the topic id of a log again if its file is damaged. Nothing else says whose a stray is.
    fn restore_topic_id(&self, partition: &TopicPartition, id: Option<TopicId>) -> io::Result<()> {
        let directory = partition.to_string();
        match id {
            Some(id) if read_topic_id(&self.volume, &directory)?.is_none() => {
                write_topic_id(&self.volume, &directory, id)
            }
            _ => Ok(()),
        }
    }

    /// Renames the directories and removes the partitions from the checkpoints. Idempotent.
    fn remove_all(&self, removals: &[Removal]) -> io::Result<()> {
        // ORDER: the high watermarks first: a start that finds one without a directory takes the log for
        // lost, and gives its offsets to a new topic of that name. A full disk must not keep the files that
        // fill it: then this is only done by the last step.
        let _ =
            self.forget_kind(Checkpoint::HighWatermark, removals.iter().map(|removal| &removal.partition));
        for Removal { partition, topic_id, disposal, .. } in removals {
            let renamed = match disposal {
                Disposal::Deleted(deletion) => self.delete_or_set_aside(partition, deletion.clone()),
                Disposal::Stray(committed, why) => self.keep_as_stray(partition, *topic_id, committed, why),
            };
            if_present(renamed)?;
            self.root_dirty.store(true, Ordering::Release);
        }
        self.sync_root()?;
        // ORDER: rename first. The other offsets are harmless without a log: the next log of that name waits
        // until they are removed.
        self.forget(removals.iter().map(|removal| &removal.partition))
    }
}
