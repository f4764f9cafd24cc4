//! `ketcd export-kraft`: the way back to Apache Kafka. Adds Kafka's metadata log to the data directories of a
//! stopped cluster.

mod shared_files;

use std::collections::BTreeSet;
use std::path::PathBuf;

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::owner::continue_as_owner_of;
use ketcd_base::sys::files::{private, read};
use ketcd_base::types::BrokerId;
use ketcd_log::adopt::{Depth, SourceDirectory, only_used_by_kafka};
use ketcd_log::format::file_names::{DEV_BUCKET, KRAFT_DIRECTORY};
use ketcd_log::invalidate_segment_lists;
use ketcd_metadata::backup::Backup;
use ketcd_migration::kraft::export::{Directories, Release, export};
use ketcd_migration::replicas::{Difference, brokers_with_replicas};
use ketcd_operations::prelude::*;

use self::shared_files::SharedFiles;
use super::reporter::Reporter;
use super::source::mismatches::logs_without_topic_id;
use super::source::{
    Brokers, check_all_named, has_metadata_of_kafka, logs_in, newest_backup, newest_of, read_directories,
};

/// What an operator needs to know to start Kafka after an export.
pub struct Exported {
    pub topics: usize,
    /// The ids of the brokers that form Kafka's quorum.
    pub voters: Vec<i32>,
    /// The exported directories, each with the id of its broker.
    pub directories: Vec<(i32, PathBuf)>,
    /// The buckets of the development mode in those directories. Kafka does not start beside them.
    pub buckets: Vec<PathBuf>,
    /// What Kafka does not get.
    pub differences: Vec<Difference>,
}

/// Writes the metadata for the Kafka `release` into the data directories at `paths`. If other brokers are on
/// other machines, `backups` are the metadata files of all brokers.
pub fn write(
    paths: &[PathBuf],
    backups: &[PathBuf],
    release: Release,
    reporter: &dyn Reporter,
) -> Outcome<Exported> {
    let directories = read_directories(paths, Depth::Quick, Brokers::Stopped, reporter)?;
    if let Some(error) = logs_without_topic_id(&directories).next() {
        return Err(error);
    }
    for directory in &directories {
        check(directory)?;
    }
    let is_part = !backups.is_empty();
    if let Some(missing) = backups.iter().find(|path| !read::is_file(path)) {
        return Err(Error::failure("there is no such file").at(missing.display()));
    }
    let found = if is_part { newest_of(backups) } else { newest_backup(&directories) };
    let Some(metadata) = found? else {
        return Err(Error::failure("none of these directories has the cluster's metadata")
            .help("ketcd keeps it in the first of log.dirs: name that directory too"));
    };
    check_all_named(&directories, |broker| metadata.directories_of(broker))?;
    check_untiered(&metadata)?;
    check_without_mirrors(&metadata)?;
    let brokers: BTreeSet<i32> =
        brokers_with_replicas(&metadata.image()).into_iter().map(BrokerId::get).collect();
    check_brokers(&brokers, &directories, is_part)?;
    // The snapshots of all machines must be equal: Kafka tells them apart by their names only.
    let mut places = Directories::new();
    if !is_part {
        for (directory, log) in logs_in(&directories) {
            let broker = BrokerId(directory.meta.node_id);
            places.insert((log.topic_id, log.partition.partition, broker), directory.meta.directory_id);
        }
    }
    let snapshot = export(&metadata, &places, release);
    let shared: Vec<SharedFiles> = directories.iter().map(SharedFiles::of).collect::<Outcome<_>>()?;
    shared_files::check_space(&shared, snapshot.bytes.len() as u64)?;

    let mut done = BTreeSet::new();
    for (directory, shared) in directories.iter().zip(&shared) {
        let failed = |error: std::io::Error| Error::cannot_write(directory.path(), &error);
        continue_as_owner_of(directory.path()).map_err(failed)?;
        let volume = Volume::open(directory.path()).map_err(failed)?;
        shared.replace_by_copies(&volume, reporter).map_err(failed)?;
        invalidate_segment_lists(&volume).map_err(failed)?;
        // Removes an earlier export: Kafka would read the snapshot with the highest offset. A broker that ran
        // since then has left a file.
        let is_file = read::is_file(&directory.path().join(KRAFT_DIRECTORY));
        let remove = if is_file { Volume::remove_file } else { Volume::remove_directory };
        remove(&volume, KRAFT_DIRECTORY).map_err(failed)?;
        // The other directories of a broker need no metadata.
        if done.insert(directory.meta.node_id) {
            volume.create_directory(KRAFT_DIRECTORY).map_err(failed)?;
            // The snapshot has the credentials of users.
            let name = format!("{KRAFT_DIRECTORY}/{}", snapshot.name);
            private::restrict(&directory.path().join(KRAFT_DIRECTORY)).map_err(failed)?;
            volume.write_atomically(&name, &snapshot.bytes).map_err(failed)?;
            private::restrict(&directory.path().join(name)).map_err(failed)?;
        }
    }

    let buckets = directories.iter().map(|directory| directory.path().join(DEV_BUCKET));
    Ok(Exported {
        topics: metadata.image().topics.len(),
        voters: brokers.union(&done).copied().collect(),
        directories: directories.iter().map(|it| (it.meta.node_id, it.path().to_owned())).collect(),
        buckets: buckets.filter(|bucket| read::exists(bucket)).collect(),
        differences: snapshot.differences,
    })
}

/// Kafka would serve only the local records of a tiered topic.
fn check_untiered(metadata: &Backup) -> Outcome {
    let image = metadata.image();
    let tiered = image.topics.values().filter(|topic| image.is_tiered(topic));
    let names: BTreeSet<String> = tiered.map(|topic| topic.name.to_string()).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::failure(format!(
        "Apache Kafka cannot read the bucket of tiered topics: {}",
        words::list(names.iter())
    ))
    .help("start the brokers, and disable tiering first: docs/tiered-storage.md#turn-tiered-storage-off"))
}

/// Kafka would let producers write to a mirror, and would never end its open transactions.
fn check_without_mirrors(metadata: &Backup) -> Outcome {
    let image = metadata.image();
    let mirrors = image.mirrors().filter(|(topic, _)| !topic.deleting);
    let names: BTreeSet<&str> = mirrors.map(|(topic, _)| topic.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::failure(format!("Apache Kafka cannot serve mirrors: {}", words::list(names)))
        .help("start the brokers, and delete these topics or promote them: ketcd mirror promote --help"))
}

/// Without the other brokers' directories, each broker would begin a cluster of its own.
fn check_brokers(brokers: &BTreeSet<i32>, directories: &[SourceDirectory], is_part: bool) -> Outcome {
    let is_named = |id: &&i32| directories.iter().any(|directory| directory.meta.node_id == **id);
    match brokers.iter().find(|id| !is_named(id)) {
        Some(missing) if !is_part => {
            Err(Error::failure(format!("broker {missing} has replicas, and its directories are not named"))
                .help("name the directories of all brokers; if they are on several machines: --metadata"))
        }
        _ => Ok(()),
    }
}

fn check(directory: &SourceDirectory) -> Outcome {
    let refused = |why: &str| Error::failure(why).at(directory.path().display());
    if only_used_by_kafka(directory.path()).is_some()
        || has_metadata_of_kafka(directory.path())
            .map_err(|error| refused(&format!("cannot read: {error}")))?
    {
        return Err(refused("this directory has Kafka's metadata already"));
    }
    if !directory.was_clean {
        return Err(refused("the broker was killed").help("start it once more, and stop it with SIGTERM"));
    }
    Ok(())
}
