//! The follower's side of a fetch session (KIP-227; Kafka's `FetchSessionHandler`): the first request names
//! every partition, and later requests name only changes. This module does no I/O.
//!
//! A request may be sent before the response to an earlier one arrives. Each partition therefore stores the
//! number of the first request with its current position: responses to earlier requests do not apply to it.

use std::collections::BTreeSet;

use foldhash::HashMap;
use ketcd_base::types::TopicId;
use ketcd_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use smallvec::SmallVec;

use crate::context::partitions::PartitionId;

#[derive(Debug)]
struct SessionPartition {
    /// The position of this replica.
    asked: FetchPartition,
    /// Number of the first request with this position; `None`: the next request.
    since: Option<u64>,
}

/// One session with one leader, on one connection.
#[derive(Debug, Default)]
pub struct Session {
    id: i32,
    epoch: i32,
    partitions: HashMap<PartitionId, SessionPartition>,
    /// What the next request names, apart from repeated entries and partitions that were removed since.
    changed: Vec<PartitionId>,
    forgotten: BTreeSet<PartitionId>,
    /// Requests sent.
    sent: u64,
    /// Responses received.
    responses: u64,
}

impl Session {
    /// Creates a session. It replaces the one with the id `earlier`, if the leader still has it.
    pub fn new(earlier: i32) -> Self {
        Self { id: earlier, ..Self::default() }
    }

    /// The id that the leader assigned; 0 for none.
    pub const fn id(&self) -> i32 {
        self.id
    }

    /// Whether the session has no partitions.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Whether the next request contains changes, and the leader would accept it as the next one of the
    /// session. It may then be sent before the last response arrives.
    pub fn may_interrupt(&self) -> bool {
        self.epoch > 0 && self.has_changes()
    }

    fn has_changes(&self) -> bool {
        !self.changed.is_empty() || !self.forgotten.is_empty()
    }

    /// Whether no request was sent yet. Changes after the first request must wait until the leader has
    /// assigned an id.
    pub const fn is_new(&self) -> bool {
        self.sent == 0
    }

    /// Whether the leader has responded.
    pub const fn has_response(&self) -> bool {
        self.responses > 0
    }

    /// Adds a partition, or changes its fetch position.
    pub fn put(&mut self, key: PartitionId, asked: FetchPartition) {
        if self.partitions.get(&key).is_some_and(|held| held.asked == asked) {
            return;
        }
        self.partitions.insert(key, SessionPartition { asked, since: None });
        self.changed.push(key);
        self.forgotten.remove(&key);
    }

    /// Removes a partition.
    pub fn forget(&mut self, key: PartitionId) {
        if self.partitions.remove(&key).is_some() {
            self.forgotten.insert(key);
        }
    }

    /// Returns the next request with the fields of the session, and marks its contents as sent.
    pub fn request(&mut self) -> FetchRequest {
        let number = self.sent;
        self.sent += 1;
        let mut request =
            FetchRequest { session_id: self.id, session_epoch: self.epoch, ..FetchRequest::default() };

        let is_full = self.epoch == 0;
        if is_full {
            self.changed.extend(self.partitions.keys());
        }
        self.changed.sort_unstable();
        self.changed.dedup();

        for key in self.changed.drain(..) {
            let (topic, _) = key;
            if let Some(partition) = self.partitions.get_mut(&key) {
                partition.since.get_or_insert(number);
                add_partition(&mut request.topics, topic, partition.asked);
            }
        }
        if is_full {
            self.forgotten.clear();
            return request;
        }

        for (topic, index) in std::mem::take(&mut self.forgotten) {
            add_forgotten(&mut request, topic, index);
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        request
    }

    /// Records the response to the oldest pending request, without a session error and with the session id
    /// `id`. The id is 0 if the leader keeps no session: then every request names all partitions.
    pub fn respond(&mut self, id: i32) {
        if self.epoch == 0 && id > 0 {
            self.epoch = 1;
        }
        self.id = id;
        self.responses += 1;
    }

    /// Returns the position of a partition in the request that was answered last. `None` if the request did
    /// not contain it, or if it has changed since.
    pub fn asked(&self, key: PartitionId) -> Option<FetchPartition> {
        let number = self.responses.checked_sub(1)?;
        let partition = self.partitions.get(&key)?;
        if partition.since? <= number { Some(partition.asked) } else { None }
    }
}

/// Adds a partition to a request. Partitions come sorted, so only the last topic can be the same.
fn add_partition(topics: &mut SmallVec<FetchTopic, 1>, topic: TopicId, asked: FetchPartition) {
    match topics.last_mut() {
        Some(last) if last.id == topic.uuid() => last.partitions.push(asked),
        _ => topics.push(FetchTopic {
            id: topic.uuid(),
            partitions: SmallVec::from_iter([asked]),
            ..FetchTopic::default()
        }),
    }
}

/// Adds a partition that leaves the session to the forgotten topics of `request`.
fn add_forgotten(request: &mut FetchRequest, topic: TopicId, index: i32) {
    match request.forgotten_topics.last_mut() {
        Some(last) if last.id == topic.uuid() => last.partitions.push(index),
        _ => request.forgotten_topics.push(ForgottenTopic {
            id: topic.uuid(),
            partitions: vec![index],
            ..ForgottenTopic::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(topic: u128, index: i32) -> PartitionId {
        (TopicId::new(uuid::Uuid::from_u128(topic)).unwrap(), index)
    }

    fn asked(index: i32, offset: i64) -> FetchPartition {
        FetchPartition { index, fetch_offset: offset, max_bytes: 100, ..FetchPartition::default() }
    }

    fn named(request: &FetchRequest) -> Vec<(u128, i32, i64)> {
        let partitions = |topic: &FetchTopic| {
            let id = topic.id.as_u128();
            topic.partitions.iter().map(move |it| (id, it.index, it.fetch_offset)).collect::<Vec<_>>()
        };
        request.topics.iter().flat_map(partitions).collect()
    }

    fn begun() -> Session {
        let mut session = Session::new(0);
        session.put(key(1, 0), asked(0, 0));
        session.put(key(1, 1), asked(1, 5));
        session.put(key(2, 0), asked(0, 7));
        let request = session.request();
        assert_eq!((request.session_id, request.session_epoch), (0, 0));
        assert_eq!(named(&request), [(1, 0, 0), (1, 1, 5), (2, 0, 7)]);
        session.respond(42);
        session
    }

    #[test]
    fn first_request_names_all_partitions_and_later_ones_only_changes() {
        assert!(Session::new(0).is_new());
        let mut session = begun();
        assert!(!session.is_new());
        let request = session.request();
        assert_eq!((request.session_id, request.session_epoch, named(&request)), (42, 1, vec![]));
        session.respond(42);
        session.put(key(1, 1), asked(1, 6));
        session.put(key(2, 0), asked(0, 7));
        session.forget(key(1, 0));
        assert!(session.may_interrupt());
        let request = session.request();
        assert_eq!((request.session_epoch, named(&request)), (2, vec![(1, 1, 6)]));
        assert_eq!(request.forgotten_topics.len(), 1);
        assert_eq!(request.forgotten_topics[0].partitions, [0]);
        assert!(!session.may_interrupt());
    }

    #[test]
    fn every_request_names_all_partitions_if_leader_keeps_no_session() {
        let mut session = Session::new(17);
        session.put(key(1, 0), asked(0, 0));
        assert_eq!(session.request().session_id, 17, "this ends the earlier session");
        session.respond(0);
        session.put(key(1, 1), asked(1, 1));
        assert!(!session.may_interrupt());
        let request = session.request();
        assert_eq!(
            (request.session_id, request.session_epoch, named(&request)),
            (0, 0, vec![(1, 0, 0), (1, 1, 1)])
        );
    }

    #[test]
    fn partition_removed_and_added_before_next_request_is_not_forgotten() {
        let mut session = begun();
        session.forget(key(1, 0));
        session.put(key(1, 0), asked(0, 3));
        let request = session.request();
        assert_eq!(named(&request), [(1, 0, 3)]);
        assert!(request.forgotten_topics.is_empty());
    }

    #[test]
    fn request_names_each_changed_partition_once_with_its_last_position() {
        let mut session = begun();
        session.put(key(1, 1), asked(1, 6));
        session.put(key(2, 0), asked(0, 8));
        session.put(key(1, 0), asked(0, 1));
        session.put(key(1, 1), asked(1, 7));
        session.forget(key(1, 0));

        let request = session.request();
        assert_eq!(named(&request), [(1, 1, 7), (2, 0, 8)]);
        assert_eq!(request.forgotten_topics[0].partitions, [0]);
    }

    #[test]
    fn response_applies_only_to_positions_of_its_request() {
        let mut session = begun();
        assert_eq!(session.asked(key(1, 0)), Some(asked(0, 0)));
        session.request();
        // Changed and sent while the response is pending.
        session.put(key(1, 0), asked(0, 9));
        session.put(key(3, 0), asked(0, 1));
        session.request();
        session.respond(42);
        assert_eq!(session.asked(key(1, 0)), None, "the response belongs to the previous request");
        assert_eq!(session.asked(key(3, 0)), None);
        assert_eq!(session.asked(key(1, 1)), Some(asked(1, 5)));
        session.respond(42);
        assert_eq!(session.asked(key(1, 0)), Some(asked(0, 9)));
        assert_eq!(session.asked(key(3, 0)), Some(asked(0, 1)));
        session.put(key(3, 0), asked(0, 2));
        assert_eq!(session.asked(key(3, 0)), None, "not sent yet");
    }
}
