//! Fetch sessions (KIP-227) with arbitrary sequences of requests, compared with a model: a session serves the
//! partitions that were added and not removed.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd::broker::fetch::session::{
    FetchPartition, FetchSessions, SessionContext, SessionError, SessionRequest,
};
use ketcd::replication::fetch_waiter::{PartitionKey, TopicKey};
use ketcd::types::{Moment, Offset};

use super::log_fixture::topic_id;

const SESSIONS_MAX: usize = 3;
const BYTES_MAX: usize = 64 << 20;

/// The model of a session.
struct SessionModel {
    id: i32,
    epoch: i32,
    uses_ids: bool,
    partitions: BTreeSet<i32>,
}

/// Six bytes are one request: session, epoch, seconds since the last request, partitions to add and to
/// remove, flags.
pub fn run(data: &[u8]) {
    let sessions = FetchSessions::new(SESSIONS_MAX, BYTES_MAX);
    let mut known: Vec<SessionModel> = Vec::new();
    let mut now = Moment::BOOT;
    for &[who, epoch, seconds, named, forgotten, flags] in data.as_chunks().0 {
        now += Duration::from_secs(seconds.into());
        let at = usize::from(who) % (known.len() + 1);
        let (id, next) = known.get(at).map_or((i32::from(who), 1), |session| (session.id, session.epoch));
        let epoch = match epoch % 8 {
            0 => 0,
            1 => -1,
            2 => next.wrapping_add(1),
            _ => next,
        };
        let uses_ids = flags & 1 != 0;
        let topic = if uses_ids { TopicKey::Id(topic_id()) } else { TopicKey::Name("t".into()) };
        let key = |index| PartitionKey { topic: topic.clone(), index };
        let named = indexes(named);
        let forgotten = indexes(forgotten);
        let wanted = named.iter().map(|index| partition(key(*index))).collect();
        let gone: Vec<_> = forgotten.iter().map(|index| key(*index)).collect();
        let asked = SessionRequest { id, epoch, uses_ids, follower: flags & 2 != 0 };
        let begun = sessions.begin(asked, wanted, &gone, now);
        assert!(sessions.count() <= SESSIONS_MAX);
        if epoch <= 0 {
            known.retain(|session| session.id != id);
        }
        match begun {
            Ok(SessionContext::Sessionless(..)) => assert!(epoch <= 0),
            Ok(context @ SessionContext::Full(_)) => {
                known.push(SessionModel { id: context.id(), epoch: 1, uses_ids, partitions: named });
            }
            Ok(SessionContext::Incremental(turn)) => {
                let session =
                    known.iter_mut().find(|session| session.id == id).expect("a session that was opened");
                assert_eq!((session.epoch, session.uses_ids), (epoch, uses_ids));
                session.epoch = epoch.checked_add(1).unwrap_or(1);
                session.partitions.retain(|index| !forgotten.contains(index));
                session.partitions.extend(named);
                let mut served: Vec<i32> =
                    turn.session().partitions().iter().map(|it| it.key.index).collect();
                served.sort_unstable();
                assert!(served.iter().eq(&session.partitions), "{served:?}, not {:?}", session.partitions);
            }
            // The session was evicted.
            Err(SessionError::NotFound(_)) => known.retain(|session| session.id != id),
            Err(SessionError::InvalidEpoch { got, expected }) => assert_ne!(got, expected),
            Err(SessionError::TopicIds) => {
                assert!(known.iter().any(|it| it.id == id && it.uses_ids != uses_ids))
            }
        }
    }
}

/// The partitions whose bit is set.
fn indexes(bits: u8) -> BTreeSet<i32> {
    (0..8).filter(|index| bits & (1 << index) != 0).collect()
}

const fn partition(key: PartitionKey) -> FetchPartition {
    FetchPartition {
        key,
        fetch_offset: 0,
        max_bytes: 1 << 20,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        log_start: Offset::ZERO,
        clean_end: Offset::ZERO,
        cursor: None,
        sent: None,
    }
}
