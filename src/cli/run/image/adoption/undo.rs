//! `KETCD_ADOPT=undo`: gives an adopted volume back to Apache Kafka, with what Kafka had at its stop.
//!
//! Each log directory needs only one rename, so the command deletes no record, and can be repeated after a
//! kill.

use std::io;
use std::path::{Path, PathBuf};

use ketcd_adoption::new_directory::remove_if_empty;
use ketcd_base::sys::files::read;
use ketcd_base::sys::{DirectoryLock, Volume};
use ketcd_log::adopt::OldDirectory;

use super::directories::{FOLDER, LogDirectories, cannot_write, identity, is_of_kafka};
use crate::prelude::*;

/// The folder in Kafka's log directory that keeps ketcd's earlier folders. Kafka refuses a folder whose name
/// is not the name of a log, but its log manager skips all logs of the topic `__cluster_metadata`. Only
/// `__cluster_metadata-0` has a meaning for KRaft. The suffix keeps ketcd from reading the folder as a log.
const SET_ASIDE: &str = "__cluster_metadata-0.ketcd-future";

pub fn run(directories: &LogDirectories) -> Outcome {
    let mut locks = Vec::new();
    for directory in directories.iter() {
        let folder = directory.join(FOLDER);
        remove_if_empty(&folder).map_err(|error| cannot_write(directory, &error))?;
        locks.extend([lock(directory)?, lock(&folder)?]);
    }
    directories.iter().try_for_each(check_kafka_can_return)?;

    for directory in directories.iter().filter(|directory| read::exists(&directory.join(FOLDER))) {
        let kept = set_aside(directory).map_err(|error| cannot_write(directory, &error))?;
        message!("moved {} to {}", directory.join(FOLDER).display(), kept.display());
    }

    message!("Kafka can start on {directories} again, with the topics and offsets that it had at its stop.");
    for kept in directories.iter().map(|it| it.join(SET_ASIDE)).filter(|kept| read::exists(kept)) {
        message!(
            "Kafka will NOT have the records that ketcd has accepted. They stay in {} until you delete it.",
            kept.display()
        );
    }
    Ok(())
}

fn lock(directory: &Path) -> Outcome<DirectoryLock> {
    let lock =
        DirectoryLock::take_to_read(directory).map_err(|error| Error::cannot_read(directory, &error))?;
    lock.ok_or_else(|| {
        Error::failure("a broker uses this directory")
            .at(directory.display())
            .help("stop it first: docker compose stop SERVICE")
    })
}

fn check_kafka_can_return(directory: &Path) -> Outcome {
    let folder = directory.join(FOLDER);
    if is_of_kafka(directory) && identity(directory).is_some() && has_adopted_logs(&folder)? {
        return Ok(());
    }

    let error = if read::exists(&folder) {
        Error::failure("Kafka cannot return, because its logs in this directory were removed")
    } else {
        Error::failure("this is not a log directory of Apache Kafka, so it cannot be given back")
            .help("the command needs the volumes and the log.dirs that Kafka had")
    };
    Err(error
        .at(directory.display())
        .help("to move ketcd's records to Kafka, see docs/migration.md#go-back-to-kafka-with-a-stop"))
}

/// Whether Kafka still has all logs that were adopted into `folder`. Kafka would serve a missing log as an
/// empty partition.
fn has_adopted_logs(folder: &Path) -> Outcome<bool> {
    let recorded = OldDirectory::read_all(folder).map_err(|error| Error::cannot_read(folder, &error))?;
    let has_logs = |old: &OldDirectory| old.logs.iter().all(|name| read::exists(&old.path.join(name)));
    Ok(recorded.unwrap_or_default().iter().all(has_logs))
}

/// Moves ketcd's folder beside the folders of earlier attempts, and returns its new path.
fn set_aside(directory: &Path) -> io::Result<PathBuf> {
    let volume = Volume::open_existing(directory)?;
    volume.create_directory(SET_ASIDE)?;

    let mut names = (1..=u32::MAX).map(|number| format!("{SET_ASIDE}/attempt-{number}"));
    let name = names.find(|name| !read::exists(&directory.join(name))).ok_or(io::ErrorKind::AlreadyExists)?;
    volume.rename(FOLDER, &name)?;
    volume.sync_directory(SET_ASIDE)?;
    volume.sync_directory("")?;
    Ok(directory.join(name))
}
