//! Completes or restarts the moves of logs that a crash or a stop interrupted.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use ketcd_base::types::{LeaderEpoch, TopicId, TopicPartition};
use ketcd_base::{error, info};
use uuid::Uuid;

use super::switch::{MovedLog, Unfinished};
use super::thread::Moves;
use crate::format::file_names::{
    FUTURE_DIRECTORY_SUFFIX, MOVED_DIRECTORY_SUFFIX, REFUSED_COPY, STRAY_DIRECTORY_SUFFIX, partition_of,
};
use crate::format::offset;
use crate::log_dir::LogDir;
use crate::log_dir::on_disk::{Found, read_topic_id};
use crate::log_dir::strays::{Extent, RenamedStray, extent_on_disk};

/// The interrupted moves that a start finds.
#[derive(Debug, Default)]
pub struct Interrupted {
    /// Logs with an incomplete copy, and the ids of their target directories.
    begun: Vec<(TopicPartition, Uuid)>,
    /// The directories of the incomplete copies.
    copies: Vec<(Arc<LogDir>, String)>,
    /// Complete copies.
    unfinished: Vec<Unfinished>,
}

impl Interrupted {
    /// Adds a directory that belongs to a move.
    pub fn add(&mut self, log_dir: &Arc<LogDir>, name: String) {
        if name.ends_with(MOVED_DIRECTORY_SUFFIX) {
            self.unfinished.push(Unfinished { name, log_dir: Arc::clone(log_dir) });
            return;
        }
        let partition = partition_of(&name, FUTURE_DIRECTORY_SUFFIX);
        self.begun.extend(partition.map(|partition| (partition, log_dir.directory_id)));
        self.copies.push((Arc::clone(log_dir), name));
    }

    /// Replaces logs with their complete copies. After an I/O error the next start tries again.
    pub fn finish(&mut self, log_dirs: &[Arc<LogDir>], found: &mut HashMap<TopicPartition, Found>) {
        for copy in self.unfinished.drain(..) {
            let directory = copy.log_dir.path().join(&copy.name);
            match finish(&copy, log_dirs) {
                Ok(Some((partition, topic_id))) => {
                    info!(
                        %partition, directory = %copy.log_dir.path().display(),
                        "the interrupted move of a log is complete"
                    );
                    found.insert(partition, Found { log_dir: copy.log_dir, topic_id, end: None });
                }
                Ok(None) => {
                    error!(
                        directory = %directory.display(),
                        "the copy of a log is older than the log, or its partition is unknown: the copy is \
                         not used"
                    );
                }
                Err(error) => {
                    error!(
                        directory = %directory.display(), %error,
                        "the interrupted move of a log cannot be completed"
                    );
                }
            }
        }
    }

    /// The moves that start again when their logs are opened.
    pub fn into_moves(self) -> Arc<Moves> {
        let moves = Moves::after(self.copies);
        for (partition, directory) in self.begun {
            moves.prefer(&partition, directory);
        }
        Arc::new(moves)
    }
}

/// Completes one move. Returns the partition and its topic id, or `None` if the copy must not replace the
/// log.
fn finish(
    copy: &Unfinished,
    log_dirs: &[Arc<LogDir>],
) -> io::Result<Option<(TopicPartition, Option<TopicId>)>> {
    let Some((partition, moved)) = copy.note()? else { return Ok(None) };
    let mut olds = Vec::new();
    for log_dir in log_dirs {
        if log_dir.volume.file_size(&partition.to_string())?.is_some() {
            let refused = log_dir.volume.read(&format!("{partition}/{REFUSED_COPY}"))?;
            if refused.is_some_and(|name| name == copy.name.as_bytes()) {
                // The log had all records of the copy, and has been written since.
                copy.log_dir.remove_copy(&copy.name);
                return Ok(None);
            }
            if is_newer(log_dir, &partition, copy, &moved)? {
                keep_as_stray(copy)?;
                return Ok(None);
            }
            olds.push(Arc::clone(log_dir));
        }
    }
    let topic_id = read_topic_id(&copy.log_dir.volume, &copy.name)?;
    copy.finish(&partition, &moved, &olds)?;
    Ok(Some((partition, topic_id)))
}

/// Whether the log in this directory was used after the copy was made: the disk with the copy was missing at
/// an earlier start.
fn is_newer(
    log_dir: &LogDir,
    partition: &TopicPartition,
    copy: &Unfinished,
    moved: &MovedLog,
) -> io::Result<bool> {
    let name = partition.to_string();
    if read_topic_id(&log_dir.volume, &name)? != read_topic_id(&copy.log_dir.volume, &copy.name)? {
        return Ok(true);
    }
    let copied = Extent { leader_epoch: LeaderEpoch(moved.leader_epoch), end: offset(moved.log_end) };
    Ok(extent_on_disk(&log_dir.volume, &name)? > copied)
}

fn keep_as_stray(copy: &Unfinished) -> io::Result<()> {
    let kept = copy.name.strip_suffix(MOVED_DIRECTORY_SUFFIX).unwrap_or(&copy.name);
    let stray = format!("{kept}{STRAY_DIRECTORY_SUFFIX}");
    copy.log_dir.volume.rename(&copy.name, &stray)?;
    copy.log_dir.renamed_strays.lock().push(RenamedStray::read(&copy.log_dir.volume, stray));
    Ok(())
}
