//! What is imported into the new directories, and what is not.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset, TopicId, ids};
use ketcd_log::adopt::{SourceDirectory, SourceLog};
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::ClusterImage;
use ketcd_migration::replicas::{self, Difference, ReplicaLog, ReplicaLogs};
use ketcd_operations::prelude::*;
use uuid::Uuid;

use super::disks::Disks;
use super::source::{SourceCluster, SourceKind, logs_in};

/// The plan of an adoption.
pub struct Plan {
    pub original: SourceCluster,
    pub disks: Disks,
    pub metadata: Backup,
    pub image: ClusterImage,
    /// The brokers that the cluster goes on without.
    pub dead: BTreeSet<BrokerId>,
    incarnations: BTreeMap<BrokerId, Uuid>,
    pub differences: Vec<Difference>,
}

impl Plan {
    /// Decides what is imported. Fails if the `new` directories cannot take it. With `is_part`, the other
    /// brokers are adopted on their machines, so the metadata stays as it is.
    pub fn new(
        original: SourceCluster,
        new: &[PathBuf],
        is_part: bool,
        dead: BTreeSet<BrokerId>,
    ) -> Outcome<Self> {
        let before = original.metadata.image();
        let incarnations = incarnations(&original)?;
        let mut metadata = original.metadata.clone();
        let mut differences = original.differences.clone();
        if is_part {
            differences.extend(replicas::losses(&before, &dead));
        } else {
            let logs = replica_logs(original.system, found_logs(&original), &before, &incarnations);
            differences.extend(replicas::adopt_without(&mut metadata, &logs, &incarnations, &dead));
        }

        let image = metadata.image();
        let disks = Disks::new(&original, &image, new)?;
        differences.extend(disks.differences());
        Ok(Self { original, disks, metadata, image, dead, incarnations, differences })
    }

    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.incarnations.keys().copied()
    }

    pub fn incarnation(&self, broker: BrokerId) -> Uuid {
        self.incarnations.get(&broker).copied().unwrap_or_default()
    }

    /// The logs that are imported, with the directories that have them.
    pub fn logs(&self) -> impl Iterator<Item = (&SourceDirectory, &SourceLog)> {
        logs_in(&self.original.directories).filter(|(_, log)| self.image.topics.contains_key(&log.topic_id))
    }

    pub fn logs_of(&self, broker: BrokerId) -> impl Iterator<Item = (&SourceDirectory, &SourceLog)> {
        self.logs().filter(move |(directory, _)| directory.meta.node_id == broker.get())
    }

    /// The commands that serve the new directories.
    pub fn start_command(&self) -> String {
        let roots = self.disks.roots();
        let data = words::list(roots.first().map(|root| root.display()));
        let ids: Vec<i32> = self.brokers().map(BrokerId::get).collect();
        let nodes = i32::try_from(ids.len()).unwrap_or_default();

        // `ketcd dev` has one directory, and would delete the records of a Kafka by its default retention.
        let is_of_ketcd = self.original.system == SourceKind::Ketcd;
        if is_of_ketcd && roots.len() == 1 {
            if nodes == 1 {
                return format!("ketcd dev --data {data}");
            }
            if ids.iter().copied().eq(1..=nodes) {
                return format!("ketcd dev --nodes {nodes} --data {data}");
            }
        }

        let copy = format!("ketcd meta copy --data {data} --etcd ADDRESS --cluster NAME");
        let log_dirs = self.log_dirs_to_set();
        if is_of_ketcd {
            format!("{copy}, then each broker with its node.id and {log_dirs}")
        } else {
            format!(
                "{copy}, then `ketcd broker` with Kafka's retention and security (the same --config and \
                 --set), its node.id, and {log_dirs}"
            )
        }
    }

    fn log_dirs_to_set(&self) -> String {
        let of_broker = |broker| words::list(self.disks.log_dirs(broker).iter().map(|path| path.display()));
        match (self.disks.roots(), self.brokers().collect::<Vec<_>>().as_slice()) {
            (_, [only]) => format!("log.dirs={}", of_broker(*only)),
            ([root], _) => format!("log.dirs={}/node-ID", root.display()),
            (_, brokers) => {
                let each = brokers.iter().map(|id| format!("log.dirs={} for broker {id}", of_broker(*id)));
                each.collect::<Vec<_>>().join("; ")
            }
        }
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
