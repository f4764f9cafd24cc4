//! The cluster in the given directories.

pub mod mismatches;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;
use ketcd_base::types::{BrokerId, Clock, TopicId, ids};
use ketcd_config::registry::BROKER_KEYS;
use ketcd_config::{
    self as config, AlterOp, Change, Config, Dynamic, LoadOptions, Mode, Owner, validate_change,
};
use ketcd_log::adopt::{Depth, SourceDirectory, SourceError, SourceLog};
use ketcd_log::format::file_names::KRAFT_DIRECTORY;
use ketcd_metadata::backup::{self, Backup};
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_migration::kraft::export::is_exported;
use ketcd_migration::kraft::log::MetadataLog;
use ketcd_migration::kraft::{KafkaMetadata, import, log as metadata_log};
use ketcd_migration::replicas::Difference;
use ketcd_migration::zookeeper::{ZooKeeperCluster, derived_topic_id};
use ketcd_node::stopped::read_backup;
use ketcd_operations::prelude::*;
use ketcd_records::segments::verify::batches_up_to;
use serde::Deserialize;

use self::mismatches::{disappeared_logs, logs_without_topic_id, missing_logs, other_topic_id};
use super::reporter::Reporter;

/// The system that wrote the directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceKind {
    /// Apache Kafka with KRaft.
    Kafka,
    /// Apache Kafka with ZooKeeper.
    ZooKeeper,
    Ketcd,
}

/// The state of the old brokers while their directories are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Brokers {
    /// They must have stopped, and cannot start until the directories are dropped.
    Stopped,
    /// They may run. The result can be checked, but not adopted.
    MayRun,
}

/// The old cluster.
pub struct SourceCluster {
    /// What wrote the directories.
    pub system: SourceKind,
    pub cluster_id: String,
    pub directories: Vec<SourceDirectory>,
    /// The owners of the directories, without nodes that are only controllers.
    pub brokers: BTreeSet<BrokerId>,
    /// Its metadata, as ketcd's keys.
    pub metadata: Backup,
    /// How new the metadata is: of several directories, the one with the greatest value has the newest.
    pub age: (i32, i64),
    /// The brokers that run according to the metadata.
    pub running: BTreeSet<BrokerId>,
    /// Where logs and metadata contradict each other. Each prevents the adoption.
    pub mismatches: Vec<Error>,
    /// What is not imported.
    pub differences: Vec<Difference>,
}

impl SourceCluster {
    /// Makes up the cluster from its directories, and from ZooKeeper if that has its metadata.
    pub fn of(directories: Vec<SourceDirectory>, zookeeper: Option<ZooKeeperCluster>) -> Outcome<Self> {
        let mut cluster = match zookeeper {
            Some(zookeeper) => Self::of_zookeeper(directories, zookeeper)?,
            None => Self::of_directories(directories)?,
        };

        let image = cluster.metadata.image();
        cluster.mismatches.extend(disappeared_logs(&cluster.directories, &image));
        cluster
            .differences
            .extend(cluster.directories.iter().flat_map(|directory| left_out(directory, &image)));
        cluster.differences.extend(conversions(&cluster.directories));
        Ok(cluster)
    }

    fn of_directories(directories: Vec<SourceDirectory>) -> Outcome<Self> {
        let cluster_id = cluster_id(&directories)?;
        let mut mismatches: Vec<Error> = logs_without_topic_id(&directories).collect();
        let mut cluster = match newest_log(directories.iter().map(SourceDirectory::path))? {
            Some(log) => Self::of_kraft(directories, cluster_id, &log)?,
            None => Self::of_ketcd(directories, cluster_id)?,
        };

        mismatches.append(&mut cluster.mismatches);
        Ok(Self { mismatches, ..cluster })
    }

    fn of_zookeeper(mut directories: Vec<SourceDirectory>, zookeeper: ZooKeeperCluster) -> Outcome<Self> {
        if !directories.is_empty() {
            check_same_cluster(&directories, &zookeeper)?;
        }

        let mut mismatches = Vec::new();
        for directory in &mut directories {
            mismatches.extend(match_by_name(directory, &zookeeper));
        }

        let age = (zookeeper.controller_epoch, 0);
        let mut cluster = Self::of_kafka(directories, zookeeper.cluster_id, &zookeeper.metadata, age)?;
        mismatches.append(&mut cluster.mismatches);
        cluster.differences.extend(zookeeper.differences);
        Ok(Self { system: SourceKind::ZooKeeper, running: zookeeper.running, mismatches, ..cluster })
    }

    fn of_kraft(
        mut directories: Vec<SourceDirectory>,
        cluster_id: String,
        log: &MetadataLog,
    ) -> Outcome<Self> {
        let KafkaMetadata { brokers, topics, .. } = &log.metadata;
        check_all_named(&directories, |id| {
            brokers.get(&id).map(|it| it.log_dirs.clone()).unwrap_or_default()
        })?;

        let ids: BTreeMap<&str, TopicId> =
            topics.iter().map(|(id, topic)| (topic.name.as_str(), *id)).collect();
        for log in
            directories.iter_mut().flat_map(|it| &mut it.logs).filter(|log| log.topic_id == TopicId::ZERO)
        {
            log.topic_id = ids.get(log.partition.topic.as_str()).copied().unwrap_or(TopicId::ZERO);
        }
        Self::of_kafka(directories, cluster_id, &log.metadata, log.end)
    }

    fn of_kafka(
        directories: Vec<SourceDirectory>,
        cluster_id: String,
        kafka: &KafkaMetadata,
        age: (i32, i64),
    ) -> Outcome<Self> {
        let config = defaults()?;
        let check = |entity: &ConfigEntity, key: &str, value: &str| check_config(&config, entity, key, value);
        let (metadata, differences) = import::import(kafka, &cluster_id, Clock::system().now_ms(), &check);

        let is_of_broker = |it: &&SourceDirectory| {
            it.uses_zookeeper || !it.logs.is_empty() || kafka.brokers.contains_key(&it.meta.node_id)
        };
        let brokers = directories.iter().filter(is_of_broker).map(|it| BrokerId(it.meta.node_id)).collect();

        // The metadata log of a stopped broker does not show which brokers have stopped after it.
        let is_current =
            directories.iter().any(|directory| !directory.was_clean && !directory.logs.is_empty());
        let running =
            if is_current { kafka.unfenced_brokers().map(BrokerId).collect() } else { BTreeSet::new() };
        Ok(Self {
            system: SourceKind::Kafka,
            mismatches: missing_logs(&directories, kafka),
            cluster_id,
            directories,
            brokers,
            metadata,
            age,
            running,
            differences,
        })
    }

    fn of_ketcd(directories: Vec<SourceDirectory>, cluster_id: String) -> Outcome<Self> {
        let Some(metadata) = newest_backup(&directories)? else {
            return Err(Error::failure("none of these directories has the cluster's metadata")
                .help(
                    "Apache Kafka stores it in __cluster_metadata-0 of metadata.log.dir (by default the \
                     first of log.dirs): name that directory too",
                )
                .help(format!("ketcd stores it in {} of the first of log.dirs", backup::FILE_NAME)));
        };
        check_all_named(&directories, |broker| metadata.directories_of(broker))?;
        let (generation, revision) = metadata.age();
        let age = (i32::try_from(generation).unwrap_or(i32::MAX), revision);
        Ok(Self {
            system: SourceKind::Ketcd,
            brokers: directories.iter().map(|it| BrokerId(it.meta.node_id)).collect(),
            cluster_id,
            directories,
            metadata,
            age,
            running: BTreeSet::new(),
            mismatches: Vec::new(),
            differences: Vec::new(),
        })
    }

    pub fn directories_of(&self, broker: BrokerId) -> impl Iterator<Item = &SourceDirectory> {
        self.directories.iter().filter(move |directory| directory.meta.node_id == broker.get())
    }

    /// Reads and checks every record.
    pub fn verify(&self, reporter: &dyn Reporter) -> Outcome {
        let logs: Vec<_> = logs_in(&self.directories).collect();
        let mut progress = reporter.progress();
        for (done, (directory, log)) in logs.iter().enumerate() {
            progress(format_args!("{done} of {} logs verified", logs.len()));
            for (name, end) in log.segments() {
                let path = directory.path().join(log.partition.to_string()).join(name);
                match batches_up_to(&path, end) {
                    // A running broker has deleted the segment.
                    Err(_) if read::is_absent(&path) => {}
                    verified => verified?,
                }
            }
        }
        Ok(())
    }
}

/// All logs, each with the directory that has it.
pub fn logs_in(directories: &[SourceDirectory]) -> impl Iterator<Item = (&SourceDirectory, &SourceLog)> {
    directories.iter().flat_map(|directory| directory.logs.iter().map(move |log| (directory, log)))
}

fn refused(error: SourceError) -> Error {
    let help = match &error {
        SourceError::InUse { .. } => "adopt works with the files of stopped brokers",
        SourceError::BadLog { .. } => {
            "if this is a copy, copy it again while the broker is stopped; what is wrong with the files: \
             ketcd log verify DIR"
        }
        SourceError::Io { .. } | SourceError::NoLogDirectory { .. } => {
            "name the directories in log.dirs of the brokers"
        }
    };
    Error::failure(error.to_string()).help(help)
}

pub fn read_directories(
    paths: &[PathBuf],
    depth: Depth,
    brokers: Brokers,
    reporter: &dyn Reporter,
) -> Outcome<Vec<SourceDirectory>> {
    let mut progress = reporter.progress();
    let mut done = 0;
    let mut each = || {
        done += 1;
        progress(format_args!("{done} logs checked"));
    };

    let read = |path: &PathBuf| match brokers {
        Brokers::Stopped => SourceDirectory::read(path, depth, &mut each),
        Brokers::MayRun => SourceDirectory::preview(path, depth, &mut each),
    };
    paths.iter().map(read).collect::<Result<_, _>>().map_err(refused)
}

fn check_same_cluster(directories: &[SourceDirectory], zookeeper: &ZooKeeperCluster) -> Outcome {
    if let Some(other) = directories.iter().find(|directory| !directory.uses_zookeeper) {
        return Err(Error::failure("this broker does not keep its metadata in ZooKeeper")
            .at(other.path().display())
            .help("leave out --zookeeper"));
    }

    let cluster_id = cluster_id(directories)?;
    if zookeeper.cluster_id != cluster_id {
        let why = format!(
            "the directories belong to the cluster {cluster_id}, but ZooKeeper has {}",
            zookeeper.cluster_id
        );
        return Err(Error::failure(why).help("give the value of zookeeper.connect of these brokers"));
    }
    Ok(())
}

/// Gives each log the id of the topic with its name, and returns an error for each log that has another id.
/// With ZooKeeper, a broker that is offline keeps the logs of replicas that are moved away or deleted: those
/// are left out.
fn match_by_name(directory: &mut SourceDirectory, zookeeper: &ZooKeeperCluster) -> Vec<Error> {
    let topics: BTreeMap<&str, _> =
        zookeeper.metadata.topics.values().map(|topic| (topic.name.as_str(), topic)).collect();

    let mut mismatches = Vec::new();
    for mut log in std::mem::take(&mut directory.logs) {
        let name = log.partition.topic.as_str();
        let partition = topics.get(name).and_then(|topic| topic.partitions.get(&log.partition.partition));
        let Some(partition) = partition.filter(|it| it.replicas.contains(&directory.meta.node_id)) else {
            directory.others.push(log.partition.to_string());
            continue;
        };

        let id = partition.topic_id;
        if ![id, TopicId::ZERO].contains(&log.topic_id) && id != derived_topic_id(&zookeeper.cluster_id, name)
        {
            mismatches.push(other_topic_id(directory, &log, id));
        }
        log.topic_id = id;
        directory.logs.push(log);
    }
    mismatches
}

fn cluster_id(directories: &[SourceDirectory]) -> Outcome<String> {
    let mut ids = directories.iter().map(|directory| (directory, directory.meta.cluster_id.clone()));
    let (first, id) = ids.next().ok_or_else(|| Error::invalid("name a directory"))?;
    if let Some((other, _)) = ids.find(|(_, other)| *other != id) {
        let place = format!("{} and {}", first.path().display(), other.path().display());
        return Err(Error::failure("the directories belong to different clusters").at(place));
    }
    id.ok_or_else(|| {
        Error::failure("the directory was never used: it has no cluster.id").at(first.path().display())
    })
}

/// The newest of the metadata logs. Brokers that were stopped early have an older one.
pub fn newest_log<'a>(directories: impl Iterator<Item = &'a Path>) -> Outcome<Option<MetadataLog>> {
    let mut newest: Option<MetadataLog> = None;
    for directory in directories {
        if !has_metadata_of_kafka(directory)? {
            continue;
        }
        let path = directory.join(KRAFT_DIRECTORY);
        let log = metadata_log::read(&path).map_err(|error| {
            Error::failure(format!("the cluster's metadata cannot be read: {error}"))
                .help("the metadata log of another broker or controller may be intact")
        })?;
        if newest.as_ref().is_none_or(|newest| log.end > newest.end) {
            newest = Some(log);
        }
    }
    Ok(newest)
}

/// The newest metadata that the brokers kept; `None` if no directory has any.
pub fn newest_backup(directories: &[SourceDirectory]) -> Outcome<Option<Backup>> {
    newest_of(&directories.iter().map(|it| it.path().join(backup::FILE_NAME)).collect::<Vec<_>>())
}

/// The newest of these files; `None` if there is none.
pub fn newest_of(files: &[PathBuf]) -> Outcome<Option<Backup>> {
    let found = files.iter().filter(|path| read::exists(path));
    let found: Vec<Backup> = found.map(|path| read_backup(path)).collect::<Outcome<_>>()?;
    Ok(found.into_iter().max_by_key(Backup::age))
}

/// Whether there is a metadata log that Apache Kafka wrote or used. The result of an earlier export does not
/// count.
pub fn has_metadata_of_kafka(directory: &Path) -> std::io::Result<bool> {
    let path = directory.join(KRAFT_DIRECTORY);
    if !read::is_directory(&path) {
        return Ok(false);
    }
    let is_ours = |path: &Path| path.file_name().and_then(|name| name.to_str()).is_some_and(is_exported);
    Ok(!read::directory(&path)?.iter().all(|(path, _)| is_ours(path)))
}

/// A broker with several log directories must be taken over with all of them: `of` returns their ids.
pub fn check_all_named(directories: &[SourceDirectory], of: impl Fn(i32) -> Vec<uuid::Uuid>) -> Outcome {
    let mut given: BTreeMap<i32, Vec<&SourceDirectory>> = BTreeMap::new();
    for directory in directories {
        given.entry(directory.meta.node_id).or_default().push(directory);
    }
    for (broker, given) in given {
        let is_given = |id: &uuid::Uuid| given.iter().any(|directory| directory.meta.directory_id == *id);
        let all = of(broker);
        if let Some(missing) = all.iter().find(|id| !is_given(id)) {
            return Err(Error::failure(format!(
                "broker {broker} has {} log directories, and the one with directory.id={} is not named",
                all.len(),
                ids::encode_uuid(*missing)
            ))
            .help("name all directories in its log.dirs"));
        }
    }
    Ok(())
}

fn left_out(directory: &SourceDirectory, image: &ClusterImage) -> impl Iterator<Item = Difference> {
    let unknown = directory.logs.iter().filter(|log| !image.topics.contains_key(&log.topic_id));
    let names = unknown.map(|log| log.partition.to_string()).chain(directory.others.iter().cloned());
    names.map(|name| Difference {
        what: format!("directory {name}"),
        why: format!("left out: it is not the current log of a replica on broker {}", directory.meta.node_id),
    })
}

fn conversions(directories: &[SourceDirectory]) -> Option<Difference> {
    let converted = logs_in(directories).filter(|(_, log)| log.converted_bytes() > 0);
    let topics: BTreeSet<&str> = converted.map(|(_, log)| log.partition.topic.as_str()).collect();
    (!topics.is_empty()).then(|| Difference {
        what: format!("message formats 0 and 1 in {}", words::list(topics)),
        why: "converted into new files of format 2".to_owned(),
    })
}

/// ketcd's configuration without files and options.
fn defaults() -> Outcome<Config> {
    let read = std::sync::Arc::new(|path: &Path| read::text(path));
    let options = LoadOptions { env: BTreeMap::new(), ..LoadOptions::from_process(Mode::Dev, read) };
    config::load(&options)
        .map_err(|errors| Error::failure(format!("the default configuration is refused: {errors}")))
}

fn check_config(config: &Config, entity: &ConfigEntity, key: &str, value: &str) -> Result<(), String> {
    let owner = match entity {
        ConfigEntity::Topic(_) => Owner::Topic,
        ConfigEntity::Group(_) => Owner::Group,
        ConfigEntity::Broker(_) | ConfigEntity::ClusterDefault
            if BROKER_KEYS.get(key).is_some_and(|key| key.sensitive()) =>
        {
            return Err("set this secret in the configuration file of the brokers".to_owned());
        }
        ConfigEntity::Broker(_) => Owner::Broker,
        ConfigEntity::ClusterDefault => Owner::AllBrokers,
        _ => return Err("ketcd has no such configuration".to_owned()),
    };
    let change = [Change::new(key, AlterOp::Set, Some(value))];
    let checked = validate_change(config, &Dynamic::default(), owner, &BTreeMap::new(), &change);
    checked.map(drop).map_err(|error| {
        // Operators renew a certificate this way, and often leave the old one in the broker's file.
        if key.ends_with("store.location") {
            format!(
                "Kafka has used {value:?} instead of the store in its file, so name that in ketcd's settings"
            )
        } else {
            error.to_string()
        }
    })
}

#[cfg(test)]
mod tests {
    use ketcd_metadata::keys::ClusterValue;

    use super::*;

    #[test]
    fn metadata_after_a_restore_is_newer_than_higher_revisions_before_it() {
        let directory = support::directory();
        let file = |name: &str, restore_generation, revision| {
            let cluster = ClusterValue { restore_generation, ..ClusterValue::new("one".to_owned(), 0) };
            let path = directory.path().join(name);
            std::fs::write(&path, Backup::new(cluster, revision, 0).encode()).unwrap();
            path
        };
        let files = [file("restored", 1, 10), file("stopped-before", 0, 900), directory.path().join("none")];
        assert_eq!(newest_of(&files).unwrap().unwrap().revision, 10);
        assert_eq!(newest_of(&files[2..]).unwrap(), None);
    }

    #[test]
    fn only_an_unused_export_may_be_replaced() {
        let directory = support::directory();
        let has_metadata = || has_metadata_of_kafka(directory.path()).unwrap();
        assert!(!has_metadata());
        let log = directory.path().join(KRAFT_DIRECTORY);
        std::fs::create_dir(&log).unwrap();
        std::fs::write(log.join("00000000000000000042-0000000001.checkpoint"), "").unwrap();
        assert!(!has_metadata(), "Kafka was not started");
        std::fs::write(log.join("00000000000000000042.log"), "").unwrap();
        assert!(has_metadata(), "Kafka was started");
    }
}
