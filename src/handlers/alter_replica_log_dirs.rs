//! AlterReplicaLogDirs (key 34), v1-2. Moves the logs of this broker's replicas between its log directories
//! (KIP-113).
//!
//! - The response means that a move has begun and survives a crash, not that it is complete. DescribeLogDirs
//!   shows its progress.
//! - A replica that does not exist yet on this broker will be created in the requested directory.

use std::path::Path;

use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName as WireTopicName,
};
use ketcd_base::info;
use ketcd_base::types::{MaybeFuture, TopicName, TopicPartition, shortened};
use ketcd_log::MoveError;
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, LOGGED_CHARS_MAX, RequestContext, Versions};

impl AsyncApi for AlterReplicaLogDirsRequest {
    const VERSIONS: Versions = 1..=2;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let allowed = access.cluster(Operation::Alter);
        let mut results = Vec::new();
        let mut begun = Vec::new();
        for directory in &self.dirs {
            for topic in &directory.topics {
                let partitions = topic.partitions.iter().map(|index| {
                    let path = Path::new(directory.path.as_str());
                    let result = AlterReplicaLogDirPartitionResult::default().with_partition_index(*index);
                    match allowed.and_then(|()| move_log(&context, &topic.name, *index, path)) {
                        Ok(step) => {
                            begun.push(step);
                            result
                        }
                        Err(code) => result.with_error_code(code.code()),
                    }
                });
                let result = AlterReplicaLogDirTopicResult::default().with_topic_name(topic.name.clone());
                results.push(result.with_partitions(partitions.collect()));
            }
        }
        for step in begun {
            step.await;
        }
        AlterReplicaLogDirsResponse::default().with_results(results)
    }
}

fn move_log(
    context: &RequestContext,
    topic: &WireTopicName,
    index: i32,
    directory: &Path,
) -> Result<MaybeFuture<()>, ErrorCode> {
    let name = TopicName::new(topic).map_err(|_| ErrorCode::UnknownTopicOrPartition)?;
    let partition = TopicPartition::new(name, index);
    let broker = &context.broker;
    broker.cx.log_dirs.move_log(&partition, directory).map_err(|error| {
        if let Some(kept_back) = context.may_log() {
            let directory = directory.to_string_lossy();
            let error = error.to_string();
            let [directory, error] = [&*directory, &error].map(|text| shortened(text, LOGGED_CHARS_MAX));
            info!(%partition, %directory, %error, kept_back, "move of a log refused");
        }
        let image = broker.image();
        let exists = image.topic(topic).is_some_and(|topic| topic.partition(index).is_some());
        // Kafka's `ReplicaManager.alterReplicaLogDirs` returns the same error codes.
        match error {
            MoveError::UnknownDirectory(_) => ErrorCode::LogDirNotFound,
            MoveError::Offline(_) => ErrorCode::KafkaStorageError,
            MoveError::Cordoned(_) => ErrorCode::InvalidReplicaAssignment,
            MoveError::NoLog if exists => ErrorCode::ReplicaNotAvailable,
            MoveError::NoLog => ErrorCode::UnknownTopicOrPartition,
        }
    })
}
