//! DescribeLogDirs (key 35), v1-5. The log directories, their disk space (KIP-827), and the partitions in
//! them. A log that is being moved is also listed in its target directory, with `is_future`. v5+ tells which
//! directories get no new logs (KIP-1066).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::{TopicName, TopicPartition};
use ketcd_broker::Broker;
use ketcd_broker::context::partitions::Topic;
use ketcd_log::{DirectoryInfo, Log};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::log_dirs::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribedLog, DescribedLogDir,
};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::wire::text;

impl AsyncApi for DescribeLogDirsRequest {
    const VERSIONS: Versions = 1..=5;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        if let Err(error) = access.cluster(Operation::Describe) {
            return DescribeLogDirsResponse { error, ..DescribeLogDirsResponse::default() };
        }
        let requested: Option<Requested> = self.topics.map(|topics| {
            let mut requested = Requested::new();
            for (topic, partitions) in topics {
                requested.entry(topic.as_str().to_owned()).or_default().extend(partitions);
            }
            requested
        });
        let broker = Arc::clone(&context.broker);
        let directories = broker.cx.log_dirs.inspect().await;
        let results = directories.iter().map(|directory| describe(&broker, directory, requested.as_ref()));
        DescribeLogDirsResponse { results: results.collect(), ..DescribeLogDirsResponse::default() }
    }
}

/// Partitions by topic.
type Requested = BTreeMap<String, BTreeSet<i32>>;

fn describe(broker: &Broker, directory: &DirectoryInfo, requested: Option<&Requested>) -> DescribedLogDir {
    let path = text(directory.path.to_string_lossy());
    if directory.failed.is_some() {
        return DescribedLogDir { error: ErrorCode::KafkaStorageError, path, ..DescribedLogDir::default() };
    }
    let is_wanted = |name: &TopicPartition| {
        let of_topic = |requested: &Requested| {
            requested.get(name.topic.as_str()).is_some_and(|partitions| partitions.contains(&name.partition))
        };
        requested.is_none_or(of_topic)
    };
    let of_topic = |topic: Arc<Topic>| {
        let is_here =
            |log: &&Arc<Log>| Some(log.directory_id()) == directory.id && is_wanted(log.partition());
        let logs =
            topic.partitions().map(|partition| partition.log()).filter(is_here).map(|log| DescribedLog {
                index: log.partition().partition,
                size_bytes: signed(log.size_bytes()),
                ..DescribedLog::default()
            });
        Some((topic.name.clone(), logs.collect::<Vec<_>>())).filter(|(_, logs)| !logs.is_empty())
    };
    let mut topics: BTreeMap<TopicName, _> =
        broker.cx.partitions.topics().into_iter().filter_map(of_topic).collect();
    for future in broker.cx.log_dirs.future_logs() {
        let name = &future.partition;
        if is_wanted(name) && Some(future.directory_id) == directory.id {
            topics.entry(name.topic.clone()).or_default().push(DescribedLog {
                index: name.partition,
                size_bytes: signed(future.size_bytes),
                offset_lag: future.offset_lag,
                is_future: true,
            });
        }
    }
    DescribedLogDir {
        error: ErrorCode::None,
        path,
        topics: topics.into_iter().map(|(name, logs)| (text(name.as_str()), logs)).collect(),
        total_bytes: signed(directory.total_bytes),
        usable_bytes: signed(directory.usable_bytes),
        is_cordoned: directory.id.is_some_and(|id| broker.cx.log_dirs.cordoned().contains(&id)),
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
