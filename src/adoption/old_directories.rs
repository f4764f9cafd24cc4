//! The old directories after an adoption: whether a broker has used them again, and `--remove-old`.

use std::io;
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;
use ketcd_base::sys::{DirectoryLock, Volume};
use ketcd_base::types::BrokerId;
use ketcd_log::adopt::{OldDirectory, directory_id, directory_ids_of_broker, only_used_by_kafka};
use ketcd_metadata::backup;
use ketcd_operations::prelude::*;

use super::plan::Plan;
use super::reporter::Reporter;

/// Describes in the new log directory `new` the old directories whose logs it has got. The first log
/// directory of a broker also describes the old directories without logs.
pub fn record(plan: &Plan, broker: BrokerId, new: &Path) -> io::Result<()> {
    let first = plan.disks.log_dirs(broker).into_iter().next();
    let mut directories = Vec::new();
    for old in plan.original.directories_of(broker) {
        if plan.disks.log_dir_for(old).or_else(|| first.clone()).as_deref() == Some(new) {
            let here = plan.logs().filter(|(directory, _)| directory.path() == old.path());
            let logs = here.map(|(_, log)| log.partition.to_string()).collect();
            directories.push(OldDirectory::new(old.path(), logs)?);
        }
    }
    OldDirectory::write_all(&directories, new)
}

fn recorded(data: &Path) -> Outcome<Option<Vec<OldDirectory>>> {
    OldDirectory::read_all(data).map_err(|error| Error::cannot_read(data, &error))
}

/// Fails if `is_changed` says that a broker has used the `old` directory since it was adopted into `data`.
fn check_unchanged(
    old: &OldDirectory,
    data: &Path,
    is_changed: fn(&OldDirectory) -> io::Result<bool>,
) -> Outcome {
    if !is_changed(old).map_err(|error| Error::cannot_read(&old.path, &error))? {
        return Ok(());
    }

    let by_hand = if read::is_within(data, &old.path) {
        "delete the old partitions' folders yourself, but NOT the old directory, which contains the new one"
    } else {
        "delete the old directory yourself"
    };
    let data = data.display();
    Err(Error::failure(format!(
        "a broker has used this directory since it was adopted: it may have records that {data} lacks"
    ))
    .at(old.path.display())
    .help(format!("keep {data}: only it has the records that ketcd has got"))
    .help(format!("if no client has written to the old broker since, you can {by_hand}"))
    .help("another adoption needs a new directory, and an empty etcd"))
}

/// Fails unless `data` has what the `present` directories have.
pub fn check_adopted(data: &Path, present: &[PathBuf]) -> Outcome {
    // The advice below would delete Kafka's records.
    if only_used_by_kafka(data).is_some() {
        return Err(Error::failure("the new directory is a log directory of Kafka")
            .at(data.display())
            .help("name a directory beside it, on the same mount: --data NEW"));
    }

    match (recorded(data)?, present.first()) {
        (Some(directories), _) => {
            directories.iter().try_for_each(|old| check_unchanged(old, data, OldDirectory::was_used_again))
        }
        (None, None) => Ok(()),
        (None, Some(old)) => Err(Error::failure(format!(
            "the new directory is in use, and was not adopted from {}",
            old.display()
        ))
        .at(data.display())
        .help("remove it if you do not need its records, and begin with an empty etcd")),
    }
}

/// Deletes the old copies of the logs that were adopted into `new`. Unless `is_confirmed`, it only counts
/// them. The logs that were left out stay.
pub fn remove(new: &[PathBuf], is_confirmed: bool, reporter: &dyn Reporter) -> Outcome {
    check_served(new)?;

    // ORDER: all directories are checked before the first is deleted, because Kafka needs them together.
    let mut directories = Vec::new();
    for data in new {
        for old in recorded(data)?.unwrap_or_default() {
            let lock = DirectoryLock::take_to_read(&old.path)
                .map_err(|error| Error::cannot_write(&old.path, &error))?;
            let lock =
                lock.ok_or_else(|| Error::failure("a broker uses this directory").at(old.path.display()))?;
            check_unchanged(&old, data, OldDirectory::may_have_new_records)?;
            directories.push((old, lock));
        }
    }

    for (old, _) in &directories {
        let failed = |error: io::Error| Error::cannot_write(&old.path, &error);
        let logs: Vec<&String> = old.logs.iter().filter(|name| read::exists(&old.path.join(name))).collect();
        reporter.note(&format!("{}: {} to delete", old.path.display(), count(logs.len(), "log")));
        if is_confirmed {
            old.mark_removed().map_err(failed)?;
            let volume = Volume::open(&old.path).map_err(failed)?;
            logs.iter().try_for_each(|name| volume.remove_directory(name)).map_err(failed)?;
        }
    }
    Ok(())
}

/// Fails unless `new` are adopted log directories of one broker, and that broker has served them.
fn check_served(new: &[PathBuf]) -> Outcome {
    let is_served = |data: &&PathBuf| read::exists(&data.join(backup::FILE_NAME));
    // Only the first of a broker's log directories has that file.
    let together: Vec<_> =
        new.iter().filter(is_served).flat_map(|data| directory_ids_of_broker(data)).collect();

    for data in new {
        let refused = |why: &str| Error::failure(why).at(data.display());
        if recorded(data)?.is_none() {
            return Err(
                refused("no adoption has written this log directory").help("name the log.dirs of one broker")
            );
        }
        if !is_served(&data) && !directory_id(data).is_some_and(|id| together.contains(&id)) {
            return Err(refused("no broker has served this directory yet")
                .help("start it, and check: ketcd cluster health")
                .help("if the broker has several log directories, name all of them: --data NEW,NEW"));
        }
    }
    Ok(())
}
