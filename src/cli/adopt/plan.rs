//! What is imported into the new directories, and what is not.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::owner::{owner_of, owner_of_new_files};
use ketcd_base::sys::files::read;
use ketcd_base::sys::{Volume, may_have_reflinks};
use ketcd_base::types::words::bytes;
use ketcd_base::types::{BrokerId, LeaderEpoch, Offset, TopicId, ids};
use ketcd_log::adopt::{SourceDirectory, SourceLog, is_unfinished};
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::ClusterImage;
use ketcd_migration::replicas::{self, Difference, ReplicaLog, ReplicaLogs};
use uuid::Uuid;

use super::new_directory::check_unused;
use super::source::{SourceCluster, SourceKind, logs_in};
use crate::prelude::*;

/// The plan of an adoption.
pub struct Plan {
    pub original: SourceCluster,
    data: PathBuf,
    pub metadata: Backup,
    pub image: ClusterImage,
    incarnations: BTreeMap<BrokerId, Uuid>,
    pub differences: Vec<Difference>,
}

impl Plan {
    /// Decides what is imported. Fails if the new directory cannot take it. With `is_part`, other brokers are
    /// taken over on their machines: the metadata stays as it is.
    pub fn new(original: SourceCluster, data: &Path, is_part: bool) -> Outcome<Self> {
        check_unused(data)?;
        if is_part && original.brokers.len() != 1 {
            return Err(Error::invalid("--part takes over one broker")
                .help("name the directories of one broker only"));
        }
        let before = original.metadata.image();
        check_missing(&original, &before)?;

        let incarnations = incarnations(&original)?;
        let mut metadata = original.metadata.clone();
        let mut differences = original.differences.clone();
        if !is_part {
            let logs = replica_logs(original.system, found_logs(&original), &before, &incarnations);
            differences.extend(replicas::adopt(&mut metadata, &logs, &incarnations));
        }
        differences.extend(original.directories.iter().flat_map(|directory| left_out(directory, &before)));
        differences.extend(conversions(&original));
        differences.extend(original.directories.iter().filter_map(|old| placement(old.path(), data)));
        let shared = original.directories.iter().find(|old| have_same(Volume::device_id, old.path(), data));
        differences.extend(shared.and_then(|old| owners(old.path(), data)));

        let plan = Self {
            data: data.to_owned(),
            image: metadata.image(),
            metadata,
            incarnations,
            differences,
            original,
        };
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

    pub fn logs_of(&self, broker: BrokerId) -> impl Iterator<Item = (&SourceDirectory, &SourceLog)> {
        self.logs().filter(move |(directory, _)| directory.meta.node_id == broker.get())
    }

    /// The command that serves the new directory.
    pub fn start_command(&self) -> String {
        let data = self.data.display();
        let ids: Vec<i32> = self.brokers().map(BrokerId::get).collect();
        let nodes = i32::try_from(ids.len()).unwrap_or_default();
        if self.original.system != SourceKind::Ketcd {
            // `ketcd dev` would delete records by its default retention.
            let own = if nodes == 1 { "" } else { "/node-ID" };
            format!(
                "ketcd meta copy --data {data} --etcd ADDRESS --cluster NAME, then `ketcd broker` with \
                 Kafka's retention and security (the same --config and --set), its node.id, and \
                 log.dirs={data}{own}"
            )
        } else if nodes == 1 {
            format!("ketcd dev --data {data}")
        } else if ids.iter().copied().eq(1..=nodes) {
            format!("ketcd dev --nodes {nodes} --data {data}")
        } else {
            format!(
                "ketcd meta copy --data {data} --etcd ADDRESS --cluster NAME, then each broker with its \
                 node.id and log.dirs={data}/node-ID"
            )
        }
    }

    /// The bytes that hard links cannot share. With reflinks, fewer may be copied.
    pub fn copy_bytes(&self, broker: BrokerId) -> u64 {
        self.original.directories_of(broker).map(|old| self.bytes_to_write(old, self.can_link(old))).sum()
    }

    fn can_link(&self, old: &SourceDirectory) -> bool {
        have_same(Volume::device_id, old.path(), &self.data)
            && have_same(Volume::mount_id, old.path(), &self.data)
            && new_owner(old.path(), &self.data).is_none()
    }

    fn bytes_to_write(&self, old: &SourceDirectory, is_shared: bool) -> u64 {
        let logs = old.logs.iter().filter(|log| self.image.topics.contains_key(&log.topic_id));
        logs.map(if is_shared { SourceLog::unshared_bytes } else { SourceLog::size_bytes }).sum()
    }

    /// What is certainly copied must fit. The files of an interrupted attempt are removed first, so their
    /// space is not known.
    fn check_space(&self) -> Outcome {
        if is_unfinished(&self.data) {
            return Ok(());
        }

        let Some(parent) = existing(&self.data) else { return Ok(()) };
        let space = Volume::open(parent).and_then(|volume| volume.space());
        let space = space.map_err(|error| Error::failure(error.to_string()).at(parent.display()))?;
        let of_directory = |old: &SourceDirectory| {
            let may_reflink = may_have_reflinks(parent) && have_same(Volume::device_id, old.path(), parent);
            self.bytes_to_write(old, may_reflink || self.can_link(old))
        };
        let need: u64 = self.original.directories.iter().map(of_directory).sum();
        if space.usable_bytes < need {
            return Err(Error::failure(format!(
                "{} must be copied, and only {} are free",
                bytes(need),
                bytes(space.usable_bytes)
            ))
            .at(self.data.display())
            .help(
                "a new directory with the mount and the owner of the old one shares its files, except those \
                 with old message formats",
            ));
        }
        Ok(())
    }
}

/// They follow from the state of the old cluster, so that a part which starts again recognizes the plan that
/// was confirmed.
fn incarnations(original: &SourceCluster) -> Outcome<BTreeMap<BrokerId, Uuid>> {
    let logs: Vec<_> = found_logs(original).collect();
    let of_broker = |broker: &BrokerId| {
        let state = serde_json::to_vec(&(&original.cluster_id, original.age, broker, &logs))?;
        Ok((*broker, ids::derive_uuid(&state)))
    };
    original.brokers.iter().map(of_broker).collect()
}

fn left_out(directory: &SourceDirectory, image: &ClusterImage) -> impl Iterator<Item = Difference> {
    let unknown = directory.logs.iter().filter(|log| !image.topics.contains_key(&log.topic_id));
    let names = unknown.map(|log| log.partition.to_string()).chain(directory.others.iter().cloned());
    names.map(|name| Difference {
        what: format!("directory {name}"),
        why: format!(
            "left out: the cluster's metadata has no such partition on broker {}",
            directory.meta.node_id
        ),
    })
}

fn conversions(original: &SourceCluster) -> Option<Difference> {
    let converted = logs_in(&original.directories).filter(|(_, log)| log.converted_bytes() > 0);
    let topics: BTreeSet<&str> = converted.map(|(_, log)| log.partition.topic.as_str()).collect();
    (!topics.is_empty()).then(|| Difference {
        what: format!("message formats 0 and 1 in {}", words::list(topics)),
        why: "converted into new files of format 2".to_owned(),
    })
}

/// What to know about the place of the new directory.
fn placement(old: &Path, data: &Path) -> Option<Difference> {
    let why = if read::is_within(existing(data)?, old) {
        "contains the new directory: Kafka does not start on it until that is moved away"
    } else if !have_same(Volume::mount_id, old, data) {
        "is in another mount than the new directory, so its files are copied"
    } else {
        return None;
    };
    Some(Difference { what: old.display().to_string(), why: why.to_owned() })
}

/// The owner of the new files, if that user may not link the old ones.
fn new_owner(old: &Path, data: &Path) -> Option<u32> {
    let before = owner_of(old).ok()?;
    owner_of_new_files(data, old).ok().filter(|after| ![before, 0].contains(after))
}

/// What to know about the owner of files that are linked into both an old and a new directory.
fn owners(old: &Path, data: &Path) -> Option<Difference> {
    let before = owner_of(old).ok()?;
    Some(match new_owner(old, data) {
        None => Difference {
            what: format!("the files keep their owner, user {before}"),
            why:
                "do not use chown on the new directory, because that would also change the old files. To run \
                 ketcd as another user, create the new directory for that user first"
                    .to_owned(),
        },
        Some(after) => Difference {
            what: format!("owner of the files: user {after} instead of {before}"),
            why: "they are copied if the file system cannot share them between users (XFS and Btrfs can)"
                .to_owned(),
        },
    })
}

/// The path itself or its nearest parent that exists.
fn existing(path: &Path) -> Option<&Path> {
    let here = Path::new(".");
    path.ancestors()
        .map(|path| if path == Path::new("") { here } else { path })
        .find(|path| read::exists(path))
}

fn have_same(id: fn(&Volume) -> std::io::Result<u64>, one: &Path, other: &Path) -> bool {
    let id_of = |path: &Path| id(&*Volume::open(existing(path)?).ok()?).ok();
    id_of(one) == id_of(other)
}

/// Fails if the directory of a partition with committed records has disappeared.
fn check_missing(original: &SourceCluster, image: &ClusterImage) -> Outcome {
    for directory in &original.directories {
        let is_known = |name: &&ketcd_base::types::TopicPartition| {
            let topic = image.topic(name.topic.as_str());
            let partition = topic.and_then(|topic| topic.partition(name.partition));
            partition.is_some_and(|partition| partition.replicas.contains(&BrokerId(directory.meta.node_id)))
        };
        let elsewhere = |name: &ketcd_base::types::TopicPartition| {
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
