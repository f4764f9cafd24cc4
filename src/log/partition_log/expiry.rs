//! Decides which followers may have missed a tombstone or a transaction marker that compaction has removed
//! (rule F9). Such a follower would keep a deleted key or an open transaction, so it must copy the log again.
//!
//! A follower that fetches beyond the last removed tombstone or marker has missed nothing. But with only that
//! test, a new follower could never finish, because its copy begins before that offset. So the leader
//! remembers the followers whose copies are complete so far, and its cleaner keeps the tombstones and markers
//! that those followers have not reached.
//!
//! For example, the cleaner has removed a tombstone at offset 699, so `removed_end` is 700.
//!
//! 1. Follower A returns from an outage and fetches at 400. It may have the record that the tombstone
//!    deleted, so it must copy the log again.
//! 2. Follower B is empty and fetches at the log start offset. The leader remembers B, and accepts its later
//!    fetches at 200 and 400. The cleaner keeps a tombstone at 800 until B has passed it.
//! 3. If B stops fetching for 30 seconds, the cleaner may remove the tombstone at 800. The leader then
//!    forgets B, which must copy the log again too.
//!
//! A new leader does not know which followers were copying. A follower shows such a leader that its copy can
//! go on, as [`clean_copy`](super::write::clean_copy) describes.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use ketcd_base::types::{BrokerId, LeaderEpoch, Moment, Offset};
use parking_lot::{MappedMutexGuard, MutexGuard};

use super::Log;
use crate::format::offset;
use crate::partition_log::writer_queue::Writing;
use crate::segment::rows::{CleanCopy, Notes};

/// A follower that has not fetched for this long is absent, so the cleaner stops keeping tombstones for it.
const ABSENT_AFTER: Duration = Duration::from_secs(30);
/// A follower that fetches the same offset for this long is stuck, so the cleaner stops keeping tombstones
/// for it.
const STALLED_AFTER: Duration = Duration::from_secs(300);

/// A follower's fetch of committed records.
#[derive(Debug, Clone, Copy)]
pub struct FollowerFetch {
    pub follower: BrokerId,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
    /// The follower needs no tombstone or marker before this offset. It gets the value from
    /// [`Log::end_of_clean_copy`].
    pub clean_end: Offset,
}

/// Tracks which followers are copying the log, and so which tombstones the cleaner must keep. It does no I/O.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// The offset after the last tombstone or marker that compaction has removed.
    pub removed_end: i64,
    /// How far the leaders had compacted their logs when this replica copied from them. The value is a copy
    /// of the note in `ketcd-segments`.
    pub clean_copy: Option<CleanCopy>,
    complete: BTreeMap<BrokerId, Progress>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    last: FollowerFetch,
    fetched_at: Moment,
    advanced_at: Moment,
}

impl Expiry {
    pub fn fetched(&mut self, fetch: FollowerFetch, log_start: Offset, now: Moment) {
        // A copy is not continued if the follower has truncated its log, or if another broker may have led in
        // between. The follower may then have records from another log.
        let continued = self.complete.remove(&fetch.follower).filter(|before| {
            before.last.offset <= fetch.offset && fetch.leader_epoch <= before.last.leader_epoch.next()
        });

        let needs_no_removed = fetch.offset.max(fetch.clean_end).get() >= self.removed_end;
        if continued.is_some() || fetch.offset <= log_start || needs_no_removed {
            let stalled = continued.filter(|before| before.last.offset == fetch.offset);
            let advanced_at = stalled.map_or(now, |before| before.advanced_at);
            self.complete.insert(fetch.follower, Progress { last: fetch, fetched_at: now, advanced_at });
        }
    }

    pub fn has_missed(&self, fetch: FollowerFetch) -> bool {
        fetch.offset.get() < self.removed_end && !self.complete.contains_key(&fetch.follower)
    }

    /// Returns the lowest offset that a copying follower still needs. Tombstones and markers at or after it
    /// must stay. Returns `i64::MAX` if no follower is copying.
    pub fn kept_from(&self, now: Moment) -> i64 {
        let is_copying =
            |one: &&Progress| now < one.fetched_at + ABSENT_AFTER && now < one.advanced_at + STALLED_AFTER;
        self.complete.values().filter(is_copying).map(|one| one.last.offset.get()).min().unwrap_or(i64::MAX)
    }

    /// Records that tombstones or markers before `end` are about to be removed, and forgets the followers
    /// that have not reached `end`.
    pub fn removed(&mut self, end: i64) {
        self.removed_end = self.removed_end.max(end);
        self.complete.retain(|_, one| one.last.offset.get() >= end);
    }
}

impl Log {
    pub(crate) fn lock_expiry(&self) -> MappedMutexGuard<'_, Expiry> {
        MutexGuard::map(self.expiry.lock(), |expiry| &mut **expiry.get_or_insert_default())
    }

    /// Returns the offset after the last tombstone or marker that compaction has removed. The value is 0
    /// until the log has been opened once.
    pub fn removed_end(&self) -> Offset {
        offset(self.expiry.lock().as_ref().map_or(0, |expiry| expiry.removed_end))
    }

    /// Records the progress of a follower, so that the cleaner keeps the tombstones and markers that the
    /// follower has not reached. Call it before reading the records for the fetch.
    pub fn note_fetch(&self, fetch: FollowerFetch) {
        if self.config_ref().cleanup_compact || self.removed_end() > Offset::ZERO {
            self.lock_expiry().fetched(fetch, self.log_start_offset(), self.log_dir().clock.moment());
        }
    }

    /// Whether the follower may lack a tombstone or marker that its records need and that compaction has
    /// removed. Call it after reading the records for the fetch, because the cleaner may have run during that
    /// read.
    pub fn has_missed_removals(&self, fetch: FollowerFetch) -> bool {
        self.expiry.lock().as_ref().is_some_and(|expiry| expiry.has_missed(fetch))
    }

    /// Returns the offset up to which the cleaner has removed all superseded and aborted records, or 0 if the
    /// log was never compacted.
    pub fn cleaned_end(&self) -> Offset {
        offset(self.cleaned_offset().unwrap_or_default())
    }
}

impl<W> Writing<'_, W> {
    /// Copies the notes on compaction from `ketcd-segments` into memory, where fetches read them. Call it
    /// after each change of that list, including the change that opens the log.
    pub(super) fn load_notes(&self, notes: Notes) {
        let log = self.log;
        if let Some(end) = notes.removed_end.filter(|end| *end > log.removed_end().get()) {
            log.lock_expiry().removed(end);
        }
        if notes.clean_copy != log.clean_copy() {
            log.lock_expiry().clean_copy = notes.clean_copy;
        }
    }

    /// Removes `ketcd-segments` and forgets what compaction has removed, before the log begins again without
    /// records.
    pub(super) fn clear_list(&self) -> io::Result<()> {
        let log = self.log;
        log.list.clear(&log.location())?;
        *log.expiry.lock() = None;
        Ok(())
    }
}
