//! The partitions of a fetcher: their states, the positions that it sends for them, and the responses to
//! those.
//!
//! Partitions do not wait for each other: one that fails, or whose disk is slow, is left out until it can
//! continue.

use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::{Clock, LeaderEpoch, MaybeFuture, Offset, TopicId};
use ketcd_log::Unusable;
use ketcd_protocol::messages::fetch_request::FetchPartition;
use ketcd_protocol::messages::fetch_response::{FetchResponse, FetchedPartition};
use tokio::time::Instant;

use super::Worker;
use crate::context::partitions::PartitionId;
use crate::fetch::session::READ_AGAIN_MAX;
use crate::replica_fetcher::Followed;
use crate::replica_fetcher::response::{self, FetchFailure, FollowerState};

/// Longest pause of a throttled partition: the rate may change meanwhile.
const THROTTLED_MAX: Duration = Duration::from_secs(1);

/// A partition as this worker follows it.
pub(super) struct FollowedPartition {
    pub followed: Followed,
    pub state: FetchState,
    /// Failures since the last success.
    pub failures: u32,
    /// The leader's high watermark in a response that is being applied.
    pub high_watermark: Option<Offset>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchState {
    /// The partition may not have applied its role yet.
    New,
    Ready,
    /// A disk access of it is pending.
    Busy,
    /// It pauses after a failure, or because of the throttle.
    Pausing(Instant),
    /// It is not fetched any more: its leader lacks committed records.
    Stopped,
}

impl Worker {
    /// Applies changes of the followed partitions. Returns whether any of them starts a new epoch.
    pub(super) fn apply_changes(&mut self) -> bool {
        let mut has_new_epoch = false;
        for (key, followed) in self.inbox.take_partitions(self.kind) {
            match followed {
                Some(followed) => {
                    let state = self.put_partition(key, followed);
                    has_new_epoch |= state == FetchState::New;
                    self.pass_on_if_due(key);
                }
                None => self.remove_partition(key),
            }
        }
        has_new_epoch
    }

    /// Adds a partition, or replaces its role. Returns the state in which it continues.
    fn put_partition(&mut self, key: PartitionId, mut followed: Followed) -> FetchState {
        self.cancel_pause(key);

        let old = self.partitions.get(&key);
        let is_stopped = self.shared.stopped.lock().contains(&key);
        let state = if is_stopped {
            FetchState::Stopped
        } else if let Some(old) = old
            && old.followed.has_same_role(&followed)
        {
            followed.progress = old.followed.progress;
            // The epoch is unchanged: pending disk accesses still belong to it.
            match old.state {
                FetchState::Pausing(_) => FetchState::New,
                state => state,
            }
        } else {
            self.inbox.failures(self.kind).forget_partition(key);
            FetchState::New
        };

        // The count goes on within an epoch, so that the next success forgets the failure.
        let failures = match old {
            Some(old) if old.followed.epoch == followed.epoch => old.failures,
            _ => 0,
        };

        self.partitions.insert(key, FollowedPartition { followed, state, failures, high_watermark: None });
        self.moved.push(key);
        state
    }

    /// To be called when a response is applied.
    pub(super) fn note_progress(&mut self, key: PartitionId) {
        let Some(FollowedPartition { followed, high_watermark, .. }) = self.partitions.get_mut(&key) else {
            return;
        };
        if let Some(high_watermark) = high_watermark.take()
            && !followed.in_sync
            && let Some(partition) = followed.partition.upgrade()
        {
            let has_reached = partition.log().log_end_offset() >= high_watermark;
            followed.progress = followed.progress.after_response(has_reached, Clock::system().moment());
        }
        self.pass_on_if_due(key);
    }

    /// A partition changes its worker only without a pending disk access. It leaves the session, so a late
    /// response is dropped.
    fn pass_on_if_due(&mut self, key: PartitionId) {
        if let Some(FollowedPartition { followed, state: FetchState::New | FetchState::Ready, .. }) =
            self.partitions.get(&key)
            && followed.progress.worker(followed.in_sync) != self.kind
        {
            self.inbox.pass_on(self.kind, key, followed.clone());
            self.remove_partition(key);
        }
    }

    pub(super) fn remove_partition(&mut self, key: PartitionId) {
        self.cancel_pause(key);
        self.partitions.remove(&key);
        self.inbox.failures(self.kind).forget_partition(key);
        self.session.forget(key);
    }

    /// Does not fetch a partition before `until`.
    pub(super) fn pause_partition(&mut self, key: PartitionId, until: Instant) {
        if let Some(entry) = self.partitions.get_mut(&key) {
            entry.state = FetchState::Pausing(until);
        }
        self.pausing.insert((until, key));
        self.session.forget(key);
    }

    /// The end of the pause would otherwise change the state that the partition has by then.
    fn cancel_pause(&mut self, key: PartitionId) {
        if let Some(entry) = self.partitions.get(&key)
            && let FetchState::Pausing(until) = entry.state
        {
            self.pausing.remove(&(until, key));
        }
    }

    pub(super) fn end_pauses(&mut self, now: Instant) {
        while let Some(&(until, key)) = self.pausing.first()
            && until <= now
        {
            self.pausing.remove(&(until, key));
            if let Some(entry) = self.partitions.get_mut(&key) {
                entry.state = FetchState::New;
                self.moved.push(key);
            }
        }
    }

    /// Marks the next few `unchecked` partitions as moved, so that their positions are read. After the last
    /// one it begins again.
    pub(super) fn check_next_positions(&mut self, unchecked: &mut Vec<PartitionId>) {
        if unchecked.is_empty() {
            unchecked.extend(self.partitions.keys());
        }
        let first = unchecked.len().saturating_sub(READ_AGAIN_MAX);
        self.moved.extend(unchecked.drain(first..));
    }

    /// Writes the current position of every changed partition to the session.
    pub(super) fn update_positions(&mut self) {
        for key in std::mem::take(&mut self.moved) {
            self.update_position(key);
        }
    }

    /// Writes the position of a partition to the session, unless the partition must wait.
    fn update_position(&mut self, key: PartitionId) {
        let Some(entry) = self.partitions.get_mut(&key) else { return };
        let Some(partition) = entry.followed.partition.upgrade() else {
            self.remove_partition(key);
            return;
        };
        // A partition that is offline must not report a position to the leader. It stays here: if it is back
        // before its role is applied again, nothing would add it.
        if partition.offline_state().is_some() {
            self.session.forget(key);
            if matches!(entry.state, FetchState::New | FetchState::Ready) {
                self.pause_partition(key, tokio::time::Instant::now() + self.backoff(1));
            }
            return;
        }

        if entry.state == FetchState::New {
            let ready = partition.ready();
            if !matches!(ready, MaybeFuture::Ready(Ok(()))) {
                self.begin_job(key, ready.map(|ready| ready.map_err(log_failure)));
                return;
            }
            entry.state = FetchState::Ready;
        }
        if entry.state != FetchState::Ready {
            self.session.forget(key);
            return;
        }

        if entry.followed.is_throttled {
            let pause = self.shared.throttle.add(0, None, Clock::system().moment());
            if !pause.is_zero() {
                self.pause_partition(key, tokio::time::Instant::now() + pause.min(THROTTLED_MAX));
                return;
            }
        }

        let position = partition.position();
        let log = partition.log();
        // Records that are not synced do not count as replicated, so the leader must not get their offsets
        // (rule S5).
        if log.durable_end_offset() < position.offset {
            let synced = log.flush().map(|synced| synced.map_err(log_failure));
            self.begin_job(key, synced);
            return;
        }

        let (_, index) = key;
        let asked = FetchPartition {
            index,
            current_leader_epoch: entry.followed.epoch.get(),
            fetch_offset: position.offset.get(),
            last_fetched_epoch: position.last_fetched_epoch.map_or(-1, LeaderEpoch::get),
            log_start_offset: log.log_start_offset().get(),
            max_bytes: self.shared.config.fetch_max_bytes,
            clean_end: log.end_of_clean_copy(entry.followed.epoch).get(),
            // The high watermark is left out. No leader reads it, and each change would name the partition
            // once more.
            ..FetchPartition::default()
        };
        self.session.put(key, asked);
    }

    /// Applies one response. Appends that wait for a disk finish later.
    pub(super) fn apply_response(&mut self, response: FetchResponse) {
        self.empty_responses =
            if response.topics.is_empty() { self.empty_responses.saturating_add(1) } else { 0 };
        self.session.respond(response.session_id);

        for topic in response.topics {
            let Some(id) = TopicId::new(topic.id) else { continue };
            for partition in topic.partitions {
                self.apply_to_partition((id, partition.index), partition);
            }
        }
        self.finish_omitted_partitions();
    }

    fn apply_to_partition(&mut self, key: PartitionId, response: FetchedPartition) {
        // Ignore a response that belongs to an earlier position.
        let Some(asked) = self.session.asked(key) else { return };
        let Some(entry) = self.partitions.get_mut(&key) else { return };
        let Some(partition) = entry.followed.partition.upgrade() else {
            // If it stayed in the session, the leader would respond to every request immediately with an
            // error.
            self.remove_partition(key);
            return;
        };

        let is_current = entry.state == FetchState::Ready
            && asked.current_leader_epoch == entry.followed.epoch.get()
            && asked.fetch_offset == partition.log().log_end_offset().get();
        if !is_current {
            self.moved.push(key);
            return;
        }

        if entry.followed.is_throttled {
            let bytes = response.records.iter().map(Bytes::len).sum();
            self.shared.throttle.add(bytes, None, Clock::system().moment());
        }

        entry.high_watermark = Offset::new(response.high_watermark);
        let follower_state = FollowerState { epoch: entry.followed.epoch, in_sync: entry.followed.in_sync };
        let followed = entry.followed.clone();
        match response::apply(&partition, follower_state, response) {
            MaybeFuture::Ready(result) => self.apply_result(key, &followed, result),
            pending => self.begin_job(key, pending),
        }
    }
}

fn log_failure(error: Unusable) -> FetchFailure {
    FetchFailure::Local(error.into())
}
