//! Finds the places where the logs of a cluster contradict its metadata.
//!
//! Each function returns all of its findings. A running Kafka has some of them for a moment, and `--check`
//! must tell those from the ones that last.

use std::collections::BTreeSet;

use ketcd_base::types::{BrokerId, TopicId};
use ketcd_log::adopt::{SourceDirectory, SourceError, SourceLog};
use ketcd_log::format::file_names::PARTITION_METADATA;
use ketcd_metadata::image::ClusterImage;
use ketcd_migration::kraft::KafkaMetadata;
use ketcd_operations::prelude::*;

use super::{logs_in, refused};

/// Without ZooKeeper, a log has the id of its topic before its first record.
pub fn logs_without_topic_id(directories: &[SourceDirectory]) -> impl Iterator<Item = Error> {
    let found = logs_in(directories).filter(|(_, log)| log.topic_id == TopicId::ZERO && log.size_bytes() > 0);
    found.map(|(directory, log)| {
        let path = directory.path().join(log.partition.to_string());
        refused(SourceError::BadLog { path, why: format!("{PARTITION_METADATA} is missing or damaged") })
    })
}

/// The error for a log whose topic has another id in ZooKeeper.
pub fn other_topic_id(directory: &SourceDirectory, log: &SourceLog, in_zookeeper: TopicId) -> Error {
    Error::failure(format!("the log has the topic id {}, but ZooKeeper has {in_zookeeper}", log.topic_id))
        .at(directory.path().join(log.partition.to_string()).display())
        .help(format!(
            "Kafka refuses it too. If it is the same topic, remove the file {PARTITION_METADATA} there"
        ))
}

/// Kafka creates the log of a replica immediately. If it is missing, the directory was copied incompletely.
pub fn missing_logs(directories: &[SourceDirectory], metadata: &KafkaMetadata) -> Vec<Error> {
    let brokers: BTreeSet<i32> = directories.iter().map(|directory| directory.meta.node_id).collect();
    let logs = logs_in(directories).map(|(it, log)| (it.meta.node_id, log.topic_id, log.partition.partition));
    let logs: BTreeSet<_> = logs.collect();

    let mut missing = Vec::new();
    for (id, topic) in &metadata.topics {
        for (index, partition) in &topic.partitions {
            let here = brokers.iter().filter(|broker| partition.replicas.contains(broker));
            missing.extend(here.filter(|broker| !logs.contains(&(**broker, *id, *index))).map(|broker| {
                Error::failure(format!(
                    "the directories of broker {broker} have no log of {}-{index}",
                    topic.name
                ))
                .help("name all directories in its log.dirs; if they are copies, copy them again")
                .help("if the log's directory is a symbolic link, move the log itself to that place")
                .help("if the broker was killed while the topic was created, start it once more and stop it")
            }));
        }
    }
    missing
}

/// Finds the partitions that have committed records according to a checkpoint, and no directory.
pub fn disappeared_logs(directories: &[SourceDirectory], image: &ClusterImage) -> Vec<Error> {
    let present: BTreeSet<_> =
        logs_in(directories).map(|(it, log)| (it.meta.node_id, &log.partition)).collect();

    let mut disappeared = Vec::new();
    for directory in directories {
        let broker = directory.meta.node_id;
        for name in directory.missing.iter().filter(|name| !present.contains(&(broker, *name))) {
            let partition =
                image.topic(name.topic.as_str()).and_then(|topic| topic.partition(name.partition));
            if partition.is_some_and(|partition| partition.replicas.contains(&BrokerId(broker))) {
                disappeared.push(
                    Error::failure(format!("the log of {name} had records, and its directory is missing"))
                        .at(directory.path().display())
                        .help("if this is a copy, copy it again while the broker is stopped"),
                );
            }
        }
    }
    disappeared
}
