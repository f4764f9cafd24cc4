//! Fetch sessions (KIP-227): a client names its partitions once and then only changes, and the broker returns
//! only partitions with something new.
//!
//! For each partition, a session also stores where in which segment the last read ended, so that a sequential
//! consumer needs no index look-up. [`cache`] limits the number and the size of sessions.
//!
//! A session is notified of changes of its partitions ([`FetchWaiter`]), so that the cost of a fetch depends
//! on the number of changes and not on the number of partitions. The others are read from time to time
//! ([`SessionFetch::to_read`]), for changes without a notification such as a log start that retention has
//! moved.

pub mod cache;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub use cache::FetchSessions;
use foldhash::HashMap;
use ketcd_base::types::{LeaderEpoch, Moment, Offset, TopicId};
use ketcd_log::ReadCursor;
use ketcd_metadata::image::ReplicaEntry;
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::fetch_waiter::{FetchWaiter, PartitionKey, Readable};
use parking_lot::{Mutex, MutexGuard};

/// Where a read ended, and in the log of which topic: a name may later refer to another topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResumeAt {
    /// The topic that the log belongs to.
    pub topic_id: TopicId,
    /// The position in it.
    pub cursor: ReadCursor,
}

/// What a fetch requests from one partition.
#[derive(Debug, Clone)]
pub struct FetchPartition {
    /// The partition, as the request names it.
    pub key: PartitionKey,
    /// First offset to return. Negative ones result in OFFSET_OUT_OF_RANGE.
    pub fetch_offset: i64,
    /// Most bytes to return.
    pub max_bytes: i32,
    /// Leader epoch that the client has.
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// Epoch of the last record that the client has (v12+).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Log start offset of a follower.
    pub log_start: Offset,
    /// The records of a follower need no tombstone or marker before this offset (rule F9).
    pub clean_end: Offset,
    /// Where the last read of this partition ended.
    pub cursor: Option<ResumeAt>,
    /// High watermark and log start offset in the last response.
    pub sent: Option<(Offset, Offset)>,
}

/// Approximate memory for each partition: the partition, its entry in the table, and the spare capacity of
/// both.
const PARTITION_BYTES: usize = 3 * (size_of::<FetchPartition>() + size_of::<(PartitionKey, usize)>()) / 2;
/// The most unchanged partitions that one fetch reads again. This bounds the cost of an idle session.
pub(crate) const READ_AGAIN_MAX: usize = 1_000;

#[derive(Debug)]
pub struct Session {
    /// Topics are named by id (v13+) or by name: a session cannot change that.
    uses_ids: bool,
    /// Epoch that the next request must have.
    epoch: i32,
    partitions: Vec<FetchPartition>,
    places: HashMap<PartitionKey, usize>,
    /// Bytes of topic names, counted for each partition.
    names_bytes: usize,
    /// Changes of the partitions.
    watch: Arc<FetchWaiter>,
    last_full_read: Option<FullRead>,
}

/// A read that included the unchanged partitions.
#[derive(Debug, Clone, Copy)]
struct FullRead {
    at: Moment,
    /// The registration of the follower; `None`: a consumer.
    reader: Option<ReplicaEntry>,
    /// Where it ended, if the session is too large to be read in one fetch.
    end: usize,
}

impl Session {
    fn new(request: SessionRequest) -> Self {
        Self {
            uses_ids: request.uses_ids,
            epoch: 1,
            partitions: Vec::new(),
            places: HashMap::default(),
            names_bytes: 0,
            watch: FetchWaiter::new(Readable::for_reader(request.follower)),
            last_full_read: None,
        }
    }

    /// Approximate memory of the session.
    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.partitions.len() * PARTITION_BYTES + self.names_bytes
    }

    fn put(&mut self, wanted: FetchPartition) {
        if let Some(held) = self.places.get(&wanted.key).and_then(|place| self.partitions.get_mut(*place)) {
            // After a change of the leader epoch, a follower needs a response to confirm that the logs agree.
            let same_position = (held.fetch_offset, held.current_leader_epoch)
                == (wanted.fetch_offset, wanted.current_leader_epoch);
            let cursor = wanted.cursor.or_else(|| held.cursor.take());
            let sent = if same_position { held.sent } else { None };
            // Keep the existing copy of the name.
            *held = FetchPartition { key: held.key.clone(), cursor, sent, ..wanted };
        } else {
            self.names_bytes += wanted.key.topic.name_bytes();
            self.places.insert(wanted.key.clone(), self.partitions.len());
            self.partitions.push(wanted);
        }
    }

    fn remove(&mut self, key: &PartitionKey) {
        if let Some(place) = self.places.remove(key) {
            self.partitions.swap_remove(place);
            self.names_bytes -= key.topic.name_bytes();
            if let Some(moved) = self.partitions.get(place) {
                self.places.insert(moved.key.clone(), place);
            }
        }
    }

    pub fn partitions(&self) -> &[FetchPartition] {
        &self.partitions
    }

    /// Takes the partitions for [`SessionFetch::to_read`].
    fn take_changed(
        &mut self,
        reader: Option<ReplicaEntry>,
        now: Moment,
        at_least_every: Duration,
    ) -> Vec<FetchPartition> {
        let changed = self.watch.take();
        let due = self.due_for_full_read(reader, now, at_least_every);
        if !due.is_empty() {
            self.last_full_read = Some(FullRead { at: now, reader, end: due.end });
        }

        let changed = changed.iter().filter_map(|key| self.places.get(key)).copied();
        let places = due.clone().chain(changed.filter(|place| !due.contains(place)));
        places.filter_map(|place| self.partitions.get(place).cloned()).collect()
    }

    /// The places of the partitions that are read even if they have not changed.
    fn due_for_full_read(
        &self,
        reader: Option<ReplicaEntry>,
        now: Moment,
        at_least_every: Duration,
    ) -> Range<usize> {
        let count = self.partitions.len();
        let Some(last) = self.last_full_read.filter(|last| last.reader == reader) else { return 0..count };

        if now - last.at < at_least_every {
            0..0
        } else if count > READ_AGAIN_MAX {
            let from = if last.end < count { last.end } else { 0 };
            from..from + READ_AGAIN_MAX
        } else {
            0..count
        }
    }
}

/// The session fields of a fetch request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionRequest {
    /// 0 for none.
    pub id: i32,
    /// 0 opens a session, -1 ends it or requests none.
    pub epoch: i32,
    /// Partitions are named by id.
    pub uses_ids: bool,
    /// The client is a follower.
    pub follower: bool,
}

/// Why a session cannot continue (KIP-227).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// FETCH_SESSION_ID_NOT_FOUND.
    #[error("fetch session {0} does not exist")]
    NotFound(i32),
    /// INVALID_FETCH_SESSION_EPOCH.
    #[error("fetch session epoch {got} does not follow; expected {expected}")]
    InvalidEpoch {
        /// Epoch of the request.
        got: i32,
        /// Epoch that the session expects.
        expected: i32,
    },
    /// FETCH_SESSION_TOPIC_ID_ERROR: the session names topics by id and the request by name, or the reverse.
    #[error("the fetch session and the request do not both use topic ids")]
    TopicIds,
}

impl SessionError {
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::NotFound(_) => ErrorCode::FetchSessionIdNotFound,
            Self::InvalidEpoch { .. } => ErrorCode::InvalidFetchSessionEpoch,
            Self::TopicIds => ErrorCode::FetchSessionTopicIdError,
        }
    }
}

/// A fetch and its session.
#[derive(Debug, Clone)]
pub enum SessionContext {
    /// No session: read these partitions, and return each of them and session id 0.
    Sessionless(Vec<FetchPartition>),
    /// The first fetch of a session: return every partition, and the new session id.
    Full(SessionFetch),
    /// A later fetch: return only partitions with something new.
    Incremental(SessionFetch),
}

impl SessionContext {
    /// Session id of the response.
    pub fn id(&self) -> i32 {
        self.current().map_or(0, |current| current.id)
    }

    /// The request's position in its session, if it has one.
    pub const fn current(&self) -> Option<&SessionFetch> {
        match self {
            Self::Sessionless(..) => None,
            Self::Full(current) | Self::Incremental(current) => Some(current),
        }
    }

    /// Whether the request reads no partition.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Sessionless(partitions) => partitions.is_empty(),
            Self::Full(current) | Self::Incremental(current) => current.session().partitions.is_empty(),
        }
    }
}

/// One request of a session.
#[derive(Debug, Clone)]
pub struct SessionFetch {
    id: i32,
    session: Arc<Mutex<Session>>,
    /// Epoch that the session has until the next request arrives.
    epoch: i32,
}

impl SessionFetch {
    pub fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock()
    }

    /// Returns the session, unless the next request has arrived and uses it.
    fn session_if_current(&self) -> Option<MutexGuard<'_, Session>> {
        Some(self.session()).filter(|session| session.epoch == self.epoch)
    }

    /// Changes of the partitions.
    pub fn watch(&self) -> Arc<FetchWaiter> {
        Arc::clone(&self.session().watch)
    }

    /// Returns the partitions that a fetch of the follower `reader`, or a consumer's, must read next: the
    /// ones that were named or changed, and every `at_least_every` the others, at most [`READ_AGAIN_MAX`].
    /// `None` if the session's next request has arrived: it reads them instead.
    pub fn to_read(
        &self,
        reader: Option<ReplicaEntry>,
        now: Moment,
        at_least_every: Duration,
    ) -> Option<Vec<FetchPartition>> {
        Some(self.session_if_current()?.take_changed(reader, now, at_least_every))
    }

    /// Whether the client has sent the next request of the session: the response to this one is then due
    /// immediately. That request wakes all who wait for [`SessionFetch::watch`].
    pub fn is_superseded(&self) -> bool {
        self.session_if_current().is_none()
    }

    /// Stores for each partition the offsets that the response to this request contains, and where its read
    /// ended. Returns `false` instead if the next request has arrived: the client may ignore this response,
    /// so the next one must contain the offsets again.
    pub fn note_sent<'a>(
        &self,
        partitions: impl IntoIterator<Item = (&'a PartitionKey, Option<(Offset, Offset)>, Option<ResumeAt>)>,
    ) -> bool {
        let Some(mut session) = self.session_if_current() else { return false };
        for (key, sent, cursor) in partitions {
            let Some(place) = session.places.get(key).copied() else { continue };
            if let Some(held) = session.partitions.get_mut(place) {
                held.sent = sent;
                held.cursor = cursor.or(held.cursor);
            }
        }
        true
    }
}
