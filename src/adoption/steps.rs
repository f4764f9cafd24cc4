//! The steps that all forms of `ketcd adopt` share: read the old cluster, compare the settings, and make the
//! plan. `--check` takes the same steps, so it refuses what the adoption would refuse.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ketcd_base::sys::files::read;
use ketcd_base::types::BrokerId;
use ketcd_log::adopt::{Depth, KafkaMode, only_used_by_kafka};
use ketcd_log::format::file_names::KRAFT_DIRECTORY;
use ketcd_migration::mode::{self, MetadataSource};
use ketcd_migration::zookeeper::ZooKeeperCluster;
use ketcd_operations::prelude::*;

use super::plan::Plan;
use super::reporter::Reporter;
use super::settings::{BothSettings, SettingsSources};
use super::source::{Brokers, SourceCluster, SourceKind, newest_log, read_directories};
use super::zookeeper::ZooKeeperAccess;

/// What the user has asked `ketcd adopt` to do. No file has been read yet.
pub struct Options<'a> {
    /// The old log directories, or the files of parts.
    pub directories: Vec<PathBuf>,
    /// The new data directories.
    pub data: Vec<PathBuf>,
    /// The brokers that `--without-broker` names.
    pub dead: BTreeSet<BrokerId>,
    pub depth: Depth,
    /// Whether the other brokers are adopted on their own machines, with `--part` or `--wait`.
    pub is_part: bool,
    /// Whether the parts meet in etcd, with `--wait`.
    pub waits: bool,
    pub settings: SettingsSources,
    pub zookeeper: ZooKeeperAccess,
    pub reporter: &'a dyn Reporter,
}

impl<'a> Options<'a> {
    /// Reads and checks the cluster in the `old` directories, and makes the plan.
    pub async fn plan(&self, old: &[PathBuf]) -> Outcome<Plan> {
        let adoption = Adoption { old: old.to_vec(), ..self.adoption()? }.with_metadata_directory();
        adoption.plan(&self.data, self.is_part).await
    }

    /// Reads Kafka's settings, and returns the adoption of the named directories.
    pub(crate) fn adoption(&self) -> Outcome<Adoption<'a>> {
        Ok(Adoption {
            old: self.directories.clone(),
            dead: self.dead.clone(),
            depth: self.depth,
            settings: self.settings.read(self.reporter)?,
            zookeeper: self.zookeeper.clone(),
            reporter: self.reporter,
        })
    }
}

/// The directories to adopt, with the settings of both systems.
pub struct Adoption<'a> {
    /// The old log directories.
    pub old: Vec<PathBuf>,
    /// The brokers that `--without-broker` names.
    pub dead: BTreeSet<BrokerId>,
    pub depth: Depth,
    pub settings: BothSettings,
    pub zookeeper: ZooKeeperAccess,
    pub reporter: &'a dyn Reporter,
}

impl Adoption<'_> {
    /// Adds Kafka's `metadata.log.dir` to the old directories, if none of them has the metadata log.
    pub fn with_metadata_directory(mut self) -> Self {
        let has_log = |path: &PathBuf| read::is_directory(&path.join(KRAFT_DIRECTORY));
        if !self.old.is_empty() && self.settings.kafka_has_kraft() && !self.old.iter().any(has_log) {
            self.old.extend(self.settings.metadata_directory().filter(has_log));
        }
        self
    }

    /// Makes the plan for the `new` directories. The old brokers must have stopped. With `is_part`, the other
    /// brokers are adopted on their own machines.
    pub async fn plan(&self, new: &[PathBuf], is_part: bool) -> Outcome<Plan> {
        let mut original = self.read(Brokers::Stopped).await?;
        if let Some(mismatch) = original.mismatches.first() {
            return Err(mismatch.clone());
        }

        self.examine(&mut original, is_part)?;
        Plan::new(original, new, is_part, self.dead.clone())
    }

    /// Reads the old directories and the cluster's metadata.
    pub async fn read(&self, brokers: Brokers) -> Outcome<SourceCluster> {
        let zookeeper = self.read_zookeeper(brokers).await?;
        let directories = read_directories(&self.old, self.depth, brokers, self.reporter)?;
        SourceCluster::of(directories, zookeeper)
    }

    /// Fails if the options or ketcd's settings do not fit the cluster. Adds the differences between the
    /// settings to `original`.
    pub fn examine(&self, original: &mut SourceCluster, is_part: bool) -> Outcome {
        if is_part && original.brokers.len() != 1 {
            return Err(Error::invalid("--part takes over one broker")
                .help("name the directories of one broker only"));
        }
        check_not_dead(original.brokers.iter().copied(), &self.dead)?;

        if original.system != SourceKind::Ketcd {
            original.differences.extend(self.settings.compare(&original.metadata.image(), self.reporter)?);
        }
        if self.depth == Depth::EveryBatch {
            original.verify(self.reporter)?;
        }
        Ok(())
    }

    /// Where Kafka keeps its metadata according to the options and to Kafka's settings.
    pub fn configured_source(&self) -> Option<MetadataSource> {
        if self.zookeeper.address.is_some() {
            return Some(MetadataSource::ZooKeeper);
        }
        if self.settings.kafka_has_kraft() {
            return Some(MetadataSource::MetadataLog);
        }
        self.zookeeper.has_settings().then_some(MetadataSource::ZooKeeper)
    }

    /// Returns `None` if ZooKeeper does not have the cluster's current metadata.
    async fn read_zookeeper(&self, brokers: Brokers) -> Outcome<Option<ZooKeeperCluster>> {
        if self.source()? == MetadataSource::MetadataLog {
            return Ok(None);
        }

        let cluster = self.zookeeper.read(&self.dead, brokers, self.reporter).await?;
        let cluster = cluster.ok_or_else(|| {
            Error::failure("this broker keeps its metadata in ZooKeeper")
                .at(words::list(self.old.iter().map(|path| path.display())))
                .help("add the value of its zookeeper.connect: --zookeeper HOSTS[/CHROOT]")
                .help("if it has migrated to KRaft, also name the directory in its metadata.log.dir")
        })?;
        Ok(Some(cluster))
    }

    fn source(&self) -> Outcome<MetadataSource> {
        let began_with_zookeeper = |path: &&PathBuf| only_used_by_kafka(path) == Some(KafkaMode::ZooKeeper);
        let configured = self.configured_source();
        let Some(directory) = self.old.iter().find(began_with_zookeeper) else {
            let needs_zookeeper = self.old.is_empty() || self.zookeeper.address.is_some();
            return Ok(if needs_zookeeper { MetadataSource::ZooKeeper } else { MetadataSource::MetadataLog });
        };

        let log = match newest_log(self.old.iter().map(PathBuf::as_path)) {
            // What a reverted migration has left need not be readable.
            Err(_) if configured == Some(MetadataSource::ZooKeeper) => None,
            log => log?,
        };
        mode::choose(configured, log.as_ref().map(|log| &log.metadata))
            .map_err(|doubt| Error::failure(doubt.to_string()).at(directory.display()).help(doubt.repair()))
    }
}

/// Fails if one of the brokers whose logs are `present` is said to be `dead`.
pub fn check_not_dead(mut present: impl Iterator<Item = BrokerId>, dead: &BTreeSet<BrokerId>) -> Outcome {
    let Some(broker) = present.find(|broker| dead.contains(broker)) else { return Ok(()) };
    Err(Error::invalid(format!("--without-broker names broker {broker}, but its logs are here"))
        .help("name only brokers whose logs are lost, or leave out that broker's directories"))
}
