//! Tests sessions with data: requests in; partitions to serve and to read out.

use ketcd_base::types::{BrokerEpoch, BrokerId, LeaderEpoch};
use ketcd_replication::fetch_waiter::TopicKey;

use super::cache::{UNUSED, UNUSED_WHILE_FULL};
use super::*;

const BYTES: usize = 1 << 20;

fn wanted(index: i32, fetch_offset: i64) -> FetchPartition {
    FetchPartition {
        key: named(index),
        fetch_offset,
        max_bytes: 100,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        log_start: Offset::ZERO,
        clean_end: Offset::ZERO,
        cursor: None,
        sent: None,
    }
}

fn named(index: i32) -> PartitionKey {
    PartitionKey { topic: TopicKey::Name("t".into()), index }
}

fn request(id: i32, epoch: i32) -> SessionRequest {
    SessionRequest { id, epoch, uses_ids: false, follower: false }
}

fn indexes(partitions: &[FetchPartition]) -> Vec<i32> {
    partitions.iter().map(|partition| partition.key.index).collect()
}

fn partitions(context: &SessionContext) -> Vec<FetchPartition> {
    context.current().unwrap().session().partitions().to_vec()
}

#[test]
fn incremental_fetch_includes_partitions_named_before() {
    let sessions = FetchSessions::new(2, BYTES);
    let context = sessions.begin(request(0, 0), vec![wanted(0, 5), wanted(1, 6)], &[], Moment::BOOT).unwrap();
    let id = context.id();
    assert_ne!(id, 0);
    let context = sessions.begin(request(id, 1), vec![wanted(1, 9)], &[], Moment::BOOT).unwrap();
    assert!(matches!(&context, SessionContext::Incremental(current) if current.id == id));
    let partitions = partitions(&context);
    assert_eq!(
        partitions.iter().map(|p| (p.key.index, p.fetch_offset)).collect::<Vec<_>>(),
        [(0, 5), (1, 9)]
    );
    let context = sessions.begin(request(id, 2), vec![], &[named(0)], Moment::BOOT).unwrap();
    assert_eq!(indexes(&self::partitions(&context)), [1]);
}

#[test]
fn wrong_session_id_or_epoch_is_rejected() {
    let sessions = FetchSessions::new(2, BYTES);
    let now = Moment::BOOT;
    assert_eq!(sessions.begin(request(7, 1), vec![], &[], now).unwrap_err(), SessionError::NotFound(7));
    let context = sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], now).unwrap();
    assert_eq!(
        sessions.begin(request(context.id(), 2), vec![], &[], now).unwrap_err(),
        SessionError::InvalidEpoch { got: 2, expected: 1 }
    );
    let by_id = SessionRequest { uses_ids: true, ..request(context.id(), 1) };
    assert_eq!(sessions.begin(by_id, vec![], &[], now).unwrap_err(), SessionError::TopicIds);
}

#[test]
fn number_of_sessions_is_limited_and_unused_session_is_replaced() {
    let sessions = FetchSessions::new(1, BYTES);
    let begin = |now| sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], now).unwrap().id();
    assert_ne!(begin(Moment::BOOT), 0);
    assert_eq!(begin(Moment::after_boot(UNUSED_WHILE_FULL)), 0);
    assert_ne!(begin(Moment::after_boot(UNUSED_WHILE_FULL + Duration::from_secs(1))), 0);
    assert_eq!(sessions.count(), 1);
}

#[test]
fn unused_session_is_removed_unless_its_request_waits() {
    let sessions = FetchSessions::new(5, BYTES);
    let begin = || sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], Moment::BOOT).unwrap();
    drop(begin());
    let waiting = begin();
    sessions.drop_unused(Moment::after_boot(UNUSED));
    assert_eq!(sessions.count(), 2);
    sessions.drop_unused(Moment::after_boot(UNUSED + Duration::from_secs(1)));
    assert_eq!(sessions.count(), 1);
    drop(waiting);
    sessions.drop_unused(Moment::after_boot(UNUSED + Duration::from_secs(1)));
    assert_eq!((sessions.count(), sessions.size_bytes()), (0, 0));
}

#[test]
fn memory_of_sessions_is_limited() {
    let sessions = FetchSessions::new(1000, BYTES);
    let many = |count| (0..count).map(|index| wanted(index, 0)).collect::<Vec<_>>();
    let begin = |count| sessions.begin(request(0, 0), many(count), &[], Moment::BOOT).unwrap().id();
    assert_eq!(begin(100_000), 0, "a consumer may not use all memory");
    let ids: Vec<i32> = (0..1000).map(|_| begin(100)).collect();
    let opened = ids.iter().filter(|id| **id != 0).count();
    assert!((10..500).contains(&opened), "{opened}");
    assert!(sessions.size_bytes() <= BYTES);
    let grown = sessions.begin(request(ids[0], 1), many(1000), &[], Moment::BOOT);
    assert_eq!(grown.unwrap_err(), SessionError::NotFound(ids[0]));
    assert_eq!(sessions.count(), opened - 1);
    for id in ids {
        sessions.begin(request(id, -1), vec![], &[], Moment::BOOT).unwrap();
    }
    assert_eq!((sessions.count(), sessions.size_bytes()), (0, 0));
}

#[test]
fn size_of_session_does_not_grow_when_partitions_are_forgotten_and_named_again() {
    let sessions = FetchSessions::new(1, BYTES);
    let context = sessions.begin(request(0, 0), vec![wanted(0, 0), wanted(1, 0)], &[], Moment::BOOT).unwrap();
    let before = sessions.size_bytes();
    for epoch in (1..200).step_by(2) {
        sessions.begin(request(context.id(), epoch), vec![], &[named(1)], Moment::BOOT).unwrap();
        assert!(sessions.size_bytes() < before);
        sessions.begin(request(context.id(), epoch + 1), vec![wanted(1, 0)], &[], Moment::BOOT).unwrap();
        assert_eq!(sessions.size_bytes(), before);
    }
}

#[test]
fn follower_session_replaces_consumer_session_but_not_the_reverse() {
    let sessions = FetchSessions::new(2, BYTES);
    let begin = |follower, seconds| {
        let request = SessionRequest { follower, ..request(0, 0) };
        sessions.begin(request, vec![wanted(0, 0)], &[], Moment::from_secs(seconds)).unwrap().id()
    };
    let first = begin(false, 0);
    let second = begin(false, 1);
    assert_eq!(begin(false, 2), 0);
    assert_ne!(begin(true, 2), 0);
    let next = |id| sessions.begin(request(id, 1), vec![], &[], Moment::from_secs(2)).map(|_| ());
    assert_eq!(next(first), Err(SessionError::NotFound(first)), "the longest unused one");
    assert_eq!(next(second), Ok(()));
    assert_ne!(begin(true, 2), 0);
    assert_eq!((begin(true, 2), begin(false, 2)), (0, 0));
}

#[test]
fn final_fetch_ends_its_session() {
    let sessions = FetchSessions::new(1, BYTES);
    let context = sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], Moment::BOOT).unwrap();
    let ended = sessions.begin(request(context.id(), -1), vec![wanted(0, 0)], &[], Moment::BOOT).unwrap();
    assert_eq!(ended.id(), 0);
    assert_eq!(sessions.count(), 0);
}

const EVERY: Duration = Duration::from_secs(5);

fn follower(epoch: i64) -> ReplicaEntry {
    ReplicaEntry { id: BrokerId(2), epoch: BrokerEpoch(epoch) }
}

fn by_id(index: i32) -> FetchPartition {
    FetchPartition { key: PartitionKey { topic: TopicKey::Id(topic()), index }, ..wanted(index, 0) }
}

fn topic() -> TopicId {
    TopicId::new(uuid::Uuid::from_u128(7)).unwrap()
}

#[test]
fn follower_reads_changed_and_named_partitions_and_periodically_all() {
    let sessions = FetchSessions::new(1, BYTES);
    let asks = |id, epoch, named: &[i32]| {
        let request = SessionRequest { id, epoch, uses_ids: true, follower: true };
        let named = named.iter().map(|index| by_id(*index)).collect();
        sessions.begin(request, named, &[], Moment::BOOT).unwrap()
    };
    let inspect = |context: &SessionContext, epoch: i64, at: u64| {
        let found = context.current().unwrap().to_read(Some(follower(epoch)), Moment::from_millis(at), EVERY);
        found.map(|partitions| indexes(&partitions))
    };
    let context = asks(0, 0, &[0, 1, 2, 3]);
    assert_eq!(inspect(&context, 9, 0), Some(vec![0, 1, 2, 3]), "the first time");
    assert_eq!(inspect(&context, 9, 10), Some(vec![]));
    let watch = context.current().unwrap().watch();
    for index in [2, 1, 7] {
        watch.mark(&by_id(index).key);
    }
    assert_eq!(inspect(&context, 9, 20), Some(vec![2, 1]), "partition 7 is not in the session");
    assert_eq!(inspect(&context, 9, 30), Some(vec![]), "changes are returned once");
    assert_eq!(inspect(&context, 9, 5_000), Some(vec![0, 1, 2, 3]), "time has passed");
    assert_eq!(inspect(&context, 10, 5_010), Some(vec![0, 1, 2, 3]), "another broker epoch");
    watch.mark(&by_id(1).key);
    let second = asks(context.id(), 1, &[3]);
    let third = asks(context.id(), 2, &[4]);
    assert_eq!([&context, &second].map(|earlier| inspect(earlier, 10, 5_020)), [None, None]);
    assert_eq!(
        inspect(&third, 10, 5_020),
        Some(vec![1, 3, 4]),
        "with the partitions that earlier requests named"
    );
}

#[test]
fn offsets_are_sent_again_after_leader_epoch_changes() {
    let sessions = FetchSessions::new(1, BYTES);
    let context = sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], Moment::BOOT).unwrap();
    let sent = Some((Offset::ZERO, Offset::ZERO));
    context.current().unwrap().note_sent([(&named(0), sent, None)]);
    for (number, epoch, still_sent) in [(1, None, sent), (2, Some(LeaderEpoch(1)), None)] {
        let named = vec![FetchPartition { current_leader_epoch: epoch, ..wanted(0, 0) }];
        let context = sessions.begin(request(context.id(), number), named, &[], Moment::BOOT).unwrap();
        assert_eq!(partitions(&context)[0].sent, still_sent);
    }
}

#[test]
fn offsets_in_response_to_superseded_request_are_sent_again() {
    let sessions = FetchSessions::new(1, BYTES);
    let context = sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], Moment::BOOT).unwrap();
    let later = sessions.begin(request(context.id(), 1), vec![], &[], Moment::BOOT).unwrap();
    let sent = Some((Offset::ZERO, Offset::ZERO));
    context.current().unwrap().note_sent([(&named(0), sent, None)]);
    assert_eq!(partitions(&later)[0].sent, None);
    later.current().unwrap().note_sent([(&named(0), sent, None)]);
    assert_eq!(partitions(&later)[0].sent, sent);
}

#[test]
fn unchanged_partitions_of_large_session_are_read_in_turns() {
    let request = SessionRequest { id: 0, epoch: 0, uses_ids: true, follower: true };
    let most = i32::try_from(READ_AGAIN_MAX).unwrap();
    let named = (0..most + 10).map(by_id).collect();
    let context = FetchSessions::new(1, BYTES).begin(request, named, &[], Moment::BOOT).unwrap();
    let read = |current: u32| {
        indexes(
            &context
                .current()
                .unwrap()
                .to_read(Some(follower(9)), Moment::after_boot(EVERY * current), EVERY)
                .unwrap(),
        )
    };
    assert_eq!(read(0), Vec::from_iter(0..most + 10));
    assert_eq!(read(1), Vec::from_iter(0..most));
    context.current().unwrap().watch().mark(&by_id(3).key);
    assert_eq!(read(2), Vec::from_iter((most..most + 10).chain([3])));
    assert_eq!(read(3), Vec::from_iter(0..most));
}
