//! All fetch sessions of a broker, limited in number and in bytes (Kafka's `FetchSessionCache`).
//!
//! `max.incremental.fetch.session.cache.slots` limits the number. A session is *unused* while none of its
//! requests is being served. To make room for a new session, the cache evicts sessions that have been unused
//! for [`UNUSED_WHILE_FULL`], the oldest first. For a follower, it then evicts consumers' sessions, even if
//! they are in use. If there is still no room, the client gets session id 0 and fetches without a session,
//! which works but costs more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{Moment, random};
use ketcd_replication::fetch_waiter::PartitionKey;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{FetchPartition, Session, SessionContext, SessionError, SessionFetch, SessionRequest};
use crate::fetch::Fetches;

/// A session that was not used for this time is removed (Kafka's
/// `min.incremental.fetch.session.eviction.ms`).
pub const UNUSED: Duration = Duration::from_secs(120);
/// A session that was not used for this time is evicted if another session needs the room. Otherwise it stays
/// for [`UNUSED`].
pub const UNUSED_WHILE_FULL: Duration = Duration::from_secs(10);
/// How often the broker removes the sessions that were not used for [`UNUSED`].
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// After a new session did not fit, consumers get no new session for this long, unless a session is evicted
/// or closed. A consumer without a session asks again in each fetch, and each attempt would scan the cache.
const SEARCH_PAUSE: Duration = Duration::from_millis(100);
/// One consumer's session may use at most 1 / `CONSUMER_PART` of the memory for all sessions.
const CONSUMER_PART: usize = 4;

struct CachedSession {
    session: Arc<Mutex<Session>>,
    last_used: Moment,
    size_bytes: usize,
    /// Whether the session belongs to a follower.
    is_followers: bool,
}

impl CachedSession {
    /// Whether no request is being served in this session, and none has arrived for `time`. A request that
    /// waits for records counts as being served.
    fn is_unused_for(&self, time: Duration, now: Moment) -> bool {
        // Each request that is being served holds a clone of the `Arc`.
        Arc::strong_count(&self.session) == 1 && now - self.last_used > time
    }
}

#[derive(Default)]
struct CachedSessions {
    by_id: BTreeMap<i32, CachedSession>,
    /// The time before which consumers get no new session: see [`SEARCH_PAUSE`].
    next_search: Moment,
    size_bytes: usize,
}

impl CachedSessions {
    fn remove(&mut self, id: i32) {
        if let Some(slot) = self.by_id.remove(&id) {
            self.size_bytes -= slot.size_bytes;
            self.next_search = Moment::BOOT;
        }
    }

    /// Returns the id of the least recently used session among the sessions that `may_go` accepts.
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
    /// Creates a cache for at most `slots_max` sessions, which may use `bytes_max` bytes in total.
    pub fn new(slots_max: usize, bytes_max: usize) -> Self {
        Self { slots_max, bytes_max, slots: Mutex::default() }
    }

    /// Returns the number of sessions.
    pub fn count(&self) -> usize {
        self.slots.lock().by_id.len()
    }

    /// Returns the approximate memory of all sessions, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.slots.lock().size_bytes
    }

    /// Finds or opens the session of a request. `wanted` has the partitions that the request adds or changes,
    /// and `forgotten` the partitions that it removes from the session. `now` is the time since boot.
    pub fn begin(
        &self,
        request: SessionRequest,
        wanted: Vec<FetchPartition>,
        forgotten: &[PartitionKey],
        now: Moment,
    ) -> Result<SessionContext, SessionError> {
        if request.epoch <= 0 {
            // As in KIP-227, the epochs 0 and -1 close the request's session, and 0 asks for a new session.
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

    /// Opens a session. Returns `None` if the session does not fit, or if a consumer asks during the
    /// [`SEARCH_PAUSE`].
    fn open(&self, request: SessionRequest, wanted: &[FetchPartition], now: Moment) -> Option<SessionFetch> {
        if !request.follower && now < self.slots.lock().next_search {
            return None;
        }

        let mut session = Session::new(request);
        // The session is filled without the cache's lock, because a request can name a hundred thousand
        // partitions.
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
        now: Moment,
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
        // Wake an earlier request of this session that still waits for records.
        session.watch.wake_all();

        let old_bytes = session.size_bytes();
        forgotten.iter().for_each(|key| session.remove(key));
        // Mark the wanted partitions as changed in the session itself, because the next request may arrive
        // before this request has read them.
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

    /// Updates the size of the request's session, and evicts other sessions if it needs more room. If the
    /// session no longer fits, this removes it and fails with [`SessionError::NotFound`].
    fn resize(&self, request: SessionRequest, size_bytes: usize, now: Moment) -> Result<(), SessionError> {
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

    /// Whether a single session may be this large. `is_followers` says whether it belongs to a follower.
    fn may_have(&self, size_bytes: usize, is_followers: bool) -> bool {
        size_bytes <= if is_followers { self.bytes_max } else { self.bytes_max / CONSUMER_PART }
    }

    /// Evicts sessions until there is room for `count` more sessions and `size_bytes` more bytes. Returns
    /// whether there is room now. With `is_followers`, the room is for a follower, so consumers' sessions are
    /// evicted even if they are in use.
    fn evict_until_fits(
        &self,
        slots: &mut CachedSessions,
        count: usize,
        size_bytes: usize,
        is_followers: bool,
        now: Moment,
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
    pub fn drop_unused(&self, now: Moment) {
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

/// Removes unused sessions periodically, until `stop` is cancelled.
pub async fn run(fetches: Arc<Fetches>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(SWEEP_INTERVAL)).await.is_some() {
        fetches.sessions.drop_unused(fetches.cx.clock.moment());
    }
}
