//! The error of a request, or of a part of it. Code that knows the reason builds an [`ApiError`]; errors of
//! lower layers get their Kafka error code here. Each match is exhaustive, so a new variant does not compile
//! without a code.

use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::InvalidTopicName;
use ketcd_config::AlterError;
use ketcd_controller::placement::PlacementError;
use ketcd_log::{AppendError, ReadError, RecordRefusal};
use ketcd_metadata::features::UpdateError;
use ketcd_metadata::{MarkError, MetadataError};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::{PartitionError, reassignment};

/// A Kafka error code with a message for the client, like Kafka's `ApiError`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub code: ErrorCode,
    /// What failed, where, and how to solve it.
    pub message: String,
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl ToString) -> Self {
        Self { code, message: message.to_string() }
    }

    /// An error with the code INVALID_REQUEST.
    pub fn invalid(message: impl ToString) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }

    /// The message in the codec's type.
    pub fn text(&self) -> Option<StrBytes> {
        Some(StrBytes::from_string(self.message.clone()))
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.message())
    }
}

macro_rules! refusals {
    ($($code:path: $error:ty;)*) => {
        $(impl From<$error> for ApiError {
            fn from(error: $error) -> Self {
                Self::new($code(&error), error)
            }
        })*
    };
}

refusals! {
    of_partition: PartitionError;
    of_read: ReadError;
    of_metadata: MetadataError;
    of_placement: PlacementError;
    of_reassignment: reassignment::ReassignmentError;
    of_alter: AlterError;
    of_feature_update: UpdateError;
    of_mark: MarkError;
    of_topic_name: InvalidTopicName;
}

/// The code for a failed append or read of a partition.
pub fn of_partition(error: &PartitionError) -> ErrorCode {
    match error {
        // Kafka has no code for a leader that is not ready. All clients try again after this one.
        PartitionError::NotLeader { .. } | PartitionError::RoleNotReady { .. } => {
            ErrorCode::NotLeaderOrFollower
        }
        PartitionError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        PartitionError::UnknownLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
        PartitionError::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
        PartitionError::NotEnoughReplicasAfterAppend { .. } => ErrorCode::NotEnoughReplicasAfterAppend,
        PartitionError::TimedOut { .. } => ErrorCode::RequestTimedOut,
        // Kafka returns this code to an unknown replica and to one with an old broker epoch.
        PartitionError::NotFollowing { .. } | PartitionError::Follower(_) => ErrorCode::NotLeaderOrFollower,
        PartitionError::Append(error) => of_append(error),
        PartitionError::Read(error) => of_read(error),
        PartitionError::Remote(_) => ErrorCode::KafkaStorageError,
    }
}

/// The code for an append that the log refused.
pub fn of_append(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Corrupt(_) => ErrorCode::CorruptMessage,
        AppendError::UnsupportedMagic { .. } => ErrorCode::UnsupportedForMessageFormat,
        AppendError::InvalidRecord { .. } | AppendError::BadCompression { .. } => ErrorCode::InvalidRecord,
        AppendError::RefusedRecords(records) => {
            if records.iter().all(|record| matches!(record.reason, RecordRefusal::NoKey)) {
                ErrorCode::InvalidRecord
            } else {
                ErrorCode::InvalidTimestamp
            }
        }
        AppendError::TooLarge { .. } | AppendError::TooLargeDecompressed { .. } => ErrorCode::MessageTooLarge,
        AppendError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
        AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::UnverifiedTransaction => ErrorCode::InvalidTxnState,
        AppendError::OtherTransaction { .. } => ErrorCode::ConcurrentTransactions,
        AppendError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        AppendError::StaleLeaderEpoch { .. } => ErrorCode::NotLeaderOrFollower,
        AppendError::NotContiguous { .. } => ErrorCode::CorruptMessage,
        AppendError::ReadOnlyMirror { .. } | AppendError::NotMirror { .. } | AppendError::OverLimit => {
            ErrorCode::PolicyViolation
        }
        AppendError::NotAtMirrorEnd { .. } => ErrorCode::OffsetOutOfRange,
        AppendError::Unusable(_) => ErrorCode::KafkaStorageError,
    }
}

/// The code for a failed read of a log.
pub const fn of_read(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Damaged { .. } | ReadError::Unusable(_) => ErrorCode::KafkaStorageError,
    }
}

/// The code for a change that etcd did not accept. If a retry can succeed, the code is retriable.
pub const fn of_metadata(error: &MetadataError) -> ErrorCode {
    match error {
        // Clients retry after REQUEST_TIMED_OUT without searching for another controller.
        MetadataError::Unreachable { .. }
        | MetadataError::UnknownOutcome { .. }
        | MetadataError::NotYetVisible { .. }
        | MetadataError::NoSpace
        // The operator may be about to change the password or the permissions here too.
        | MetadataError::Refused { .. } => ErrorCode::RequestTimedOut,
        MetadataError::Conflict { .. } | MetadataError::NotController | MetadataError::Closed => {
            ErrorCode::NotController
        }
        MetadataError::BrokerNotLive { .. } => ErrorCode::BrokerNotAvailable,
        MetadataError::AlreadyExists { .. } => ErrorCode::TopicAlreadyExists,
        MetadataError::NotFound { .. } => ErrorCode::UnknownTopicOrPartition,
        MetadataError::Invalid { .. } => ErrorCode::InvalidRequest,
        MetadataError::TooLarge { .. } | MetadataError::OverLimit { .. } => ErrorCode::PolicyViolation,
        MetadataError::Unreadable { .. }
        | MetadataError::DuplicateNodeId { .. }
        | MetadataError::ClusterIdMismatch { .. }
        | MetadataError::RolledBack { .. }
        | MetadataError::ChangeRolledBack { .. }
        | MetadataError::BeingReplaced
        | MetadataError::RefusedByOther
        | MetadataError::ClusterInBucket { .. }
        | MetadataError::BucketUnknown { .. }
        | MetadataError::OldBroker { .. }
        | MetadataError::OtherAdoption { .. }
        | MetadataError::SharedWithKubernetes
        | MetadataError::OpenEtcd { .. }
        | MetadataError::UnsupportedFeature { .. }
        | MetadataError::InvalidOption { .. }
        | MetadataError::StateFile { .. } => ErrorCode::UnknownServerError,
    }
}

const fn of_topic_name(_: &InvalidTopicName) -> ErrorCode {
    ErrorCode::InvalidTopicException
}

const fn of_placement(error: &PlacementError) -> ErrorCode {
    match error {
        PlacementError::InvalidPartitions { .. } => ErrorCode::InvalidPartitions,
        PlacementError::InvalidReplicationFactor { .. } | PlacementError::NotEnoughBrokers { .. } => {
            ErrorCode::InvalidReplicationFactor
        }
    }
}

const fn of_reassignment(error: &reassignment::ReassignmentError) -> ErrorCode {
    use reassignment::ReassignmentError;
    match error {
        ReassignmentError::NoPartition => ErrorCode::UnknownTopicOrPartition,
        ReassignmentError::CatchingUp { .. }
        | ReassignmentError::TooFewInSync { .. }
        | ReassignmentError::NotChecked
        | ReassignmentError::Restored
        | ReassignmentError::NoLeader => ErrorCode::InvalidReplicaAssignment,
        ReassignmentError::NotInProgress => ErrorCode::NoReassignmentInProgress,
    }
}

/// The code for a feature level that was not finalized.
const fn of_feature_update(error: &UpdateError) -> ErrorCode {
    match error {
        UpdateError::Invalid(_) => ErrorCode::InvalidUpdateVersion,
        UpdateError::Metadata(error) => match of_metadata(error) {
            ErrorCode::UnknownServerError => ErrorCode::FeatureUpdateFailed,
            code => code,
        },
    }
}

/// The code for a mark that was not changed. POLICY_VIOLATION tells `ketcd mirror` that the topic was
/// promoted, so no other error may have that code.
const fn of_mark(error: &MarkError) -> ErrorCode {
    match error {
        MarkError::UnknownTopic { .. } => ErrorCode::UnknownTopicId,
        MarkError::NoMirror(_) | MarkError::Paused(_) => ErrorCode::PolicyViolation,
        MarkError::BeingRestored(_) => ErrorCode::LeaderNotAvailable,
        MarkError::Invalid(_) | MarkError::Metadata(MetadataError::TooLarge { .. }) => {
            ErrorCode::InvalidRequest
        }
        MarkError::Metadata(error) => of_metadata(error),
    }
}

const fn of_alter(error: &AlterError) -> ErrorCode {
    match error {
        AlterError::Request(_) => ErrorCode::InvalidRequest,
        AlterError::Config(_) => ErrorCode::InvalidConfig,
    }
}
