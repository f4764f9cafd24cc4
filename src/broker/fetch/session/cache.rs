//! All fetch sessions of a broker, limited in number and in bytes (Kafka's `FetchSessionCache`).
//!
//! `max.incremental.fetch.session.cache.slots` limits the number. If a new session does not fit, sessions are
//! removed that were not used for [`UNUSED_WHILE_FULL`], the longest unused first. A follower's session also
//! replaces consumers' sessions that are in use. If the new session still does not fit, the client gets
//! session id 0 and fetches without a session, which works and costs more. A session whose request is being
//! served is in use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::random;
use ketcd_replication::fetch_waiter::PartitionKey;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{FetchPartition, Session, SessionContext, SessionError, SessionFetch, SessionRequest};
use crate::fetch::Fetches;

/// A session that was not used for this time is removed (Kafka's
/// `min.incremental.fetch.session.eviction.ms`).
pub const UNUSED: Duration = Duration::from_secs(120);
/// While new sessions do not fit into the cache, a session is removed after it was unused for this time,
/// instead of [`UNUSED`].
pub const UNUSED_WHILE_FULL: Duration = Duration::from_secs(10);
/// Interval of the search for unused sessions.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// A consumer without a session asks for one in each fetch. After one has found no room, the others do not
/// search for this long.
const SEARCH_PAUSE: Duration = Duration::from_millis(100);
/// A consumer's session may use this fraction of the memory for sessions: 1 / `CONSUMER_PART`.
const CONSUMER_PART: usize = 4;

struct CachedSession {
    session: Arc<Mutex<Session>>,
    last_used: Duration,
    size_bytes: usize,
    is_followers: bool,
}

impl CachedSession {
    /// Whether no request used it for `time`. A request that waits for records uses its session.
    fn is_unused_for(&self, time: Duration, now: Duration) -> bool {
        Arc::strong_count(&self.session) == 1 && now.saturating_sub(self.last_used) > time
    }
}

#[derive(Default)]
struct CachedSessions {
    by_id: BTreeMap<i32, CachedSession>,
    /// See [`SEARCH_PAUSE`].
    next_search: Duration,
    size_bytes: usize,
}

impl CachedSessions {
    fn remove(&mut self, id: i32) {
        if let Some(slot) = self.by_id.remove(&id) {
            self.size_bytes -= slot.size_bytes;
            self.next_search = Duration::ZERO;
        }
    }

    /// Returns the longest unused session among those that may be removed.
    fn oldest(&self, may_go: impl Fn(&CachedSession) -> bool) -> Option<i32> {
        let may_go = self.by_id.iter().filter(|(_, slot)| may_go(slot));
        may_go.min_by_key(|(_, slot)| slot.last_used).map(|(id, _)| *id)
    }
}

/// All fetch sessions of this broker.
pub struct FetchSessions {
    slots_max: usize,
    bytes_max: usize,
    slots: Mutex<CachedSessions>,
}

impl FetchSessions {
    /// Creates a cache for `slots_max` sessions with `bytes_max` in total.
    pub fn new(slots_max: usize, bytes_max: usize) -> Self {
        Self { slots_max, bytes_max, slots: Mutex::default() }
    }

    /// How many sessions there are.
    pub fn count(&self) -> usize {
        self.slots.lock().by_id.len()
    }

    /// Approximate memory of all sessions.
    pub fn size_bytes(&self) -> usize {
        self.slots.lock().size_bytes
    }

    /// Finds or opens the session of a request. `wanted` and `forgotten` are as the request lists them; `now`
    /// is the time since boot.
    pub fn begin(
        &self,
        request: SessionRequest,
        wanted: Vec<FetchPartition>,
        forgotten: &[PartitionKey],
        now: Duration,
    ) -> Result<SessionContext, SessionError> {
        if request.epoch <= 0 {
            if request.id != 0 {
                self.slots.lock().remove(request.id);
            }
            let is_asked_for = request.epoch == 0 && !wanted.is_empty();
            let current = if is_asked_for { self.open(request, &wanted, now) } else { None };
            let sessionless = || SessionContext::Sessionless(wanted);
            return Ok(current.map_or_else(sessionless, SessionContext::Full));
        }

        self.continue_session(request, wanted, forgotten, now).map(SessionContext::Incremental)
    }

    /// Opens a session; `None` if it does not fit.
    fn open(
        &self,
        request: SessionRequest,
        wanted: &[FetchPartition],
        now: Duration,
    ) -> Option<SessionFetch> {
        if !request.follower && now < self.slots.lock().next_search {
            return None;
        }

        let mut session = Session::new(request);
        // This runs without the lock, because a request can name a hundred thousand partitions.
        for partition in wanted {
            session.put(partition.clone());
            if !self.may_have(session.size_bytes(), request.follower) {
                return None;
            }
        }

        let size_bytes = session.size_bytes();
        let session = Arc::new(Mutex::new(session));
        let mut slots = self.slots.lock();
        if !self.evict_until_fits(&mut slots, 1, size_bytes, request.follower, now) {
            slots.next_search = now + SEARCH_PAUSE;
            return None;
        }

        let id = new_id(&slots);
        let slot = CachedSession {
            session: Arc::clone(&session),
            last_used: now,
            size_bytes,
            is_followers: request.follower,
        };
        slots.by_id.insert(id, slot);
        slots.size_bytes += size_bytes;
        Some(SessionFetch { id, session, epoch: 1 })
    }

    /// Continues a session with its next request.
    fn continue_session(
        &self,
        request: SessionRequest,
        wanted: Vec<FetchPartition>,
        forgotten: &[PartitionKey],
        now: Duration,
    ) -> Result<SessionFetch, SessionError> {
        let shared = {
            let mut slots = self.slots.lock();
            let slot = slots.by_id.get_mut(&request.id).ok_or(SessionError::NotFound(request.id))?;
            slot.last_used = now;
            Arc::clone(&slot.session)
        };

        let mut session = shared.lock();
        let expected = session.epoch;
        if expected != request.epoch {
            return Err(SessionError::InvalidEpoch { got: request.epoch, expected });
        }
        if session.uses_ids != request.uses_ids {
            return Err(SessionError::TopicIds);
        }

        let epoch = expected.checked_add(1).unwrap_or(1);
        session.epoch = epoch;
        session.watch.wake_all();

        let old_bytes = session.size_bytes();
        forgotten.iter().for_each(|key| session.remove(key));
        // They are marked as changed in the session, because the next request may arrive before this one has
        // read them.
        session.watch.mark_all(wanted.iter().map(|partition| &partition.key));
        for partition in wanted {
            session.put(partition);
        }

        let size_bytes = session.size_bytes();
        drop(session);
        if size_bytes != old_bytes {
            self.resize(request, size_bytes, now)?;
        }
        Ok(SessionFetch { id: request.id, session: shared, epoch })
    }

    /// Updates the size of a session. Removes a session that no longer fits.
    fn resize(&self, request: SessionRequest, size_bytes: usize, now: Duration) -> Result<(), SessionError> {
        let mut slots = self.slots.lock();
        let Some(slot) = slots.by_id.get_mut(&request.id) else { return Ok(()) };
        let old_bytes = std::mem::replace(&mut slot.size_bytes, size_bytes);
        slots.size_bytes = slots.size_bytes - old_bytes + size_bytes;

        let fits = size_bytes <= old_bytes
            || (self.may_have(size_bytes, request.follower)
                && self.evict_until_fits(&mut slots, 0, 0, request.follower, now));
        if fits {
            return Ok(());
        }

        slots.remove(request.id);
        Err(SessionError::NotFound(request.id))
    }

    fn may_have(&self, size_bytes: usize, is_followers: bool) -> bool {
        size_bytes <= if is_followers { self.bytes_max } else { self.bytes_max / CONSUMER_PART }
    }

    /// Removes sessions until `count` more with `size_bytes` fit. Returns whether they fit.
    fn evict_until_fits(
        &self,
        slots: &mut CachedSessions,
        count: usize,
        size_bytes: usize,
        is_followers: bool,
        now: Duration,
    ) -> bool {
        while slots.by_id.len() + count > self.slots_max || slots.size_bytes + size_bytes > self.bytes_max {
            let mut evicted = slots.oldest(|slot| slot.is_unused_for(UNUSED_WHILE_FULL, now));
            if evicted.is_none() && is_followers {
                evicted = slots.oldest(|slot| !slot.is_followers);
            }
            match evicted {
                Some(id) => slots.remove(id),
                None => return false,
            }
        }
        true
    }

    /// Removes the sessions that were not used for [`UNUSED`].
    pub fn drop_unused(&self, now: Duration) {
        let mut slots = self.slots.lock();
        slots.by_id.retain(|_, slot| !slot.is_unused_for(UNUSED, now));
        slots.size_bytes = slots.by_id.values().map(|slot| slot.size_bytes).sum();
    }
}

fn new_id(slots: &CachedSessions) -> i32 {
    loop {
        let id = i32::try_from(random::below(i32::MAX.unsigned_abs().into())).unwrap_or(0);
        if id > 0 && !slots.by_id.contains_key(&id) {
            return id;
        }
    }
}

/// Removes unused sessions until `stop`.
pub async fn run(fetches: Arc<Fetches>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(SWEEP_INTERVAL)).await.is_some() {
        fetches.sessions.drop_unused(fetches.cx.clock.elapsed());
    }
}
