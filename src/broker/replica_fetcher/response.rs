//! Applies the leader's fetch response for one partition: appends, truncates, restarts the log, or reports
//! why the partition must wait.

use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::telemetry::events;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_log::{AppendError, Diverged, LeaderCompaction, Log, Missing, RemovalReason, Unusable};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::fetch_response::{EpochEndOffset, FetchedPartition};
use ketcd_protocol::records::batch;
use ketcd_replication::follower::{self, OutOfRange};
use ketcd_replication::{Partition, PartitionError};

/// Why a partition cannot continue immediately.
#[derive(Debug, thiserror::Error)]
pub enum FetchFailure {
    /// The leader returned an error. Usually the leader or this broker does not know the newest leader epoch
    /// yet.
    #[error("the leader returned {0}")]
    Refused(ErrorCode),
    /// The partition or the log of this broker returned an error.
    #[error(transparent)]
    Local(#[from] PartitionError),
    #[error("invalid response from the leader: {0}")]
    InvalidResponse(&'static str),
    #[error(
        "the leader has removed tombstones or transaction markers that this replica may lack: it fetches the \
         affected records again"
    )]
    MissedRemovals,
    /// The leader lacks records that were committed.
    #[error(
        "the leader of epoch {epoch} has the log end at {to}, below the high watermark {high_watermark} \
         known here, though this replica is in sync and no unclean election is recorded: the replica is \
         stopped"
    )]
    CommittedDataMissing {
        /// The leader's epoch.
        epoch: LeaderEpoch,
        /// Offset that this log would be truncated to.
        to: Offset,
        /// High watermark of this replica.
        high_watermark: Offset,
    },
}

impl FetchFailure {
    /// Whether the error is normal during a change of leaders, and ends by itself.
    pub const fn is_expected(&self) -> bool {
        matches!(
            self,
            Self::Refused(
                ErrorCode::FencedLeaderEpoch
                    | ErrorCode::UnknownLeaderEpoch
                    | ErrorCode::NotLeaderOrFollower
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::StaleBrokerEpoch
            ) | Self::Local(PartitionError::NotFollowing { .. })
        )
    }
}

/// Outcome of a response: ready immediately, or after a disk access.
pub type ResponseApplied = MaybeFuture<Result<(), FetchFailure>>;

/// State of this replica under the leader that it follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerState {
    /// Leader epoch of the fetch request.
    pub epoch: LeaderEpoch,
    /// The partition record lists this replica in the ISR, and its leader has all committed records.
    pub in_sync: bool,
}

/// Applies the leader's response for one partition. The partition refuses responses that belong to another
/// leader epoch.
pub fn apply(
    partition: &Arc<Partition>,
    follower_state: FollowerState,
    response: FetchedPartition,
) -> ResponseApplied {
    match response.error {
        ErrorCode::None => {}
        ErrorCode::OffsetOutOfRange => return out_of_range(partition, follower_state, &response),
        error => return failed(FetchFailure::Refused(error)),
    }
    if response.diverging_epoch != EpochEndOffset::default() {
        return diverged(partition, follower_state, &response);
    }

    let Some(high_watermark) = Offset::new(response.high_watermark) else {
        return failed(FetchFailure::InvalidResponse("a negative offset"));
    };
    let Some(log_start) = Offset::new(response.log_start_offset) else {
        return failed(FetchFailure::InvalidResponse("a negative offset"));
    };
    if has_unchecked_end(partition, follower_state, log_start) {
        return restart(partition, follower_state.epoch, log_start);
    }

    let compaction = LeaderCompaction {
        epoch: follower_state.epoch,
        removed_end: Offset::new(response.removed_end).unwrap_or_default(),
        cleaned_end: Offset::new(response.cleaned_end).unwrap_or_default(),
    };
    if partition.log().must_note_compaction(compaction) {
        // The next fetch gets the records again, and tells the leader whether a copy can go on (rule F9).
        let unclean_epoch = partition.unclean_epoch();
        let noted =
            partition.follow(follower_state.epoch, |log| log.note_compaction(compaction, unclean_epoch));
        return noted.map(|done| done.map_err(FetchFailure::from));
    }
    if response.has_missed_removals {
        partition.note_missed_removals();
        return failed(FetchFailure::MissedRemovals);
    }

    let this = Arc::clone(partition);
    let update_offsets = move || this.update_from_leader(follower_state.epoch, high_watermark, log_start);
    let Some(records) = response.records.into_iter().next() else {
        // The next fetch then has the new log start: DeleteRecords waits for it.
        return update_offsets().map(Ok);
    };
    if leaves_out_uncommitted(&records, partition.log().log_end_offset(), high_watermark) {
        return failed(FetchFailure::InvalidResponse("uncommitted offsets are missing"));
    }

    partition.append_as_follower(records, follower_state.epoch).map(move |appended| {
        // Only the leader's start frees a disk that is full of evicted records.
        if matches!(
            appended,
            Ok(()) | Err(PartitionError::Append(AppendError::Unusable(Unusable::DiskFull { .. })))
        ) {
            drop(update_offsets());
        }
        appended.map_err(FetchFailure::from)
    })
}

/// Whether a log ends where its leader's begins, and must begin again instead of continuing there (rule F8).
/// The leader has no epochs before its start, so nothing shows whether the logs have diverged. If they have,
/// this log may lack the marker of a transaction, which would then stay open forever.
fn has_unchecked_end(partition: &Partition, follower_state: FollowerState, leader_start: Offset) -> bool {
    let log = partition.log();
    if log.log_end_offset() != leader_start {
        return false;
    }

    if follower_state.in_sync {
        // The image may not show yet that this replica has left the ISR. Its committed records are the
        // leader's in any case, and so are the records that this leader has sent or compared.
        partition.has_missed(follower_state.epoch) && log.high_watermark() < leader_start
    } else {
        follower::ends_at_leader_start(log.log_start_offset()..leader_start, leader_start)
            || log.last_stable_offset() < leader_start
    }
}

/// Whether `records`, which follow `end`, skip offsets at or above the high watermark. Only compaction
/// removes offsets, and only below the high watermark. A base offset must then be wrong, which no checksum
/// covers (rule F5).
fn leaves_out_uncommitted(records: &Bytes, end: Offset, high_watermark: Offset) -> bool {
    let mut next = end.get();
    // The log refuses bytes that cannot be split.
    for (header, _) in batch::split(records).map_while(Result::ok) {
        if header.base_offset > next && header.base_offset > high_watermark.get() {
            return true;
        }
        next = header.next_offset();
    }
    false
}

const fn failed(failure: FetchFailure) -> ResponseApplied {
    MaybeFuture::Ready(Err(failure))
}

/// Truncates the log to where the leader's epoch ends (rule F2). The next fetch compares the epochs again.
fn diverged(
    partition: &Arc<Partition>,
    follower_state: FollowerState,
    response: &FetchedPartition,
) -> ResponseApplied {
    let diverging = &response.diverging_epoch;
    let Some(leader_end) = Offset::new(diverging.end_offset) else {
        return failed(FetchFailure::InvalidResponse("a negative end offset of an epoch"));
    };

    let log = partition.log();
    let epoch_end = (LeaderEpoch(diverging.epoch), leader_end);
    let cut = follower::truncation(log.as_ref(), log.high_watermark(), epoch_end);
    if cut.to >= log.log_end_offset() && !epoch_begins_at(log, cut.to) {
        return failed(FetchFailure::InvalidResponse("the logs diverge only after the end of this one"));
    }

    // The leader has no epochs before its start, so the logs may diverge earlier.
    let may_diverge_earlier = leader_end.get() <= response.log_start_offset;
    if may_diverge_earlier && !follower_state.in_sync && partition.missed_election().is_some() {
        return truncate(partition, follower_state, cut.to.min(log.log_start_offset()));
    }
    truncate(partition, follower_state, cut.to)
}

/// Whether the leader epoch changes at `offset`. At the end of the log that is an epoch without records,
/// which a truncation removes.
fn epoch_begins_at(log: &Log, offset: Offset) -> bool {
    let previous = offset.get().checked_sub(1).and_then(Offset::new);
    log.epoch_of(offset) != previous.and_then(|previous| log.epoch_of(previous))
}

/// Truncates the log, but no committed records (rule F3): an in-sync replica has no record below its high
/// watermark that the leader lacks. A replica that is not in sync may have been skipped by an unclean
/// election, or by a leader that lost its data: its records are set aside.
fn truncate(partition: &Arc<Partition>, follower_state: FollowerState, to: Offset) -> ResponseApplied {
    let high_watermark = partition.log().high_watermark();
    let epoch = follower_state.epoch;
    if to < high_watermark {
        events::CUTS_BELOW_HIGH_WATERMARK.count();
        if follower_state.in_sync {
            return failed(FetchFailure::CommittedDataMissing { epoch, to, high_watermark });
        }
    }

    let log = Arc::clone(partition.log());
    let first = to.max(log.log_start_offset());
    let records = if first < log.log_end_offset() {
        follower::diverged(log.epoch_of(first), first < high_watermark, epoch, partition.doubtful_epoch())
    } else {
        Diverged::Uncommitted { epoch }
    };

    let end_before = log.log_end_offset();
    let epoch_before = log.latest_epoch();
    partition.follow(epoch, |log| log.truncate_diverged(to, records)).map(move |truncated| {
        truncated.map_err(FetchFailure::from)?;
        if log.log_end_offset() == end_before && log.latest_epoch() == epoch_before {
            // The next fetch would get the same response immediately.
            return Err(FetchFailure::InvalidResponse("nothing to truncate where the logs diverge"));
        }
        Ok(())
    })
}

/// Empties the log, which then begins at `at`. A tiered one gets the state of its producers from the bucket.
fn restart(partition: &Arc<Partition>, epoch: LeaderEpoch, at: Offset) -> ResponseApplied {
    if let Some(election) = partition.missed_election() {
        // No epoch shows whether the leader had the same records at these offsets (rule F3). The next
        // response restarts the empty log.
        let records = Diverged::MaybeAcknowledged { election };
        return partition
            .follow(epoch, |log| log.truncate_diverged(log.log_start_offset(), records))
            .map(|done| done.map_err(FetchFailure::from));
    }

    let reason = RemovalReason::LeaderStart { epoch, start: at };
    let Some(tier) = partition.tier() else {
        return partition
            .follow(epoch, |log| log.restart_at(at, reason))
            .map(|done| done.map_err(FetchFailure::from));
    };

    let position = partition.position();
    let partition = Arc::clone(partition);
    MaybeFuture::Pending(Box::pin(async move {
        let snapshot = tier.producer_snapshot(at).await;
        // Another fetcher may have taken the partition over meanwhile.
        if partition.position() == position {
            partition.follow(epoch, |log| log.restart_at(at, reason)).await?;
            partition.follow(epoch, |log| log.restore_producers(at, snapshot)).await?;
        }
        Ok(())
    }))
}

/// Handles OFFSET_OUT_OF_RANGE (rule F8). A ketcd leader sends its log start offset with it, and its log end
/// offset as high watermark.
fn out_of_range(
    partition: &Arc<Partition>,
    follower_state: FollowerState,
    response: &FetchedPartition,
) -> ResponseApplied {
    let Some(leader_start) = Offset::new(response.log_start_offset) else {
        return failed(FetchFailure::Refused(ErrorCode::OffsetOutOfRange));
    };
    let Some(leader_end) = Offset::new(response.high_watermark) else {
        return failed(FetchFailure::Refused(ErrorCode::OffsetOutOfRange));
    };

    let high_watermark = partition.log().high_watermark();
    match follower::out_of_range(partition.position(), leader_start, leader_end) {
        OutOfRange::StartAt(to) if to < high_watermark && follower_state.in_sync => {
            if leader_end < partition.log().log_end_offset() {
                failed(FetchFailure::CommittedDataMissing { epoch: follower_state.epoch, to, high_watermark })
            } else {
                // The leader refuses only replicas outside of the ISR: the image of this broker is older.
                failed(FetchFailure::Refused(ErrorCode::OffsetOutOfRange))
            }
        }
        OutOfRange::StartAt(start) => {
            if let Some(from) = Offset::new(response.lost_from).filter(|from| *from < start) {
                partition.note_lost_start(Missing { from, to: start });
            }
            restart(partition, follower_state.epoch, start)
        }
        OutOfRange::TruncateTo(end) => truncate(partition, follower_state, end),
        OutOfRange::Retry => failed(FetchFailure::Refused(ErrorCode::OffsetOutOfRange)),
    }
}

#[cfg(test)]
mod tests {
    use ketcd_protocol::records::{BatchBuilder, NewRecord};

    use super::*;

    fn batches(bases: &[i64]) -> Bytes {
        let one = |base: &i64| {
            let mut builder = BatchBuilder::new();
            builder.push(NewRecord { timestamp: 0, key: None, value: Some(b"v"), headers: &[] }).unwrap();
            let mut bytes = builder.build().to_vec();
            bytes[..8].copy_from_slice(&base.to_be_bytes());
            bytes
        };
        bases.iter().flat_map(one).collect::<Vec<u8>>().into()
    }

    #[test]
    fn offsets_may_be_missing_only_below_the_high_watermark() {
        let at = |offset| Offset::new(offset).unwrap();
        let refused = |bases: &[i64], high_watermark| {
            leaves_out_uncommitted(&batches(bases), at(5), at(high_watermark))
        };
        assert!(!refused(&[5, 6, 7], 0));
        assert!(!refused(&[7, 10, 11], 10), "compaction leaves offsets out");
        assert!(refused(&[5, 6 | 1 << 56], 10));
        assert!(refused(&[6], 5));
    }
}
