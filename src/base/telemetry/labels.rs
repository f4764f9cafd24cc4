//! The values of labels, in metrics and log lines.

use crate::types::enumeration;

enumeration! {
    /// Why a connection ended or was refused.
    pub enum CloseLabel {
        Client => "client",
        /// A network error: a reset or a TCP timeout.
        Network => "network",
        /// No traffic for `connections.max.idle.ms`.
        Idle => "idle",
        /// Another protocol than Kafka's, or an invalid frame length.
        NotKafka => "not_kafka",
        /// A request that is invalid or not supported.
        BadRequest => "bad_request",
        /// A produce request with acks=0 failed: the only way to report it is to close the connection.
        SilentProduceFailed => "silent_produce_failed",
        /// A frame did not arrive in time, or the client does not read its responses.
        Stalled => "stalled",
        /// A handler panicked.
        Panic => "panic",
        /// The broker is shutting down.
        Shutdown => "shutdown",
        /// `max.connections` or `max.connections.per.ip` was reached.
        TooMany => "too_many",
        /// The TLS handshake or the authentication failed, or the client sent other requests before.
        NotAuthenticated => "not_authenticated",
        /// This broker cannot reach etcd or other brokers, and the client should ask another one.
        BrokenLink => "broken_link",
    }
}

enumeration! {
    /// How a leader was elected.
    pub enum ElectionLabel {
        /// From the ISR.
        InSync => "in_sync",
        /// From the eligible leader replicas.
        Eligible => "eligible",
        /// The last known leader, since all other replicas may have lost data.
        LastKnownLeader => "last_known_leader",
        /// By an unclean election.
        Unclean => "unclean",
        /// Handed over: because of a drain, a shutdown or a preferred leader election.
        LeaderTransfer => "hand_over",
    }
}

enumeration! {
    /// Why records were removed from a disk or from the bucket.
    pub enum RemovalLabel {
        RetentionTime => "retention_time",
        RetentionSize => "retention_size",
        DeleteRecords => "delete_records",
        LeaderStart => "leader_start",
        SourceStart => "source_start",
        Eviction => "eviction",
        Compaction => "compaction",
        Divergence => "divergence",
        SetAside => "set_aside",
        IncompleteWrite => "incomplete_write",
        Damage => "damage",
        Reassignment => "reassignment",
        TopicDeleted => "topic_deleted",
        TierEnded => "tier_ended",
        StrayExpired => "stray_expired",
    }
}
