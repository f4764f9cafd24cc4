//! The cluster in the given directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::read;
use ketcd_base::types::{BrokerId, Clock, TopicId, ids};
use ketcd_config::registry::BROKER_KEYS;
use ketcd_config::{
    self as config, AlterOp, Change, Config, Dynamic, LoadOptions, Mode, Owner, validate_change,
};
use ketcd_log::adopt::{Depth, SourceDirectory, SourceError, SourceLog};
use ketcd_log::format::file_names::{KRAFT_DIRECTORY, PARTITION_METADATA};
use ketcd_metadata::backup::{self, Backup};
use ketcd_metadata::image::ConfigEntity;
use ketcd_migration::kraft::export::is_exported;
use ketcd_migration::kraft::log::MetadataLog;
use ketcd_migration::kraft::{KafkaMetadata, import, log as metadata_log};
use ketcd_migration::replicas::Difference;
use ketcd_migration::zookeeper::{ZooKeeperCluster, derived_topic_id};
use ketcd_records::segments::verify::batches_up_to;
use serde::Deserialize;

use crate::meta::backup::read_backup;
use crate::prelude::*;

/// The system that wrote the directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceKind {
    /// Apache Kafka with KRaft.
    Kafka,
    /// Apache Kafka with ZooKeeper.
    ZooKeeper,
    Ketcd,
}

/// A stopped cluster.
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
    /// What is not imported.
    pub differences: Vec<Difference>,
}

impl SourceCluster {
    /// Reads and checks the directories.
    pub fn read(paths: &[PathBuf], depth: Depth, zookeeper: Option<ZooKeeperCluster>) -> Outcome<Self> {
        let directories = read_directories(paths, depth)?;
        check_mode(&directories, zookeeper.is_some())?;
        let cluster_id = cluster_id(&directories)?;
        if let Some(zookeeper) = zookeeper {
            return Self::of_zookeeper(directories, cluster_id, zookeeper);
        }

        check_topic_ids(&directories)?;
        match newest_log(&directories)? {
            Some(log) => Self::of_kraft(directories, cluster_id, &log),
            None => Self::of_ketcd(directories, cluster_id),
        }
    }

    fn of_zookeeper(
        mut directories: Vec<SourceDirectory>,
        cluster_id: String,
        zookeeper: ZooKeeperCluster,
    ) -> Outcome<Self> {
        if zookeeper.cluster_id != cluster_id {
            let why = format!(
                "the directories belong to the cluster {cluster_id}, but ZooKeeper has {}",
                zookeeper.cluster_id
            );
            return Err(Error::failure(why).help("give the value of zookeeper.connect of these brokers"));
        }

        for directory in &mut directories {
            match_by_name(directory, &zookeeper)?;
        }
        let age = (zookeeper.controller_epoch, 0);
        let mut cluster = Self::of_kafka(directories, cluster_id, &zookeeper.metadata, age)?;
        cluster.differences.extend(zookeeper.differences);
        Ok(Self { system: SourceKind::ZooKeeper, ..cluster })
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
        check_logs(&directories, kafka)?;
        let config = defaults()?;
        let check = |entity: &ConfigEntity, key: &str, value: &str| check_config(&config, entity, key, value);
        let (metadata, differences) = import::import(kafka, &cluster_id, Clock::system().now_ms(), &check);

        let is_of_broker = |it: &&SourceDirectory| {
            it.uses_zookeeper || !it.logs.is_empty() || kafka.brokers.contains_key(&it.meta.node_id)
        };
        let brokers = directories.iter().filter(is_of_broker).map(|it| BrokerId(it.meta.node_id)).collect();
        Ok(Self { system: SourceKind::Kafka, cluster_id, directories, brokers, metadata, age, differences })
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
            differences: Vec::new(),
        })
    }

    pub fn directories_of(&self, broker: BrokerId) -> impl Iterator<Item = &SourceDirectory> {
        self.directories.iter().filter(move |directory| directory.meta.node_id == broker.get())
    }

    /// Reads and checks every record.
    pub fn verify(&self) -> Outcome {
        let logs: Vec<_> = logs_in(&self.directories).collect();
        let mut progress = Progress::start();
        for (done, (directory, log)) in logs.iter().enumerate() {
            progress.show(|| format!("{done} of {} logs verified", logs.len()));
            for (name, end) in log.segments() {
                batches_up_to(&directory.path().join(log.partition.to_string()).join(name), end)?;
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

/// Reads the directories of stopped brokers.
pub fn read_directories(paths: &[PathBuf], depth: Depth) -> Outcome<Vec<SourceDirectory>> {
    let mut progress = Progress::start();
    let mut done = 0;
    let mut each = || {
        done += 1;
        progress.show(|| format!("{done} logs checked"));
    };
    paths.iter().map(|path| SourceDirectory::read(path, depth, &mut each).map_err(refused)).collect()
}

fn check_mode(directories: &[SourceDirectory], has_zookeeper: bool) -> Outcome {
    let Some(other) = directories.iter().find(|it| it.uses_zookeeper != has_zookeeper) else { return Ok(()) };
    let error = if has_zookeeper {
        Error::failure("this broker does not keep its metadata in ZooKeeper").help("leave out --zookeeper")
    } else {
        Error::failure("this broker keeps its metadata in ZooKeeper")
            .help("add the value of its zookeeper.connect: --zookeeper HOSTS[/CHROOT]")
    };
    Err(error.at(other.path().display()))
}

/// Without ZooKeeper, a log has the id of its topic before its first record.
pub fn check_topic_ids(directories: &[SourceDirectory]) -> Outcome {
    let found = logs_in(directories).find(|(_, log)| log.topic_id == TopicId::ZERO && log.size_bytes() > 0);
    let Some((directory, log)) = found else { return Ok(()) };
    let path = directory.path().join(log.partition.to_string());
    Err(refused(SourceError::BadLog { path, why: format!("{PARTITION_METADATA} is missing or damaged") }))
}

/// Gives each log the id of the topic with its name. With ZooKeeper, a broker that is offline keeps the logs
/// of replicas that are moved away or deleted: those are left out.
fn match_by_name(directory: &mut SourceDirectory, zookeeper: &ZooKeeperCluster) -> Outcome {
    let topics: BTreeMap<&str, _> =
        zookeeper.metadata.topics.values().map(|topic| (topic.name.as_str(), topic)).collect();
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
            return Err(Error::failure(format!(
                "the log has the topic id {}, but ZooKeeper has {id}",
                log.topic_id
            ))
            .at(directory.path().join(log.partition.to_string()).display())
            .help(format!(
                "Kafka refuses it too. If it is the same topic, remove the file {PARTITION_METADATA} there"
            )));
        }
        log.topic_id = id;
        directory.logs.push(log);
    }
    Ok(())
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
fn newest_log(directories: &[SourceDirectory]) -> Outcome<Option<MetadataLog>> {
    let mut newest: Option<MetadataLog> = None;
    for directory in directories {
        if !has_metadata_of_kafka(directory.path())? {
            continue;
        }
        let path = directory.path().join(KRAFT_DIRECTORY);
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
fn check_all_named(directories: &[SourceDirectory], of: impl Fn(i32) -> Vec<uuid::Uuid>) -> Outcome {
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

/// Kafka creates the log of a replica immediately. If it is missing, the directory was copied incompletely.
fn check_logs(directories: &[SourceDirectory], metadata: &KafkaMetadata) -> Outcome {
    let brokers: BTreeSet<i32> = directories.iter().map(|directory| directory.meta.node_id).collect();
    let logs = logs_in(directories).map(|(it, log)| (it.meta.node_id, log.topic_id, log.partition.partition));
    let logs: BTreeSet<_> = logs.collect();
    for (id, topic) in &metadata.topics {
        for partition in topic.partitions.values() {
            for broker in brokers.iter().filter(|broker| partition.replicas.contains(broker)) {
                if !logs.contains(&(*broker, *id, partition.partition_id)) {
                    return Err(Error::failure(format!(
                        "the directories of broker {broker} have no log of {}-{}",
                        topic.name, partition.partition_id
                    ))
                    .help("name all directories in its log.dirs; if they are copies, copy them again")
                    .help(
                        "if the broker was killed while the topic was created, start it once more and stop \
                         it",
                    ));
                }
            }
        }
    }
    Ok(())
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
    checked.map(drop).map_err(|error| error.to_string())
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
