//! The deadlines of groups.

use super::command::Name;

/// The purpose of a deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerKey {
    /// Classic: end of the join phase.
    Join(Name),
    /// Classic: members that have not synced are removed.
    Sync(Name),
    /// Classic: the session of a member ends.
    Session(Name, Name),
    /// Classic: a member id that a client received but never used expires.
    PendingMember(Name, Name),
    /// Consumer: the session of a member ends.
    ConsumerSession(Name, Name),
    /// Consumer: a member has not revoked its partitions in time.
    ConsumerRebalance(Name, Name),
    /// Consumer and streams: the next assignment may be computed (`group.*.assignment.interval.ms`).
    Assignment(Name),
    /// Consumer: a classic member in a consumer group has not synced or joined in time.
    ConsumerClassic(Name, Name),
    /// Share: the session of a member ends.
    ShareSession(Name, Name),
    /// Streams: the session of a member ends.
    StreamsSession(Name, Name),
    /// Streams: a member has not given up its tasks in time.
    StreamsRebalance(Name, Name),
    /// Next search for expired offsets and groups.
    Expiry,
}
