//! What is imported into the new directories, and what is not.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::source::{SourceCluster, SourceKind, logs_in};
use crate::cli::log::lock_to_change;
use crate::cli::prelude::*;
use crate::log::adopt::{SourceDirectory, SourceLog, is_unfinished};
use crate::metadata::backup::Backup;
use crate::metadata::image::{ClusterImage, ConfigEntity};
use crate::migration::replicas::{self, Difference, ReplicaLog, ReplicaLogs};
use crate::sys::files::owner::{create_for_owner_of, owner_of, owner_of_new_files};
use crate::sys::files::read;
use crate::sys::{DirectoryLock, Volume};
use crate::types::words::bytes;
use crate::types::{BrokerId, LeaderEpoch, Offset, TopicId, random};

/// The plan of an adoption.
pub struct Plan {
    pub original: SourceCluster,
    data: PathBuf,
    pub metadata: Backup,
    image: ClusterImage,
    incarnations: BTreeMap<BrokerId, Uuid>,
    differences: Vec<Difference>,
    /// Whether the new directory is on the file system of the old ones.
    is_shared: bool,
}

/// The plan as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Summary {
    cluster_id: String,
    from: &'static str,
    brokers: Vec<Broker>,
    topics: usize,
    partitions: usize,
    size_bytes: u64,
    configurations: usize,
    users: usize,
    access_rules: usize,
    quotas: usize,
    differences: Vec<Difference>,
}

#[derive(Debug, Serialize)]
struct Broker {
    id: i32,
    directories: Vec<String>,
    was_stopped_cleanly: bool,
    logs: usize,
}

impl Plan {
    /// Decides what is imported. Fails if the new directory cannot take it. With `is_part`, other brokers are taken over on their machines:
    /// the metadata stays as it is.
    pub fn new(original: SourceCluster, data: &Path, is_part: bool) -> Outcome<Self> {
        check_empty(data)?;
        let mut incarnations = BTreeMap::new();
        for directory in &original.directories {
            if original.system == SourceKind::Ketcd || !directory.logs.is_empty() {
                incarnations.entry(BrokerId(directory.meta.node_id)).or_insert_with(random::uuid);
            }
        }
        let before = original.metadata.image();
        check_missing(&original, &before)?;
        let mut metadata = original.metadata.clone();
        let mut differences = original.differences.clone();
        if !is_part {
            let logs = replica_logs(original.system, found_logs(&original), &before, &incarnations);
            differences.extend(replicas::adopt(&mut metadata, &logs, &incarnations));
        }
        let image = metadata.image();
        if original.system == SourceKind::Kafka {
            differences.push(Difference {
                what: "defaults in server.properties, such as log.retention.*".to_owned(),
                why: "not in the directories: give them to ketcd too, with `ketcd broker --config server.properties` or `ketcd dev --set`; by default it deletes records after 7 days".to_owned(),
            });
        }
        for directory in &original.directories {
            let unknown = directory.logs.iter().filter(|log| !before.topics.contains_key(&log.topic_id));
            let unknown = unknown.map(|log| log.partition.to_string());
            differences.extend(unknown.chain(directory.others.iter().cloned()).map(|name| Difference {
                what: format!("directory {name}"),
                why: "left out: the cluster's metadata has no such partition".to_owned(),
            }));
        }
        let is_shared = original.directories.iter().all(|directory| on_same_device(directory.path(), data));
        if is_shared {
            differences.extend(original.directories.first().and_then(|old| owners(old.path(), data)));
        }
        let plan =
            Self { data: data.to_owned(), metadata, image, incarnations, differences, is_shared, original };
        plan.check_space()?;
        Ok(plan)
    }

    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.incarnations.keys().copied()
    }

    pub fn incarnation(&self, broker: BrokerId) -> Uuid {
        self.incarnations.get(&broker).copied().unwrap_or_default()
    }

    /// The new log directory of a broker: the new directory itself if there is only one.
    pub fn directory_of(&self, broker: BrokerId) -> PathBuf {
        let is_only = self.incarnations.len() == 1;
        if is_only { self.data.clone() } else { self.data.join(format!("node-{broker}")) }
    }

    /// The logs that are imported, with the directories that have them.
    pub fn logs(&self) -> impl Iterator<Item = (&SourceDirectory, &SourceLog)> {
        logs_in(&self.original.directories).filter(|(_, log)| self.image.topics.contains_key(&log.topic_id))
    }

    /// The command that serves the new directory.
    pub fn start_command(&self) -> String {
        let data = self.data.display();
        let ids: Vec<i32> = self.brokers().map(BrokerId::get).collect();
        let nodes = i32::try_from(ids.len()).unwrap_or_default();
        if nodes == 1 {
            format!("ketcd dev --data {data}")
        } else if ids.iter().copied().eq(1..=nodes) {
            format!("ketcd dev --nodes {nodes} --data {data}")
        } else {
            format!(
                "ketcd meta copy --data {data} --etcd ADDRESS --cluster NAME, then each broker with its node.id and log.dirs={data}/node-ID"
            )
        }
    }

    fn size_bytes(&self) -> u64 {
        self.logs().map(|(_, log)| log.size_bytes()).sum()
    }

    /// If the files must be copied, they must fit.
    fn check_space(&self) -> Outcome {
        if self.is_shared {
            return Ok(());
        }

        let Some(parent) = existing(&self.data) else { return Ok(()) };
        let space = Volume::open(parent).and_then(|volume| volume.space());
        let space = space.map_err(|error| Error::failure(error.to_string()).at(parent.display()))?;
        let need = self.size_bytes();
        if space.usable_bytes < need {
            return Err(Error::failure(format!(
                "{} must be copied, and only {} are free",
                bytes(need),
                bytes(space.usable_bytes)
            ))
            .at(self.data.display())
            .help("a new directory on the file system of the old one shares its files"));
        }
        Ok(())
    }

    fn summary(&self) -> Summary {
        let configs =
            |is_kind: fn(&ConfigEntity) -> bool| self.image.configs.keys().filter(|it| is_kind(it)).count();
        let brokers = self.incarnations.keys().map(|id| {
            let directories = || self.original.directories.iter().filter(|it| it.meta.node_id == id.get());
            Broker {
                id: id.get(),
                directories: directories().map(|it| it.path().display().to_string()).collect(),
                was_stopped_cleanly: directories().all(|it| it.was_clean),
                logs: directories().map(|it| it.logs.len()).sum(),
            }
        });
        Summary {
            cluster_id: self.original.cluster_id.clone(),
            from: match self.original.system {
                SourceKind::Kafka => "Apache Kafka",
                SourceKind::Ketcd => "ketcd",
            },
            brokers: brokers.collect(),
            topics: self.image.topics.len(),
            partitions: self.image.topics.values().map(|topic| topic.partitions.len()).sum(),
            size_bytes: self.size_bytes(),
            configurations: configs(|it| !matches!(it, ConfigEntity::User(_) | ConfigEntity::Quota(_))),
            users: configs(|it| matches!(it, ConfigEntity::User(_))),
            access_rules: self.image.acls.values().map(|entries| entries.len()).sum(),
            quotas: configs(|it| matches!(it, ConfigEntity::Quota(_))),
            differences: self.differences.clone(),
        }
    }

    pub fn print(&self, output: OutputArgs) -> Outcome {
        let summary = self.summary();
        output.print(&summary, |_| self.text(&summary))
    }

    fn text(&self, summary: &Summary) -> Screen {
        let mut text = Screen::line(format!("{} cluster {}", summary.from, summary.cluster_id));
        for broker in &summary.brokers {
            let stop = if broker.was_stopped_cleanly { "stopped cleanly" } else { "was killed" };
            let id = broker.id;
            let logs = count(broker.logs, "log");
            text.push(format!("  broker {id}: {logs} in {}; {stop}", broker.directories.join(", ")));
        }
        let size = bytes(summary.size_bytes);
        text = text.and("").and(format!("To be imported into {}", self.data.display()));
        text.push(format!(
            "  {} with {}, {size}, {}",
            count(summary.topics, "topic"),
            count(summary.partitions, "partition"),
            if self.is_shared { "linked to the old files" } else { "copied" },
        ));
        text.push(format!(
            "  {}, {}, {}, {}",
            count(summary.configurations, "configuration"),
            count(summary.users, "user"),
            count(summary.access_rules, "ACL"),
            count(summary.quotas, "quota"),
        ));
        if !summary.differences.is_empty() {
            text = text.and("").and("Differs");
        }
        for Difference { what, why } in &summary.differences {
            text.push(format!("  {what}: {why}"));
        }
        text
    }
}

/// The file that a process locks while it uses a directory.
const LOCK: &str = ".lock";
/// The entries that an unused directory may contain.
const UNUSED: [&str; 3] = ["lost+found", LOCK, "meta.properties.tmp"];

/// Creates the new directory and locks it. Another adoption may have written it since the plan was made.
pub fn take_new_directory(old: &[PathBuf], data: &Path) -> Outcome<DirectoryLock> {
    create_for_owner_of(old.first().map_or(data, PathBuf::as_path), data)?;
    let lock = lock_to_change(data)?;
    check_empty(data)?;
    empty(data, &[LOCK]).map_err(|error| Error::cannot_write(data, &error))?;
    Ok(lock)
}

/// Removes everything in the new directory but `kept`. It was empty before, or had the rest of an interrupted adoption.
pub fn empty(path: &Path, kept: &[&str]) -> std::io::Result<()> {
    let volume = Volume::open(path)?;
    for entry in volume.list("")?.unwrap_or_default() {
        match entry.is_directory {
            _ if entry.name == "lost+found" || kept.contains(&entry.name.as_str()) => {}
            true => volume.remove_directory(&entry.name)?,
            false => volume.remove_file(&entry.name)?,
        }
    }
    Ok(())
}

/// What to know about the owner of files that are linked into both an old and a new directory.
fn owners(old: &Path, data: &Path) -> Option<Difference> {
    let before = owner_of(old).ok()?;
    let after = owner_of_new_files(data, old).ok()?;
    Some(if before == after || after == 0 {
        Difference {
            what: format!("owner of the shared files: user {before}"),
            why: "stays: chown on the new directory would change it in the old one too. To run ketcd as another user, create the new directory for that user first".to_owned(),
        }
    } else {
        Difference {
            what: format!("owner of the files: user {after} instead of {before}"),
            why: "they are copied if the file system cannot share them between users (XFS and Btrfs can)"
                .to_owned(),
        }
    })
}

/// Accepts what an interrupted adoption has left.
fn check_empty(data: &Path) -> Outcome {
    let refused =
        |why: String| Err(Error::failure(why).at(data.display()).help("name a new directory: --data NEW"));
    if !read::exists(data) {
        return Ok(());
    }
    match read::directory(data) {
        Ok(entries)
            if is_unfinished(data)
                || entries.iter().all(|(path, _)| {
                    UNUSED.iter().any(|name| path.ends_with(name)) || is_unfinished(path)
                }) =>
        {
            Ok(())
        }
        Ok(_) => refused("the new directory is not empty".to_owned()),
        Err(error) => refused(format!("the new directory cannot be used: {error}")),
    }
}

/// The path itself or its nearest parent that exists.
fn existing(path: &Path) -> Option<&Path> {
    let here = Path::new(".");
    path.ancestors()
        .map(|path| if path == Path::new("") { here } else { path })
        .find(|path| read::exists(path))
}

fn on_same_device(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| existing(path).and_then(|path| Volume::open(path).ok()?.device_id().ok());
    device(one).is_some_and(|id| device(other) == Some(id))
}

/// Fails if the directory of a partition with committed records has disappeared.
fn check_missing(original: &SourceCluster, image: &ClusterImage) -> Outcome {
    for directory in &original.directories {
        let is_known = |name: &&crate::types::TopicPartition| {
            let topic = image.topic(name.topic.as_str());
            let partition = topic.and_then(|topic| topic.partition(name.partition));
            partition.is_some_and(|partition| partition.replicas.contains(&BrokerId(directory.meta.node_id)))
        };
        let elsewhere = |name: &crate::types::TopicPartition| {
            logs_in(&original.directories)
                .any(|(it, log)| it.meta.node_id == directory.meta.node_id && log.partition == *name)
        };
        if let Some(missing) = directory.missing.iter().find(|name| is_known(name) && !elsewhere(name)) {
            return Err(Error::failure(format!(
                "the log of {missing} had records, and its directory is missing"
            ))
            .at(directory.path().display())
            .help("if this is a copy, copy it again while the broker is stopped"));
        }
    }
    Ok(())
}

/// The logs in the directories, with the partition and the broker of each.
pub fn found_logs(original: &SourceCluster) -> impl Iterator<Item = (BrokerId, TopicId, i32, ReplicaLog)> {
    logs_in(&original.directories).map(|(directory, log)| {
        let found = ReplicaLog {
            leader_epoch: log.leader_epoch,
            end: log.end_offset(),
            high_watermark: log.high_watermark,
        };
        (BrokerId(directory.meta.node_id), log.topic_id, log.partition.partition, found)
    })
}

/// The logs of all partitions on `brokers`.
pub fn replica_logs(
    system: SourceKind,
    found: impl Iterator<Item = (BrokerId, TopicId, i32, ReplicaLog)>,
    image: &ClusterImage,
    brokers: &BTreeMap<BrokerId, Uuid>,
) -> ReplicaLogs {
    let mut logs = ReplicaLogs::new();
    // ketcd creates the files of a log with its first record.
    if system == SourceKind::Ketcd {
        let empty =
            ReplicaLog { leader_epoch: LeaderEpoch(-1), end: Offset::ZERO, high_watermark: Offset::ZERO };
        for topic in image.topics.values() {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let here = partition.replicas.iter().filter(|id| brokers.contains_key(id));
                logs.insert((topic.id, index), here.map(|id| (*id, empty)).collect());
            }
        }
    }
    for (broker, topic, index, log) in found {
        logs.entry((topic, index)).or_default().insert(broker, log);
    }
    logs
}
