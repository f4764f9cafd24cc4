//! Share sessions: the partitions that one member of a group fetches from this broker. A session holds the member's locks.
//!
//! It ends with its last request or its connection, or when the member opens another one. Its records are then released. A share partition
//! stays in memory as long as a session holds it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::loaded::Slot;
use super::request::ShareRequest;
use crate::broker::Broker;
use crate::broker::partitions::PartitionId;
use crate::coordinator::group::command::Name;
use crate::coordinator::share::ShareKey;
use crate::coordinator::share::partition::{Holder, SharePartition};
use crate::protocol::error::ErrorCode;
use crate::protocol::share_fetch::{CLOSES, OPENS, ShareFetch};
use crate::telemetry::line_limit::LineLimit;

/// The memory of a partition in a session, with its share of an idle share partition.
const HELD_BYTES: usize = 512;

/// The share sessions of a broker.
pub struct ShareSessions {
    table: Mutex<Table>,
    sessions_max: usize,
    bytes_max: usize,
    /// The next number of a connection or a holder.
    numbers: AtomicU64,
    /// Limits log lines about share partitions that cannot be loaded.
    pub(super) refusals: LineLimit<()>,
}

#[derive(Default)]
struct Table {
    /// By group and member.
    sessions: BTreeMap<(Name, Name), Session>,
    slots: BTreeMap<ShareKey, Weak<Slot>>,
    /// The memory of all sessions.
    bytes: usize,
}

#[derive(Clone)]
pub(super) struct Session {
    pub group: Name,
    pub holder: Holder,
    pub partitions: BTreeMap<PartitionId, Arc<Held>>,
    /// Cancelled when it ends.
    pub ended: CancellationToken,
    /// That of the next request.
    epoch: i32,
    connection: u64,
}

impl Session {
    fn bytes(&self) -> usize {
        self.group.len() + self.partitions.len() * HELD_BYTES
    }
}

/// A partition in a session.
pub(super) struct Held {
    pub key: ShareKey,
    pub slot: Arc<Slot>,
    /// If not, it stays as long as the session has locks in it.
    pub is_fetched: bool,
    /// The share partition was compared with the stored one after the member began to fetch it.
    is_checked: AtomicBool,
    last_error: AtomicI16,
}

impl Held {
    pub const fn id(&self) -> PartitionId {
        (self.key.topic, self.key.index)
    }

    pub fn is_checked(&self) -> bool {
        self.is_checked.load(Ordering::Relaxed)
    }

    pub fn set_checked(&self) {
        self.is_checked.store(true, Ordering::Relaxed);
    }

    /// Notes the outcome of a read, and returns whether it differs from that of the previous one.
    pub fn note(&self, error: ErrorCode) -> bool {
        self.last_error.swap(error.code(), Ordering::Relaxed) != error.code()
    }

    fn has_locks(&self, holder: Holder) -> bool {
        self.slot.loaded.load().as_ref().is_some_and(|loaded| loaded.look(|core| core.has_locks(holder)))
    }
}

/// The part of a connection that ends its share sessions when it is dropped.
#[derive(Debug, Default)]
pub struct ShareConnection(OnceLock<(Weak<Broker>, u64)>);

impl Drop for ShareConnection {
    fn drop(&mut self) {
        let Some((broker, number)) = self.0.get() else { return };
        if let (Some(broker), Ok(runtime)) = (broker.upgrade(), tokio::runtime::Handle::try_current()) {
            let ended =
                broker.share_sessions.table.lock().remove_where(|session| session.connection == *number);
            for session in ended {
                let broker = Arc::clone(&broker);
                runtime.spawn(async move { broker.release_records(&session).await });
            }
        }
    }
}

impl ShareSessions {
    pub fn new(sessions_max: usize, bytes_max: usize) -> Self {
        Self {
            table: Mutex::default(),
            sessions_max,
            bytes_max,
            numbers: AtomicU64::new(0),
            refusals: LineLimit::default(),
        }
    }

    fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }
}

impl Table {
    fn remove_where(&mut self, ends: impl Fn(&Session) -> bool) -> Vec<Session> {
        let ended = self.sessions.extract_if(.., |_, session| ends(session));
        let ended: Vec<Session> = ended.map(|(_, session)| session).collect();
        self.bytes -= ended.iter().map(Session::bytes).sum::<usize>();
        ended
    }

    fn remove(&mut self, id: &(Name, Name)) -> Option<Session> {
        self.sessions.remove(id).inspect(|session| self.bytes -= session.bytes())
    }

    fn insert(&mut self, id: (Name, Name), session: Session) {
        self.bytes += session.bytes();
        self.sessions.insert(id, session);
        if self.slots.len() > 2 * self.bytes / HELD_BYTES {
            self.slots.retain(|_, slot| slot.strong_count() > 0);
        }
    }

    /// Adds the partitions that a request names to a session, and lets it forget others. With `fetches`, the added ones are
    /// fetched from now on.
    fn change(&mut self, session: &mut Session, request: &ShareFetch, fetches: bool) {
        session.partitions.retain(|_, held| held.is_fetched || held.has_locks(session.holder));
        for (topic, partitions) in &request.topics {
            for partition in partitions {
                let known = session.partitions.get(&(*topic, partition.index));
                if known.is_none_or(|known| fetches && !known.is_fetched) {
                    self.hold(session, (*topic, partition.index), fetches);
                }
            }
        }
        for (topic, indexes) in &request.forgotten {
            for index in indexes {
                if session.partitions.contains_key(&(*topic, *index)) {
                    self.hold(session, (*topic, *index), false);
                }
            }
        }
    }

    fn hold(&mut self, session: &mut Session, (topic, index): PartitionId, is_fetched: bool) {
        let key = ShareKey { group: session.group.clone(), topic, index };
        let known = self.slots.entry(key.clone()).or_default();
        let slot = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&slot);
        let held = Held {
            key,
            slot,
            is_fetched,
            is_checked: AtomicBool::new(!is_fetched),
            last_error: AtomicI16::new(0),
        };
        session.partitions.insert((topic, index), Arc::new(held));
    }
}

impl Broker {
    pub fn share_session_count(&self) -> usize {
        self.share_sessions.table.lock().sessions.len()
    }

    /// Enters a request into its session, and returns a copy of that. Sessions that end are added to `ended`: the caller releases their
    /// records.
    pub(super) fn enter_share_session(
        self: &Arc<Self>,
        asked: &ShareRequest<'_>,
        ended: &mut Vec<Session>,
    ) -> Result<Session, ErrorCode> {
        let ShareRequest { id, request, connection, .. } = asked;
        let sessions = &self.share_sessions;
        let mut table = sessions.table.lock();
        let is_next = |session: &Session| [session.epoch, OPENS, CLOSES].contains(&request.session_epoch);
        if table.sessions.get(id).is_some_and(|session| !is_next(session)) {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let known = table.remove(id);
        let mut session = if request.session_epoch == OPENS {
            ended.extend(known);
            Session {
                group: id.0.clone(),
                holder: Holder(sessions.next_number()),
                partitions: BTreeMap::new(),
                ended: CancellationToken::new(),
                epoch: OPENS,
                connection: connection.0.get_or_init(|| (Arc::downgrade(self), sessions.next_number())).1,
            }
        } else {
            known.ok_or(ErrorCode::ShareSessionNotFound)?
        };
        let named = request.topics.iter().flat_map(|(topic, of)| of.iter().map(|one| (*topic, one.index)));
        let new = named.filter(|partition| !session.partitions.contains_key(partition)).count();
        if table.sessions.len() >= sessions.sessions_max
            || table.bytes + session.bytes() + new * HELD_BYTES > sessions.bytes_max
        {
            ended.push(session);
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        table.change(&mut session, request, asked.limits.is_some());
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        if request.session_epoch == CLOSES {
            ended.push(session.clone());
        } else {
            table.insert(id.clone(), session.clone());
        }
        Ok(session)
    }

    /// Releases the records of a session that has ended.
    pub(super) async fn release_records(&self, session: &Session) {
        session.ended.cancel();
        let mut steps = self.steps_of(session);
        for held in session.partitions.values() {
            if let Some(loaded) = &held.slot.loaded.load_full() {
                steps.take(loaded, SharePartition::release_all);
            }
        }
        // If that fails, their deliveries are not counted.
        self.store_steps(steps).await;
    }
}
