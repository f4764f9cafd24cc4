//! `ketcd meta backup`, and the files that it writes.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use ketcd_base::sys::Volume;
use ketcd_base::sys::files::{read, small_file};
use ketcd_base::types::Clock;
use ketcd_metadata::backup::{Backup, FILE_NAME};
use ketcd_metadata::copy;
use ketcd_node::stopped::read_backup;

use super::etcd::EtcdArgs;
use crate::prelude::*;

/// Default of `--keep`.
const KEPT: u32 = 24;

/// Options of `ketcd meta backup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd meta backup prod.backup --etcd http://etcd-0:2379 --cluster prod
  ketcd meta backup /backups --every 1h --keep 48 --etcd http://etcd-0:2379 --cluster prod

The file contains the SCRAM credentials of users: only its owner may read it. Records are not in it. \
Every broker also keeps such a file in the first of its log.dirs, at most a few seconds old; with many \
topics, later changes are in ketcd-metadata-changes beside it.")]
pub struct BackupArgs {
    /// The file to write; in a directory, each backup gets its own file. With --every or --keep, a missing
    /// path becomes a directory
    #[arg(value_name = "FILE|DIR")]
    to: PathBuf,
    /// Repeat after this time, until the command is stopped
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    every: Option<Duration>,
    /// How many backups to keep in the directory [default: 24]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    #[command(flatten)]
    etcd: EtcdArgs,
}

/// Runs `ketcd meta backup`.
pub async fn backup(args: BackupArgs) -> Outcome {
    let mut is_first = true;
    loop {
        match write_one(&args).await {
            Err(error) if is_first || args.every.is_none() => return Err(error),
            Err(error) => print_error(&error),
            Ok(()) => {}
        }
        is_first = false;
        let Some(every) = args.every else { return Ok(()) };
        tokio::time::sleep(every).await;
    }
}

async fn write_one(args: &BackupArgs) -> Outcome {
    let taken = copy::read(&args.etcd.stored()?, Clock::system().now_ms()).await;
    let taken = taken.map_err(|error| args.etcd.error(&error))?;
    let is_one_of_many = args.every.is_some() || args.keep.is_some();
    let is_directory = read::is_directory(&args.to) || (is_one_of_many && !read::exists(&args.to));
    let path = if is_directory { args.to.join(name_of(&taken)) } else { args.to.clone() };
    let failed = |error: std::io::Error| Error::cannot_write(&path, &error);
    small_file::create_directory_of(&path).map_err(failed)?;
    small_file::replace_secret(&path, &taken.encode()).map_err(failed)?;
    // A backup that cannot be read is worth nothing.
    if read_backup(&path)? != taken {
        return Err(Error::failure("the file differs from what was written").at(path.display()));
    }
    message!("{} in {}", describe(&taken), path.display());
    if is_directory {
        remove_old(&args.to, &taken, args.keep.unwrap_or(KEPT)).map_err(failed)
    } else {
        Ok(())
    }
}

/// Begins with the revision. Other clusters in this etcd, and this one after a restore, may have backups of
/// the same revision.
fn name_of(backup: &Backup) -> String {
    format!("{FILE_NAME}.{}.{}.{}", backup.revision, backup.cluster_id, backup.taken_ms)
}

/// Removes the backups of the cluster that are older than `newest`, except the last ones.
fn remove_old(directory: &Path, newest: &Backup, keep: u32) -> io::Result<()> {
    let is_older = |backup: &Backup| {
        backup.cluster_id == newest.cluster_id && backup != newest && backup.taken_ms <= newest.taken_ms
    };
    let kept = usize::try_from(keep).unwrap_or(usize::MAX).saturating_sub(1);
    backups_in(directory, is_older)?.iter().skip(kept).try_for_each(|(path, _)| small_file::remove(path))
}

/// The wanted backups in a directory with their cluster ids, the last one first. The time counts, not the
/// revision: an etcd that was restored or replaced begins again with lower revisions.
fn backups_in(directory: &Path, is_wanted: impl Fn(&Backup) -> bool) -> io::Result<Vec<(PathBuf, String)>> {
    let volume = Volume::open(directory)?;
    let is_backup = |name: &str| {
        let revision =
            name.strip_prefix(FILE_NAME).and_then(|name| name.strip_prefix('.')?.split('.').next());
        revision.is_some_and(|revision| revision.parse::<i64>().is_ok())
    };
    let mut found = Vec::new();
    for entry in volume.list("")?.unwrap_or_default().into_iter().filter(|entry| is_backup(&entry.name)) {
        let backup = volume.read(&entry.name)?.and_then(|bytes| Backup::decode(&bytes).ok());
        found
            .extend(backup.filter(&is_wanted).map(|backup| (backup.taken_ms, entry.name, backup.cluster_id)));
    }
    found.sort_unstable_by(|a, b| b.cmp(a));
    Ok(found.into_iter().map(|(_, name, cluster)| (directory.join(name), cluster)).collect())
}

/// The file that a path means: in a directory, the copy of a broker, or else the last backup.
pub(super) fn file_at(path: &Path) -> Outcome<PathBuf> {
    let copy = path.join(FILE_NAME);
    if !read::is_directory(path) {
        return Ok(path.to_owned());
    } else if read::exists(&copy) {
        return Ok(copy);
    }
    let backups = backups_in(path, |_| true).map_err(|error| Error::cannot_read(path, &error))?;
    let Some((newest, cluster)) = backups.first() else { return Ok(copy) };
    match backups.iter().find(|(_, other)| other != cluster) {
        None => Ok(newest.clone()),
        Some((other, _)) => Err(Error::failure("the directory has backups of several clusters: name a file")
            .at(path.display())
            .help(format!("the last one: {}", newest.display()))
            .help(format!("the last one of another cluster: {}", other.display()))),
    }
}

/// Cluster, revision, time and size of a backup.
pub(super) fn describe(backup: &Backup) -> String {
    let image = backup.image();
    let topics = || image.topics.values().filter(|topic| !image.is_gone(topic.id));
    let partitions = topics().map(|topic| topic.partitions.len()).sum();
    format!(
        "cluster {} at revision {}, {}, {} with {}",
        backup.cluster_id,
        backup.revision,
        Timestamp::from_second(backup.taken_ms / 1000).unwrap_or_default(),
        count(topics().count(), "topic"),
        count(partitions, "partition"),
    )
}

#[cfg(test)]
mod tests {
    use ketcd_metadata::keys::ClusterValue;

    use super::*;

    #[test]
    fn oldest_backups_are_removed_even_if_their_revisions_are_higher() {
        let directory = support::directory();
        let backup = |cluster: &str, revision, taken_ms| {
            Backup::new(ClusterValue::new(cluster.to_owned(), 0), revision, taken_ms)
        };
        // The last one is newer: etcd was restored. The first one has the name that an earlier version gave
        // it.
        let backups = [("one", 900, 10), ("one", 901, 20), ("other", 901, 5), ("one", 7, 30)];
        let backups = backups.map(|(cluster, revision, taken_ms)| backup(cluster, revision, taken_ms));
        let names: Vec<String> = ["ketcd-metadata.900".to_owned()]
            .into_iter()
            .chain(backups.iter().skip(1).map(name_of))
            .collect();
        for (name, backup) in names.iter().zip(&backups) {
            std::fs::write(directory.path().join(name), backup.encode()).unwrap();
        }
        remove_old(directory.path(), &backups[3], 2).unwrap();
        let left: Vec<bool> = names.iter().map(|name| directory.path().join(name).exists()).collect();
        assert_eq!(left, [false, true, true, true]);
    }
}
