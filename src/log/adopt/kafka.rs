//! Recognizes the log directories of Apache Kafka, on which no broker may start.

use std::path::Path;

use ketcd_base::sys::files::{read, small_file};
use ketcd_base::types::TopicPartition;

use crate::format::checkpoint::MetaProperties;
use crate::format::file_names::{KRAFT_DIRECTORY, META_PROPERTIES, RECOVERY_POINT_CHECKPOINT};

/// Where a cluster of Apache Kafka keeps its metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KafkaMode {
    ZooKeeper,
    Kraft,
}

/// The mode of the Kafka that has created this directory, unless it has a file of ketcd. A broker that has
/// migrated to KRaft since then still has [`KafkaMode::ZooKeeper`] here. Changes nothing.
pub fn only_used_by_kafka(directory: &Path) -> Option<KafkaMode> {
    let meta = small_file::read_if_present(&directory.join(META_PROPERTIES)).ok()??;
    if MetaProperties::is_of_zookeeper(&meta) {
        return Some(KafkaMode::ZooKeeper);
    }

    let entries = read::directory(directory).ok()?;
    let names = || entries.iter().filter_map(|(path, _)| path.file_name()?.to_str());
    let is_log = |name: &str| TopicPartition::from_directory_name(name).is_some();
    let has_ketcd_file =
        names().any(|name| name.starts_with("ketcd-") && read::is_file(&directory.join(name)));
    let was_used = names().any(|name| is_log(name) || name == RECOVERY_POINT_CHECKPOINT);

    // A directory of ketcd may have lost its other files. Only Java writes a second comment, with the date.
    let is_of_java = meta.split(|byte| *byte == b'\n').filter(|line| line.starts_with(b"#")).count() > 1;
    let has_kafka_file =
        is_of_java || names().any(|name| [KRAFT_DIRECTORY, "bootstrap.checkpoint"].contains(&name));
    (was_used && has_kafka_file && !has_ketcd_file).then_some(KafkaMode::Kraft)
}
