//! Which followers may have missed tombstones and markers that compaction has removed (rule F9).
//!
//! A follower has missed none if it is beyond the last removed one. That alone would never let a new copy end. So a leader remembers the
//! followers whose copies are complete so far, and its cleaner keeps what they have not reached. A new leader does not know them: there,
//! a follower shows that its copy can go on ([`clean_copy`](super::write::clean_copy)).

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use parking_lot::{MappedMutexGuard, MutexGuard};

use super::Log;
use crate::format::offset;
use crate::segment::list::{CleanCopy, Notes};

/// A follower without a fetch for this long is absent, and holds nothing back.
const ABSENT_AFTER: Duration = Duration::from_secs(30);
/// A follower that fetches the same offset for this long is stuck, so the cleaner stops keeping tombstones for it.
const STALLED_AFTER: Duration = Duration::from_secs(300);

/// A follower's fetch of committed records.
#[derive(Debug, Clone, Copy)]
pub struct FollowerFetch {
    pub follower: BrokerId,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
    /// The follower needs no tombstone or marker before this offset: see [`Log::end_of_clean_copy`].
    pub clean_end: Offset,
}

/// Tracks which followers are copying the log, and so which tombstones the cleaner must keep. It does no I/O.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// The offset after the last tombstone or marker that is removed.
    pub removed_end: i64,
    /// The note of this replica's own copy, as in its list.
    pub clean_copy: Option<CleanCopy>,
    complete: BTreeMap<BrokerId, Progress>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    last: FollowerFetch,
    fetched_at: Duration,
    advanced_at: Duration,
}

impl Expiry {
    pub fn fetched(&mut self, fetch: FollowerFetch, log_start: Offset, now: Duration) {
        // After a truncation, or an epoch of another leader, the follower may have records from another log.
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

    /// The lowest offset that a copying follower still needs. Tombstones and markers at or after it must stay.
    pub fn kept_from(&self, now: Duration) -> i64 {
        let is_copying =
            |one: &&Progress| now < one.fetched_at + ABSENT_AFTER && now < one.advanced_at + STALLED_AFTER;
        self.complete.values().filter(is_copying).map(|one| one.last.offset.get()).min().unwrap_or(i64::MAX)
    }

    /// Notes that tombstones or markers before `end` are about to be removed.
    pub fn removed(&mut self, end: i64) {
        self.removed_end = self.removed_end.max(end);
        self.complete.retain(|_, one| one.last.offset.get() >= end);
    }
}

impl Log {
    pub(crate) fn lock_expiry(&self) -> MappedMutexGuard<'_, Expiry> {
        MutexGuard::map(self.expiry.lock(), |expiry| &mut **expiry.get_or_insert_default())
    }

    /// Copies the notes on compaction from `ketcd-segments` into memory, where fetches read them. The holder
    /// of the writer calls this after each change of that list, including the change that opens the log.
    pub(super) fn load_notes(&self, notes: Notes) {
        if let Some(end) = notes.removed_end.filter(|end| *end > self.removed_end().get()) {
            self.lock_expiry().removed(end);
        }
        if notes.clean_copy != self.clean_copy() {
            self.lock_expiry().clean_copy = notes.clean_copy;
        }
    }

    /// Removes `ketcd-segments` and forgets what compaction has removed, before the log begins again without
    /// records.
    pub(super) fn clear_list(&self) -> io::Result<()> {
        self.list.clear(&self.location())?;
        *self.expiry.lock() = None;
        Ok(())
    }

    /// The offset after the last tombstone or marker that compaction has removed. It is known once the log has been open.
    pub fn removed_end(&self) -> Offset {
        offset(self.expiry.lock().as_ref().map_or(0, |expiry| expiry.removed_end))
    }

    /// To be called before the records for a follower are read.
    pub fn note_fetch(&self, fetch: FollowerFetch) {
        if self.config_ref().cleanup_compact || self.removed_end() > Offset::ZERO {
            self.lock_expiry().fetched(fetch, self.log_start_offset(), self.log_dir().clock.elapsed());
        }
    }

    /// Whether the follower may lack a removed tombstone or marker for its records. To be called after the read, which a cleaning may have
    /// overtaken.
    pub fn has_missed_removals(&self, fetch: FollowerFetch) -> bool {
        self.expiry.lock().as_ref().is_some_and(|expiry| expiry.has_missed(fetch))
    }

    /// The offset up to which the cleaner has removed all replaced and aborted records; 0 if the log was never compacted.
    pub fn cleaned_end(&self) -> Offset {
        offset(self.cleaned_offset().unwrap_or_default())
    }
}
