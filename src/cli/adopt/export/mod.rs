//! `ketcd export-kraft`: the way back to Apache Kafka. Adds Kafka's metadata log to the data directories of a
//! stopped cluster.

mod shared_files;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::owner::continue_as_owner_of;
use ketcd_base::sys::files::{private, read};
use ketcd_base::types::BrokerId;
use ketcd_log::adopt::{Depth, SourceDirectory, only_used_by_kafka};
use ketcd_log::format::file_names::{DEV_BUCKET, KRAFT_DIRECTORY};
use ketcd_log::invalidate_segment_lists;
use ketcd_metadata::backup::Backup;
use ketcd_migration::kraft::export::{Directories, Release, export};
use ketcd_migration::replicas::brokers_with_replicas;

use self::shared_files::SharedFiles;
use super::source::mismatches::logs_without_topic_id;
use super::source::{
    Brokers, check_all_named, has_metadata_of_kafka, logs_in, newest_backup, newest_of, read_directories,
};
use crate::prelude::*;

/// Options of `ketcd export-kraft`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd export-kraft ./ketcd-data
  ketcd export-kraft /var/lib/ketcd --kafka 3.7

Stop all brokers first, and name the directories of all of them. Then start Apache Kafka on the same \
directories, with the same node.id. ketcd must not use them afterwards. Until Kafka has started, the command \
can be repeated, and must be if ketcd ran again: Kafka does not start then, because __cluster_metadata-0 is \
a file.

If the brokers are on several machines, copy the file ketcd-metadata from each of them to all, and run on \
each machine:
  ketcd export-kraft /var/lib/ketcd --metadata broker-1 --metadata broker-2 --metadata broker-3")]
pub struct ExportArgs {
    /// Data directories of the stopped brokers
    #[arg(value_name = "DIR", value_delimiter = ',', required = true)]
    directories: Vec<PathBuf>,
    /// The files ketcd-metadata of all brokers, if other brokers' directories are on other machines
    #[arg(long, value_name = "FILE")]
    metadata: Vec<PathBuf>,
    /// The oldest version of Apache Kafka that must be able to start
    #[arg(long, value_name = "VERSION", default_value = "4.0")]
    kafka: Release,
}

/// Runs the command.
pub async fn run(args: ExportArgs) -> Outcome {
    let directories = read_directories(&args.directories, Depth::Quick, Brokers::Stopped)?;
    if let Some(error) = logs_without_topic_id(&directories).next() {
        return Err(error);
    }
    for directory in &directories {
        check(directory)?;
    }
    let is_part = !args.metadata.is_empty();
    if let Some(missing) = args.metadata.iter().find(|path| !read::is_file(path)) {
        return Err(Error::failure("there is no such file").at(missing.display()));
    }
    let found = if is_part { newest_of(&args.metadata) } else { newest_backup(&directories) };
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
    let snapshot = export(&metadata, &places, args.kafka);
    let shared: Vec<SharedFiles> = directories.iter().map(SharedFiles::of).collect::<Outcome<_>>()?;
    shared_files::check_space(&shared, snapshot.bytes.len() as u64)?;

    let mut done = BTreeSet::new();
    for (directory, shared) in directories.iter().zip(&shared) {
        let failed = |error: std::io::Error| Error::cannot_write(directory.path(), &error);
        continue_as_owner_of(directory.path()).map_err(failed)?;
        let volume = Volume::open(directory.path()).map_err(failed)?;
        shared.replace_by_copies(&volume).map_err(failed)?;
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
    for one in &snapshot.differences {
        message!("{}: {}", one.what, one.why);
    }
    let stores = directories.iter().map(|directory| directory.path().join(DEV_BUCKET));
    for store in stores.filter(|store| read::exists(store)) {
        message!(
            "{}: move this folder away, because Kafka accepts only those of partitions",
            store.display()
        );
    }
    let voters: Vec<i32> = brokers.union(&done).copied().collect();
    let paths: Vec<(i32, &Path)> =
        directories.iter().map(|directory| (directory.meta.node_id, directory.path())).collect();
    message!(
        "{} can be served by Apache Kafka now. The server.properties of each broker needs:",
        count(metadata.image().topics.len(), "topic"),
    );
    crate::terminal::output::messages(&Screen::lines(&properties(&voters, &paths)));
    message!("If it has metadata.log.dir, remove that: the metadata is in the first of log.dirs.");
    Ok(())
}

/// Returns the properties that all brokers need, followed by each broker's own properties. They are listed by
/// broker because Kafka refuses a log directory of another broker.
fn properties(voters: &[i32], directories: &[(i32, &Path)]) -> String {
    let voters: Vec<String> = voters.iter().map(|id| format!("{id}@HOST:9093")).collect();
    let common =
        format!("  process.roles=broker,controller\n  controller.quorum.voters={}", voters.join(","));
    let mut of_brokers: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for (broker, path) in directories {
        of_brokers.entry(*broker).or_default().push(path.display().to_string());
    }
    let own = of_brokers.iter().map(|(broker, paths)| {
        format!("and that of broker {broker}:\n  node.id={broker}\n  log.dirs={}", paths.join(","))
    });
    std::iter::once(common).chain(own).collect::<Vec<_>>().join("\n")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broker_gets_only_its_own_directories() {
        let directories = ["/a/1", "/a/2", "/b/1"].map(Path::new);
        let directories: Vec<_> = [1, 2, 1].into_iter().zip(directories).collect();
        let text = properties(&[1, 2], &directories);
        assert!(text.contains("controller.quorum.voters=1@HOST:9093,2@HOST:9093\n"), "{text}");
        assert!(text.contains("  node.id=1\n  log.dirs=/a/1,/b/1\n"), "{text}");
        assert!(text.ends_with("  node.id=2\n  log.dirs=/a/2"), "{text}");
    }
}
