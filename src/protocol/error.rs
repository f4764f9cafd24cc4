//! Kafka's error codes, from `org.apache.kafka.common.protocol.Errors` of 4.3.1. Client tools show the
//! messages to users.

use std::fmt;

/// The properties of one error code.
struct ErrorRow {
    code: ErrorCode,
    name: &'static str,
    /// Whether the Java client retries the request.
    retriable: bool,
    message: &'static str,
}

const FINAL: bool = false;
const RETRY: bool = true;

/// Declares the codes in numerical order: number, Kafka's name, whether clients retry, and the default
/// message.
macro_rules! error_codes {
    ($(
        $(#[$default:meta])? $code:ident = $number:literal, $name:literal, $retriable:ident, $message:literal;
    )*) => {
        /// The error of a response. The discriminant is the number in the protocol.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[repr(i16)]
        pub enum ErrorCode {
            $($(#[$default])? $code = $number,)*
        }

        /// All codes from -1 up.
        static TABLE: &[ErrorRow] = &[$(
            ErrorRow { code: ErrorCode::$code, name: $name, retriable: $retriable, message: $message },
        )*];
    };
}

error_codes! {
    UnknownServerError = -1, "UNKNOWN_SERVER_ERROR", FINAL, "The server experienced an unexpected error when \
        processing the request.";
    #[default]
    None = 0, "NONE", FINAL, "";
    OffsetOutOfRange = 1, "OFFSET_OUT_OF_RANGE", FINAL, "The requested offset is not within the range of \
        offsets maintained by the server.";
    CorruptMessage = 2, "CORRUPT_MESSAGE", RETRY, "This message has failed its CRC checksum, exceeds the \
        valid size, has a null key for a compacted topic, or is otherwise corrupt.";
    UnknownTopicOrPartition = 3, "UNKNOWN_TOPIC_OR_PARTITION", RETRY, "This server does not host this \
        topic-partition.";
    InvalidFetchSize = 4, "INVALID_FETCH_SIZE", FINAL, "The requested fetch size is invalid.";
    LeaderNotAvailable = 5, "LEADER_NOT_AVAILABLE", RETRY, "There is no leader for this topic-partition as \
        we are in the middle of a leadership election.";
    NotLeaderOrFollower = 6, "NOT_LEADER_OR_FOLLOWER", RETRY, "For requests intended only for the leader, \
        this error indicates that the broker is not the current leader. For requests intended for any \
        replica, this error indicates that the broker is not a replica of the topic partition.";
    RequestTimedOut = 7, "REQUEST_TIMED_OUT", RETRY, "The request timed out.";
    BrokerNotAvailable = 8, "BROKER_NOT_AVAILABLE", FINAL, "The broker is not available.";
    ReplicaNotAvailable = 9, "REPLICA_NOT_AVAILABLE", RETRY, "The replica is not available for the requested \
        topic-partition. Produce/Fetch requests and other requests intended only for the leader or follower \
        return NOT_LEADER_OR_FOLLOWER if the broker is not a replica of the topic-partition.";
    MessageTooLarge = 10, "MESSAGE_TOO_LARGE", FINAL, "The request included a message larger than the max \
        message size the server will accept.";
    StaleControllerEpoch = 11, "STALE_CONTROLLER_EPOCH", FINAL, "The controller moved to another broker.";
    OffsetMetadataTooLarge = 12, "OFFSET_METADATA_TOO_LARGE", FINAL, "The metadata field of the offset \
        request was too large.";
    NetworkException = 13, "NETWORK_EXCEPTION", RETRY, "The server disconnected before a response was \
        received.";
    CoordinatorLoadInProgress = 14, "COORDINATOR_LOAD_IN_PROGRESS", RETRY, "The coordinator is loading and \
        hence can't process requests.";
    CoordinatorNotAvailable = 15, "COORDINATOR_NOT_AVAILABLE", RETRY, "The coordinator is not available.";
    NotCoordinator = 16, "NOT_COORDINATOR", RETRY, "This is not the correct coordinator.";
    InvalidTopicException = 17, "INVALID_TOPIC_EXCEPTION", FINAL, "The request attempted to perform an \
        operation on an invalid topic.";
    RecordListTooLarge = 18, "RECORD_LIST_TOO_LARGE", FINAL, "The request included message batch larger than \
        the configured segment size on the server.";
    NotEnoughReplicas = 19, "NOT_ENOUGH_REPLICAS", RETRY, "Messages are rejected since there are fewer \
        in-sync replicas than required.";
    NotEnoughReplicasAfterAppend = 20, "NOT_ENOUGH_REPLICAS_AFTER_APPEND", RETRY, "Messages are written to \
        the log, but to fewer in-sync replicas than required.";
    InvalidRequiredAcks = 21, "INVALID_REQUIRED_ACKS", FINAL, "Produce request specified an invalid value \
        for required acks.";
    IllegalGeneration = 22, "ILLEGAL_GENERATION", FINAL, "Specified group generation id is not valid.";
    InconsistentGroupProtocol = 23, "INCONSISTENT_GROUP_PROTOCOL", FINAL, "The group member's supported \
        protocols are incompatible with those of existing members or first group member tried to join with \
        empty protocol type or empty protocol list.";
    InvalidGroupId = 24, "INVALID_GROUP_ID", FINAL, "The group id is invalid.";
    UnknownMemberId = 25, "UNKNOWN_MEMBER_ID", FINAL, "The coordinator is not aware of this member.";
    InvalidSessionTimeout = 26, "INVALID_SESSION_TIMEOUT", FINAL, "The session timeout is not within the \
        range allowed by the broker (as configured by group.min.session.timeout.ms and \
        group.max.session.timeout.ms).";
    RebalanceInProgress = 27, "REBALANCE_IN_PROGRESS", FINAL, "The group is rebalancing, so a rejoin is \
        needed.";
    InvalidCommitOffsetSize = 28, "INVALID_COMMIT_OFFSET_SIZE", FINAL, "The committing offset data size is \
        not valid.";
    TopicAuthorizationFailed = 29, "TOPIC_AUTHORIZATION_FAILED", FINAL, "Topic authorization failed.";
    GroupAuthorizationFailed = 30, "GROUP_AUTHORIZATION_FAILED", FINAL, "Group authorization failed.";
    ClusterAuthorizationFailed = 31, "CLUSTER_AUTHORIZATION_FAILED", FINAL, "Cluster authorization failed.";
    InvalidTimestamp = 32, "INVALID_TIMESTAMP", FINAL, "The timestamp of the message is out of \
        acceptable range.";
    UnsupportedSaslMechanism = 33, "UNSUPPORTED_SASL_MECHANISM", FINAL, "The broker does not support the \
        requested SASL mechanism.";
    IllegalSaslState = 34, "ILLEGAL_SASL_STATE", FINAL, "Request is not valid given the current SASL state.";
    UnsupportedVersion = 35, "UNSUPPORTED_VERSION", FINAL, "The version of API is not supported.";
    TopicAlreadyExists = 36, "TOPIC_ALREADY_EXISTS", FINAL, "Topic with this name already exists.";
    InvalidPartitions = 37, "INVALID_PARTITIONS", FINAL, "Number of partitions is below 1.";
    InvalidReplicationFactor = 38, "INVALID_REPLICATION_FACTOR", FINAL, "Replication factor is below 1 or \
        larger than the number of available brokers.";
    InvalidReplicaAssignment = 39, "INVALID_REPLICA_ASSIGNMENT", FINAL, "Replica assignment is invalid.";
    InvalidConfig = 40, "INVALID_CONFIG", FINAL, "Configuration is invalid.";
    NotController = 41, "NOT_CONTROLLER", RETRY, "This is not the correct controller for this cluster.";
    InvalidRequest = 42, "INVALID_REQUEST", FINAL, "This most likely occurs because of a request being \
        malformed by the client library or the message was sent to an incompatible broker. See the broker \
        logs for more details.";
    UnsupportedForMessageFormat = 43, "UNSUPPORTED_FOR_MESSAGE_FORMAT", FINAL, "The message format version \
        on the broker does not support the request.";
    PolicyViolation = 44, "POLICY_VIOLATION", FINAL, "Request parameters do not satisfy the configured \
        policy.";
    OutOfOrderSequenceNumber = 45, "OUT_OF_ORDER_SEQUENCE_NUMBER", FINAL, "The broker received an out of \
        order sequence number.";
    DuplicateSequenceNumber = 46, "DUPLICATE_SEQUENCE_NUMBER", FINAL, "The broker received a duplicate \
        sequence number.";
    InvalidProducerEpoch = 47, "INVALID_PRODUCER_EPOCH", FINAL, "Producer attempted to produce with an \
        old epoch.";
    InvalidTxnState = 48, "INVALID_TXN_STATE", FINAL, "The producer attempted a transactional operation in \
        an invalid state.";
    InvalidProducerIdMapping = 49, "INVALID_PRODUCER_ID_MAPPING", FINAL, "The producer attempted to use a \
        producer id which is not currently assigned to its transactional id.";
    InvalidTransactionTimeout = 50, "INVALID_TRANSACTION_TIMEOUT", FINAL, "The transaction timeout is larger \
        than the maximum value allowed by the broker (as configured by transaction.max.timeout.ms).";
    ConcurrentTransactions = 51, "CONCURRENT_TRANSACTIONS", RETRY, "The producer attempted to update a \
        transaction while another concurrent operation on the same transaction was ongoing.";
    TransactionCoordinatorFenced = 52, "TRANSACTION_COORDINATOR_FENCED", FINAL, "Indicates that the \
        transaction coordinator sending a WriteTxnMarker is no longer the current coordinator for a given \
        producer.";
    TransactionalIdAuthorizationFailed = 53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", FINAL,
        "Transactional Id authorization failed.";
    SecurityDisabled = 54, "SECURITY_DISABLED", FINAL, "Security features are disabled.";
    OperationNotAttempted = 55, "OPERATION_NOT_ATTEMPTED", FINAL, "The broker did not attempt to execute \
        this operation. This may happen for batched RPCs where some operations in the batch failed, causing \
        the broker to respond without trying the rest.";
    KafkaStorageError = 56, "KAFKA_STORAGE_ERROR", RETRY, "Disk error when trying to access log file on \
        the disk.";
    LogDirNotFound = 57, "LOG_DIR_NOT_FOUND", FINAL, "The user-specified log directory is not found in the \
        broker config.";
    SaslAuthenticationFailed = 58, "SASL_AUTHENTICATION_FAILED", FINAL, "SASL Authentication failed.";
    UnknownProducerId = 59, "UNKNOWN_PRODUCER_ID", FINAL, "This exception is raised by the broker if it \
        could not locate the producer metadata associated with the producerId in question. This could happen \
        if, for instance, the producer's records were deleted because their retention time had elapsed. Once \
        the last records of the producerId are removed, the producer's metadata is removed from the broker, \
        and future appends by the producer will return this exception.";
    ReassignmentInProgress = 60, "REASSIGNMENT_IN_PROGRESS", FINAL,
        "A partition reassignment is in progress.";
    DelegationTokenAuthDisabled = 61, "DELEGATION_TOKEN_AUTH_DISABLED", FINAL,
        "Delegation Token feature is not enabled.";
    DelegationTokenNotFound = 62, "DELEGATION_TOKEN_NOT_FOUND", FINAL,
        "Delegation Token is not found on server.";
    DelegationTokenOwnerMismatch = 63, "DELEGATION_TOKEN_OWNER_MISMATCH", FINAL, "Specified Principal is not \
        valid Owner/Renewer.";
    DelegationTokenRequestNotAllowed = 64, "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED", FINAL, "Delegation Token \
        requests are not allowed on PLAINTEXT/1-way SSL channels and on delegation token authenticated \
        channels.";
    DelegationTokenAuthorizationFailed = 65, "DELEGATION_TOKEN_AUTHORIZATION_FAILED", FINAL,
        "Delegation Token authorization failed.";
    DelegationTokenExpired = 66, "DELEGATION_TOKEN_EXPIRED", FINAL, "Delegation Token is expired.";
    InvalidPrincipalType = 67, "INVALID_PRINCIPAL_TYPE", FINAL, "Supplied principalType is not supported.";
    NonEmptyGroup = 68, "NON_EMPTY_GROUP", FINAL, "The group is not empty.";
    GroupIdNotFound = 69, "GROUP_ID_NOT_FOUND", FINAL, "The group id does not exist.";
    FetchSessionIdNotFound = 70, "FETCH_SESSION_ID_NOT_FOUND", RETRY, "The fetch session ID was not found.";
    InvalidFetchSessionEpoch = 71, "INVALID_FETCH_SESSION_EPOCH", RETRY,
        "The fetch session epoch is invalid.";
    ListenerNotFound = 72, "LISTENER_NOT_FOUND", RETRY, "There is no listener on the leader broker that \
        matches the listener on which metadata request was processed.";
    TopicDeletionDisabled = 73, "TOPIC_DELETION_DISABLED", FINAL, "Topic deletion is disabled.";
    FencedLeaderEpoch = 74, "FENCED_LEADER_EPOCH", RETRY, "The leader epoch in the request is older than the \
        epoch on the broker.";
    UnknownLeaderEpoch = 75, "UNKNOWN_LEADER_EPOCH", RETRY, "The leader epoch in the request is newer than \
        the epoch on the broker.";
    UnsupportedCompressionType = 76, "UNSUPPORTED_COMPRESSION_TYPE", FINAL, "The requesting client does not \
        support the compression type of given partition.";
    StaleBrokerEpoch = 77, "STALE_BROKER_EPOCH", FINAL, "Broker epoch has changed.";
    OffsetNotAvailable = 78, "OFFSET_NOT_AVAILABLE", RETRY, "The leader high watermark has not caught up \
        from a recent leader election so the offsets cannot be guaranteed to be monotonically increasing.";
    MemberIdRequired = 79, "MEMBER_ID_REQUIRED", FINAL, "The group member needs to have a valid member id \
        before actually entering a consumer group.";
    PreferredLeaderNotAvailable = 80, "PREFERRED_LEADER_NOT_AVAILABLE", RETRY,
        "The preferred leader was not available.";
    GroupMaxSizeReached = 81, "GROUP_MAX_SIZE_REACHED", FINAL, "The group has reached its maximum size.";
    FencedInstanceId = 82, "FENCED_INSTANCE_ID", FINAL, "The broker rejected this static consumer since \
        another consumer with the same group.instance.id has registered with a different member.id.";
    EligibleLeadersNotAvailable = 83, "ELIGIBLE_LEADERS_NOT_AVAILABLE", RETRY, "Eligible topic partition \
        leaders are not available.";
    ElectionNotNeeded = 84, "ELECTION_NOT_NEEDED", RETRY, "Leader election not needed for topic partition.";
    NoReassignmentInProgress = 85, "NO_REASSIGNMENT_IN_PROGRESS", FINAL,
        "No partition reassignment is in progress.";
    GroupSubscribedToTopic = 86, "GROUP_SUBSCRIBED_TO_TOPIC", FINAL, "Deleting offsets of a topic is \
        forbidden while the consumer group is actively subscribed to it.";
    InvalidRecord = 87, "INVALID_RECORD", FINAL, "This record has failed the validation on broker and hence \
        will be rejected.";
    UnstableOffsetCommit = 88, "UNSTABLE_OFFSET_COMMIT", RETRY, "There are unstable offsets that need to be \
        cleared.";
    ThrottlingQuotaExceeded = 89, "THROTTLING_QUOTA_EXCEEDED", RETRY,
        "The throttling quota has been exceeded.";
    ProducerFenced = 90, "PRODUCER_FENCED", FINAL, "There is a newer producer with the same transactionalId \
        which fences the current one.";
    ResourceNotFound = 91, "RESOURCE_NOT_FOUND", FINAL, "A request illegally referred to a resource that \
        does not exist.";
    DuplicateResource = 92, "DUPLICATE_RESOURCE", FINAL, "A request illegally referred to the same \
        resource twice.";
    UnacceptableCredential = 93, "UNACCEPTABLE_CREDENTIAL", FINAL, "Requested credential would not meet \
        criteria for acceptability.";
    InconsistentVoterSet = 94, "INCONSISTENT_VOTER_SET", FINAL, "Indicates that the either the sender or \
        recipient of a voter-only request is not one of the expected voters.";
    InvalidUpdateVersion = 95, "INVALID_UPDATE_VERSION", FINAL, "The given update version was invalid.";
    FeatureUpdateFailed = 96, "FEATURE_UPDATE_FAILED", FINAL, "Unable to update finalized features due to an \
        unexpected server error.";
    PrincipalDeserializationFailure = 97, "PRINCIPAL_DESERIALIZATION_FAILURE", FINAL, "Request principal \
        deserialization failed during forwarding. This indicates an internal error on the broker cluster \
        security setup.";
    SnapshotNotFound = 98, "SNAPSHOT_NOT_FOUND", FINAL, "Requested snapshot was not found.";
    PositionOutOfRange = 99, "POSITION_OUT_OF_RANGE", FINAL, "Requested position is not greater than or \
        equal to zero, and less than the size of the snapshot.";
    UnknownTopicId = 100, "UNKNOWN_TOPIC_ID", RETRY, "This server does not host this topic ID.";
    DuplicateBrokerRegistration = 101, "DUPLICATE_BROKER_REGISTRATION", FINAL,
        "This broker ID is already in use.";
    BrokerIdNotRegistered = 102, "BROKER_ID_NOT_REGISTERED", FINAL, "The given broker ID was not registered.";
    InconsistentTopicId = 103, "INCONSISTENT_TOPIC_ID", RETRY, "The log's topic ID did not match the topic \
        ID in the request.";
    InconsistentClusterId = 104, "INCONSISTENT_CLUSTER_ID", FINAL, "The clusterId in the request does not \
        match that found on the server.";
    TransactionalIdNotFound = 105, "TRANSACTIONAL_ID_NOT_FOUND", FINAL,
        "The transactionalId could not be found.";
    FetchSessionTopicIdError = 106, "FETCH_SESSION_TOPIC_ID_ERROR", RETRY, "The fetch session encountered \
        inconsistent topic ID usage.";
    IneligibleReplica = 107, "INELIGIBLE_REPLICA", FINAL, "The new ISR contains at least one ineligible \
        replica.";
    NewLeaderElected = 108, "NEW_LEADER_ELECTED", FINAL, "The AlterPartition request successfully updated \
        the partition state but the leader has changed.";
    OffsetMovedToTieredStorage = 109, "OFFSET_MOVED_TO_TIERED_STORAGE", FINAL, "The requested offset is \
        moved to tiered storage.";
    FencedMemberEpoch = 110, "FENCED_MEMBER_EPOCH", FINAL, "The member epoch is fenced by the group \
        coordinator. The member must abandon all its partitions and rejoin.";
    UnreleasedInstanceId = 111, "UNRELEASED_INSTANCE_ID", FINAL, "The instance ID is still used by another \
        member in the consumer group. That member must leave first.";
    UnsupportedAssignor = 112, "UNSUPPORTED_ASSIGNOR", FINAL, "The assignor or its version range is not \
        supported by the consumer group.";
    StaleMemberEpoch = 113, "STALE_MEMBER_EPOCH", FINAL, "The member epoch is stale. The member must retry \
        after receiving its updated member epoch via the ConsumerGroupHeartbeat API.";
    MismatchedEndpointType = 114, "MISMATCHED_ENDPOINT_TYPE", FINAL, "The request was sent to an endpoint of \
        the wrong type.";
    UnsupportedEndpointType = 115, "UNSUPPORTED_ENDPOINT_TYPE", FINAL,
        "This endpoint type is not supported yet.";
    UnknownControllerId = 116, "UNKNOWN_CONTROLLER_ID", FINAL, "This controller ID is not known.";
    UnknownSubscriptionId = 117, "UNKNOWN_SUBSCRIPTION_ID", FINAL, "Client sent a push telemetry request \
        with an invalid or outdated subscription ID.";
    TelemetryTooLarge = 118, "TELEMETRY_TOO_LARGE", FINAL, "Client sent a push telemetry request larger than \
        the maximum size the broker will accept.";
    InvalidRegistration = 119, "INVALID_REGISTRATION", FINAL, "The controller has considered the broker \
        registration to be invalid.";
    TransactionAbortable = 120, "TRANSACTION_ABORTABLE", FINAL, "The server encountered an error with the \
        transaction. The client can abort the transaction to continue using this transactional ID.";
    InvalidRecordState = 121, "INVALID_RECORD_STATE", FINAL, "The record state is invalid. The \
        acknowledgement of delivery could not be completed.";
    ShareSessionNotFound = 122, "SHARE_SESSION_NOT_FOUND", RETRY, "The share session was not found.";
    InvalidShareSessionEpoch = 123, "INVALID_SHARE_SESSION_EPOCH", RETRY,
        "The share session epoch is invalid.";
    FencedStateEpoch = 124, "FENCED_STATE_EPOCH", FINAL, "The share coordinator rejected the request because \
        the share-group state epoch did not match.";
    InvalidVoterKey = 125, "INVALID_VOTER_KEY", FINAL, "The voter key doesn't match the receiving \
        replica's key.";
    DuplicateVoter = 126, "DUPLICATE_VOTER", FINAL, "The voter is already part of the set of voters.";
    VoterNotFound = 127, "VOTER_NOT_FOUND", FINAL, "The voter is not part of the set of voters.";
    InvalidRegularExpression = 128, "INVALID_REGULAR_EXPRESSION", FINAL,
        "The regular expression is not valid.";
    RebootstrapRequired = 129, "REBOOTSTRAP_REQUIRED", FINAL, "Client metadata is stale. The client should \
        rebootstrap to obtain new metadata.";
    StreamsInvalidTopology = 130, "STREAMS_INVALID_TOPOLOGY", FINAL, "The supplied topology is invalid.";
    StreamsInvalidTopologyEpoch = 131, "STREAMS_INVALID_TOPOLOGY_EPOCH", FINAL,
        "The supplied topology epoch is invalid.";
    StreamsTopologyFenced = 132, "STREAMS_TOPOLOGY_FENCED", FINAL, "The supplied topology epoch is outdated.";
    ShareSessionLimitReached = 133, "SHARE_SESSION_LIMIT_REACHED", RETRY, "The limit of share sessions has \
        been reached.";
}

impl ErrorCode {
    /// All codes in numerical order.
    pub fn all() -> impl Iterator<Item = Self> {
        TABLE.iter().map(|row| row.code)
    }

    /// The error with this number; `None` if Kafka 4.3.1 does not define it.
    pub fn from_code(code: i16) -> Option<Self> {
        let row = usize::try_from(code.checked_add(1)?).ok()?;
        TABLE.get(row).map(|row| row.code)
    }

    /// The number in the protocol.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Kafka's name, such as `UNKNOWN_TOPIC_OR_PARTITION`.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Kafka's default message.
    pub fn message(self) -> &'static str {
        self.row().message
    }

    /// Whether Kafka's clients retry the request.
    pub fn retriable(self) -> bool {
        self.row().retriable
    }

    /// Whether this is `NONE`.
    pub const fn is_none(self) -> bool {
        matches!(self, Self::None)
    }

    fn row(self) -> &'static ErrorRow {
        // The table starts at code -1 and has no gap (tested).
        usize::try_from(self.code() + 1).ok().and_then(|row| TABLE.get(row)).expect("every code has a row")
    }
}

impl From<ErrorCode> for i16 {
    fn from(code: ErrorCode) -> Self {
        code.code()
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_in_numerical_order_without_gaps() {
        for (row, code) in TABLE.iter().zip(-1i16..) {
            assert_eq!(row.code.code(), code, "{}", row.name);
            assert_eq!(ErrorCode::from_code(code), Some(row.code));
        }
        assert_eq!(ErrorCode::from_code(-2), None);
        assert_eq!(ErrorCode::from_code(134), None);
        assert_eq!(ErrorCode::from_code(i16::MAX), None);
        assert_eq!(ErrorCode::from_code(i16::MIN), None);
    }

    #[test]
    fn names_match_the_variants() {
        for code in ErrorCode::all() {
            let variant = format!("{code:?}").to_uppercase();
            assert_eq!(code.name().replace('_', ""), variant);
        }
    }

    #[test]
    fn retriable_errors_match_the_java_client() {
        assert!(ErrorCode::NotLeaderOrFollower.retriable());
        assert!(ErrorCode::KafkaStorageError.retriable());
        assert!(!ErrorCode::OffsetOutOfRange.retriable());
        assert!(!ErrorCode::InvalidReplicationFactor.retriable());
        assert!(!ErrorCode::None.retriable() && ErrorCode::None.is_none());
        assert_eq!(ErrorCode::all().filter(|code| code.retriable()).count(), 32);
        assert_eq!(ErrorCode::UnknownTopicOrPartition.to_string(), "UNKNOWN_TOPIC_OR_PARTITION");
    }
}
