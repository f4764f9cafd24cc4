//! The old directories after an adoption: whether a broker has used them again, and `--remove-old`.

use std::io;
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;
use ketcd_base::sys::{DirectoryLock, Volume};
use ketcd_base::types::BrokerId;
use ketcd_log::adopt::OldDirectory;
use ketcd_metadata::backup;

use super::plan::Plan;
use crate::prelude::*;

/// Describes them in the new directory of a broker.
pub fn record(plan: &Plan, broker: BrokerId) -> io::Result<()> {
    let mut directories = Vec::new();
    for path in plan.original.directories_of(broker).map(|directory| directory.path()) {
        let here = plan.logs().filter(|(directory, _)| directory.path() == path);
        directories.push(OldDirectory::new(path, here.map(|(_, log)| log.partition.to_string()).collect())?);
    }
    OldDirectory::write_all(&directories, &plan.directory_of(broker))
}

fn recorded(data: &Path) -> Outcome<Option<Vec<OldDirectory>>> {
    OldDirectory::read_all(data).map_err(|error| Error::cannot_read(data, &error))
}

fn check_unchanged(old: &OldDirectory, data: &Path) -> Outcome {
    if !old.was_used_again().map_err(|error| Error::cannot_read(&old.path, &error))? {
        return Ok(());
    }

    let data = data.display();
    Err(Error::failure(format!(
        "a broker has used this directory since it was adopted: it may have records that {data} lacks"
    ))
    .at(old.path.display())
    .help(format!("keep {data}: only it has the records that ketcd has got"))
    .help("if no client has written to the old broker since, you can delete the old directory yourself")
    .help("another adoption needs a new directory, and an empty etcd"))
}

/// Fails unless `data` has what the `present` directories have.
pub fn check_adopted(data: &Path, present: &[PathBuf]) -> Outcome {
    match (recorded(data)?, present.first()) {
        (Some(directories), _) => directories.iter().try_for_each(|old| check_unchanged(old, data)),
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
        check_unchanged(old, data)?;

        let logs: Vec<&String> = old.logs.iter().filter(|name| read::exists(&old.path.join(name))).collect();
        message!("{}: {} to delete", old.path.display(), count(logs.len(), "log"));
        if is_confirmed {
            old.mark_removed().map_err(failed)?;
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
