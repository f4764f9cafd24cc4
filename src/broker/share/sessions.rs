//! Share sessions: the partitions that one member of a group fetches from this broker. A session holds the
//! member's locks.
//!
//! It ends with its last request or its connection, or when the member opens another one. Its records are
//! then released. A share partition stays in memory as long as a session holds it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicI16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use foldhash::quality::FixedState;
use ketcd_base::types::Moment;
use ketcd_coordinator::group::command::Name;
use ketcd_coordinator::share::ShareKey;
use ketcd_coordinator::share::partition::{LockOwner, SharePartition};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_fetch::{CLOSES, OPENS, ShareFetch};
use ketcd_replication::fetch_waiter::{PartitionKey, TopicKey};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ShareGroups;
use super::loaded::{LeaderPartition, PendingWrites};
use super::request::ShareRequest;
use super::slot::{CHECK_INTERVAL, Slot};
use super::turns::{Demand, Place, Waiter};
use crate::context::partitions::PartitionId;
use crate::fetch::look_up::find;

/// The memory of a partition in a session, with its share of an idle share partition.
const HELD_BYTES: usize = 768;

/// The share sessions of a broker.
pub struct ShareSessions {
    table: Mutex<Table>,
    sessions_max: usize,
    bytes_max: usize,
    /// The next number of a connection or a holder.
    numbers: AtomicU64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId {
    pub group: Name,
    pub member: Name,
}

#[derive(Default)]
struct Table {
    sessions: BTreeMap<SessionId, Arc<Session>>,
    slots: BTreeMap<ShareKey, Weak<Slot>>,
    /// Their number after unused ones were last removed.
    slots_in_use: usize,
    /// The memory of all sessions.
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Session {
    pub group: Name,
    pub holder: LockOwner,
    /// Cancelled when it ends.
    pub ended: CancellationToken,
    pub waiter: Arc<Waiter>,
    connection: u64,
    /// Lock order: the table, then this.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The session epoch that the next request must have.
    epoch: i32,
    partitions: BTreeMap<PartitionId, Arc<CachedPartition>>,
    /// These are not fetched, and stay as long as the session has locks in them.
    forgotten: BTreeSet<PartitionId>,
    /// When all partitions are checked again, for what no watch reports: retention, settings, and an
    /// operator's change of the state.
    all_due: Option<Instant>,
}

impl Session {
    fn bytes(&self) -> usize {
        self.group.len() + self.state.lock().partitions.len() * HELD_BYTES
    }

    pub fn held(&self, id: PartitionId) -> Option<Arc<CachedPartition>> {
        self.state.lock().partitions.get(&id).cloned()
    }

    /// The partition of a key of the watch, if the member fetches it.
    pub fn fetched(&self, key: &PartitionKey) -> Option<Arc<CachedPartition>> {
        let TopicKey::Id(topic) = key.topic else { return None };
        let id = (topic, key.index);

        let state = self.state.lock();
        if state.forgotten.contains(&id) { None } else { state.partitions.get(&id).cloned() }
    }

    /// The fetched partitions in the watch.
    pub fn marked(&self) -> Vec<Arc<CachedPartition>> {
        self.waiter.watch.peek().iter().filter_map(|key| self.fetched(key)).collect()
    }

    /// The demand of a fetch that waits for `min_bytes` in the present partitions.
    pub fn demand(&self, min_bytes: usize) -> Demand {
        let State { partitions, forgotten, .. } = &*self.state.lock();
        let mut hasher = FixedState::default().build_hasher();
        min_bytes.hash(&mut hasher);
        partitions.keys().filter(|id| !forgotten.contains(id)).for_each(|id| id.hash(&mut hasher));
        Demand(hasher.finish())
    }

    /// Has all partitions checked again if that is due, by this session or by another one. Returns when it is
    /// due next.
    pub fn recheck_if_due(&self, now: Instant) -> Instant {
        let State { all_due, partitions, .. } = &mut *self.state.lock();
        all_due.take_if(|due| *due <= now);
        *all_due.get_or_insert_with(|| {
            partitions.values().for_each(|held| held.slot.queue.recheck(now));
            now + CHECK_INTERVAL
        })
    }
}

/// A partition in a session.
pub(super) struct CachedPartition {
    pub slot: Arc<Slot>,
    pub place: Place,
    /// When the member began to fetch it. The share partition must have been compared with the stored one
    /// since.
    pub since: Moment,
    last_error: AtomicI16,
}

impl CachedPartition {
    pub fn id(&self) -> PartitionId {
        (self.slot.key.topic, self.slot.key.index)
    }

    pub fn watch_key(&self) -> PartitionKey {
        PartitionKey { topic: TopicKey::Id(self.slot.key.topic), index: self.slot.key.index }
    }

    /// Whether the outcome of a read differs from the outcome of the previous read.
    pub fn is_new(&self, error: ErrorCode) -> bool {
        self.last_error.load(Ordering::Relaxed) != error.code()
    }

    /// Stores the outcome of a read, and returns whether it differs from the outcome of the previous read.
    pub fn note(&self, error: ErrorCode) -> bool {
        self.last_error.swap(error.code(), Ordering::Relaxed) != error.code()
    }

    fn has_locks(&self, holder: LockOwner) -> bool {
        self.slot.loaded.load().as_ref().is_some_and(|loaded| loaded.inspect(|core| core.has_locks(holder)))
    }
}

/// The part of a connection that ends its share sessions when it is dropped.
#[derive(Debug, Default)]
pub struct ShareConnection(OnceLock<KnownConnection>);

/// A connection that has opened a session.
#[derive(Debug)]
struct KnownConnection {
    share_groups: Weak<ShareGroups>,
    number: u64,
}

impl Drop for ShareConnection {
    fn drop(&mut self) {
        let Some(KnownConnection { share_groups, number }) = self.0.get() else { return };
        let Some(share_groups) = share_groups.upgrade() else { return };

        let ended = share_groups.sessions.table.lock().remove_where(|session| session.connection == *number);
        for session in &ended {
            // No request is left to wait for the writes.
            drop(share_groups.release_records(session));
        }
    }
}

impl ShareSessions {
    pub fn new(sessions_max: usize, bytes_max: usize) -> Self {
        Self { table: Mutex::default(), sessions_max, bytes_max, numbers: AtomicU64::new(0) }
    }

    /// All share partitions in memory.
    pub(super) fn slots(&self) -> Vec<Arc<Slot>> {
        self.table.lock().slots.values().filter_map(Weak::upgrade).collect()
    }

    fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }
}

impl Table {
    fn remove_where(&mut self, ends: impl Fn(&Session) -> bool) -> Vec<Arc<Session>> {
        let ended = self.sessions.extract_if(.., |_, session| ends(session));
        let ended: Vec<_> = ended.map(|(_, session)| session).collect();
        self.bytes -= ended.iter().map(|session| session.bytes()).sum::<usize>();
        ended
    }

    fn remove(&mut self, id: &SessionId) -> Option<Arc<Session>> {
        self.sessions.remove(id).inspect(|session| self.bytes -= session.bytes())
    }

    fn insert(&mut self, id: SessionId, session: Arc<Session>) {
        self.bytes += session.bytes();
        self.sessions.insert(id, session);
        if self.slots.len() > 2 * self.slots_in_use {
            self.slots.retain(|_, slot| slot.strong_count() > 0);
            self.slots_in_use = self.slots.len();
        }
    }

    /// Adds the partitions that a request names to a session, and lets it forget others. If the request
    /// `fetches` at a time, the added ones are fetched from then on.
    fn change(&mut self, session: &Session, request: &ShareFetch, fetches: Option<Moment>) {
        let State { epoch, partitions, forgotten, .. } = &mut *session.state.lock();
        *epoch = epoch.checked_add(1).unwrap_or(1);
        forgotten.retain(|id| {
            let stays = partitions.get(id).is_some_and(|held| held.has_locks(session.holder));
            stays || partitions.remove(id).is_none()
        });

        for id in named(request) {
            if !partitions.contains_key(&id) || (fetches.is_some() && forgotten.remove(&id)) {
                let held = self.hold(session, id, fetches.unwrap_or_default());
                if fetches.is_none() {
                    forgotten.insert(id);
                }
                session.waiter.watch.mark(&held.watch_key());
                partitions.insert(id, Arc::new(held));
            }
        }

        let dropped =
            request.forgotten.iter().flat_map(|(topic, of)| of.iter().map(|index| (*topic, *index)));
        forgotten.extend(dropped.filter(|id| partitions.contains_key(id)));
    }

    fn hold(&mut self, session: &Session, partition: PartitionId, since: Moment) -> CachedPartition {
        let (topic, index) = partition;
        let key = ShareKey { group: session.group.clone(), topic, index };
        let known = self.slots.entry(key.clone()).or_default();
        let slot = known.upgrade().unwrap_or_else(|| Arc::new(Slot::new(key)));
        *known = Arc::downgrade(&slot);

        let place = Place::new(&slot.queue, &session.waiter);
        CachedPartition { slot, place, since, last_error: AtomicI16::new(0) }
    }
}

/// The partitions that a request adds or acknowledges.
fn named(request: &ShareFetch) -> impl Iterator<Item = PartitionId> {
    request.topics.iter().flat_map(|(topic, of)| of.iter().map(|one| (*topic, one.index)))
}

impl ShareGroups {
    pub fn share_session_count(&self) -> usize {
        self.sessions.table.lock().sessions.len()
    }

    /// Enters a request into its session, and returns that. Sessions that end are added to `ended`: the
    /// caller releases their records.
    pub(super) fn enter_share_session(
        &self,
        asked: &ShareRequest<'_>,
        ended: &mut Vec<Arc<Session>>,
    ) -> Result<Arc<Session>, ErrorCode> {
        let ShareRequest { id, request, connection, .. } = asked;
        let sessions = &self.sessions;
        let mut table = sessions.table.lock();
        let is_next =
            |session: &Session| [session.state.lock().epoch, OPENS, CLOSES].contains(&request.session_epoch);
        if table.sessions.get(id).is_some_and(|session| !is_next(session)) {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }

        let known = table.remove(id);
        let session = if request.session_epoch == OPENS {
            ended.extend(known);
            let connection = connection.0.get_or_init(|| KnownConnection {
                share_groups: self.me.clone(),
                number: sessions.next_number(),
            });
            Arc::new(Session {
                group: id.group.clone(),
                holder: LockOwner(sessions.next_number()),
                connection: connection.number,
                ..Session::default()
            })
        } else {
            known.ok_or(ErrorCode::ShareSessionNotFound)?
        };

        let new = named(request).filter(|partition| session.held(*partition).is_none()).count();
        if table.sessions.len() >= sessions.sessions_max
            || table.bytes + session.bytes() + new * HELD_BYTES > sessions.bytes_max
        {
            ended.push(session);
            return Err(ErrorCode::ShareSessionLimitReached);
        }

        table.change(&session, request, asked.limits.map(|_| self.cx.clock.moment()));
        if request.session_epoch == CLOSES {
            ended.push(Arc::clone(&session));
        } else {
            table.insert(id.clone(), Arc::clone(&session));
        }
        Ok(session)
    }

    /// Releases the records of a session that has ended.
    pub(super) fn release_records(&self, session: &Session) -> PendingWrites<'_> {
        session.ended.cancel();
        let mut steps = self.steps_of(session);
        let all: Vec<_> = session.state.lock().partitions.values().cloned().collect();
        for held in all {
            if let Some(loaded) = held.slot.loaded.load_full()
                && let Ok(partition) = find(&self.cx, &held.watch_key())
            {
                let source = LeaderPartition { partition, slot: Arc::clone(&held.slot), loaded };
                steps.apply(&source, SharePartition::release_all);
            }
        }
        steps
    }
}
