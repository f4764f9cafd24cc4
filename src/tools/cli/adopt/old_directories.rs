//! What a new log directory knows of the old ones: the file `ketcd-adopted`. It shows whether Kafka has used them since, and which of their
//! logs `--remove-old` may delete.

use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use uuid::Uuid;

use super::plan::Plan;
use crate::cli::prelude::*;
use crate::log::format::file_names::{
    CLEAN_SHUTDOWN, META_PROPERTIES, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT,
};
use crate::metadata::backup;
use crate::sys::files::{read, small_file};
use crate::sys::{DirectoryLock, Volume};
use crate::types::{BrokerId, checksum, ids};

const FILE_NAME: &str = "ketcd-adopted";
const TITLE: &str = "ketcd-adopted 1";

#[derive(Debug, Serialize, Deserialize)]
struct OldDirectory {
    path: PathBuf,
    fingerprint: Uuid,
    /// The names of the logs that were taken over.
    logs: Vec<String>,
}

impl OldDirectory {
    fn check_unchanged(&self, data: &Path) -> Outcome {
        if fingerprint(&self.path).map_err(|error| Error::cannot_read(&self.path, &error))?
            == self.fingerprint
        {
            return Ok(());
        }

        let data = data.display();
        Err(Error::failure(format!(
            "a broker has used this directory since it was adopted: it may have records that {data} lacks"
        ))
        .at(self.path.display())
        .help(format!("to adopt it again, remove {data}, and begin with an empty etcd")))
    }
}

/// A hash of the files that change when a broker runs on a directory.
fn fingerprint(directory: &Path) -> io::Result<Uuid> {
    let mut content = Vec::new();
    for name in [META_PROPERTIES, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT, CLEAN_SHUTDOWN] {
        if let Some(bytes) = small_file::read_if_present(&directory.join(name))? {
            content.extend(name.bytes().chain(bytes));
        }
    }
    Ok(ids::derive_uuid(&content))
}

/// Writes the file into the new directory of a broker.
pub fn record(plan: &Plan, broker: BrokerId) -> io::Result<()> {
    let mut directories = Vec::new();
    for path in plan.original.directories_of(broker).map(|directory| directory.path()) {
        let here = plan.logs().filter(|(directory, _)| directory.path() == path);
        let logs = here.map(|(_, log)| log.partition.to_string()).collect();
        directories.push(OldDirectory { path: path.to_owned(), fingerprint: fingerprint(path)?, logs });
    }

    let content = checksum::add(TITLE, serde_json::to_vec(&directories)?);
    small_file::replace_unsynced(&plan.directory_of(broker).join(FILE_NAME), &content)
}

/// The old directories that still exist. `None` if no adoption has written `data`.
fn recorded(data: &Path) -> Outcome<Option<Vec<OldDirectory>>> {
    let path = data.join(FILE_NAME);
    let bytes = small_file::read_if_present(&path).map_err(|error| Error::cannot_read(&path, &error))?;
    let Some(bytes) = bytes else { return Ok(None) };

    let json = checksum::strip(TITLE, &bytes)
        .ok_or_else(|| Error::failure("the file is damaged").at(path.display()))?;
    let mut directories: Vec<OldDirectory> = serde_json::from_slice(json)?;
    directories.retain(|old| read::exists(&old.path.join(META_PROPERTIES)));
    Ok(Some(directories))
}

/// Fails unless `data` has what the `present` directories have.
pub fn check_adopted(data: &Path, present: &[PathBuf]) -> Outcome {
    match (recorded(data)?, present.first()) {
        (Some(directories), _) => directories.iter().try_for_each(|old| old.check_unchanged(data)),
        (None, None) => Ok(()),
        (None, Some(old)) => Err(Error::failure(format!(
            "the new directory is in use, and was not adopted from {}",
            old.display()
        ))
        .at(data.display())
        .help("remove it if you do not need its records, and begin with an empty etcd")),
    }
}

/// Runs `--remove-old`. The logs that were left out stay.
pub fn remove(data: &Path, is_confirmed: bool) -> Outcome {
    let refused = |why: &str| Error::failure(why).at(data.display());
    let directories = recorded(data)?.ok_or_else(|| {
        refused("no adoption has written this log directory").help("name the log.dirs of one broker")
    })?;
    if !read::exists(&data.join(backup::FILE_NAME)) {
        return Err(refused("no broker has served this directory yet")
            .help("start it, and check: ketcd cluster health"));
    }

    for old in &directories {
        let failed = |error: io::Error| Error::cannot_write(&old.path, &error);
        let lock = DirectoryLock::take_to_read(&old.path).map_err(failed)?;
        let _lock =
            lock.ok_or_else(|| Error::failure("a broker uses this directory").at(old.path.display()))?;
        old.check_unchanged(data)?;

        let logs: Vec<&String> = old.logs.iter().filter(|name| read::exists(&old.path.join(name))).collect();
        message!("{}: {} to delete", old.path.display(), count(logs.len(), "log"));
        if is_confirmed {
            let volume = Volume::open(&old.path).map_err(failed)?;
            logs.iter().try_for_each(|name| volume.remove_directory(name)).map_err(failed)?;
        }
    }

    message!(
        "{}",
        if is_confirmed {
            "Done."
        } else {
            "Nothing was deleted. Add --yes, and the old broker cannot return."
        }
    );
    Ok(())
}
