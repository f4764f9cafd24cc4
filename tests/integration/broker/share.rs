//! Share groups: what `tests/system/clients/share.rs` cannot compare with Apache Kafka, because it needs
//! waiting, restarts or limits.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use harness::client::share_member::{ACCEPT, RELEASE, ShareMember, acquired, configure, from_earliest, lags};
use harness::client::{batch_at, connect, named, now_ms, produce, produce_values, text, values_of};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::create_partitions_request::CreatePartitionsTopic;
use ketcd::client::messages::{CreatePartitionsRequest, DeleteGroupsRequest, GroupId};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::share_fetch::{OPENS, RECORD_LIMIT, ShareFetch, ShareFetchResponse};
use ketcd::protocol::messages::share_group::AlterShareGroupOffsets;
use ketcd::types::TopicId;

use crate::broker::delete_records::delete;
use crate::broker::fixture::{LONG_MS, OwnBroker, is_served, options, peer, shared, topic, topic_with};

/// A topic with one batch of `values`, and a group of the same name that begins with it.
pub async fn queue(address: &str, values: &[&str]) -> (BrokerConn, String) {
    let mut peer = connect(address).await;
    let name = topic(&mut peer, "queue").await.name;
    produce_values(&mut peer, &name, 0, values).await;
    from_earliest(address, &name).await;
    assert_eq!(configure(address, &name, "share.assignment.interval.ms", "0").await, ErrorCode::None);
    (peer, name)
}

pub async fn member(address: &str, name: &str, id: &str) -> ShareMember {
    ShareMember::join(address, name, id, name).await
}

#[tokio::test]
async fn waiting_fetch_gets_new_records_and_released_ones() {
    let (mut peer, name) = queue(shared(), &["a"]).await;
    let mut one = member(shared(), &name, "one").await;
    let mut other = member(shared(), &name, "other").await;
    let first = one.fetch_loaded(|_| ()).await;
    assert_eq!(values_of(first.topics[0].1[0].records.first()), ["a"]);
    assert_eq!(other.fetch().await, []);
    assert_eq!(tokio::join!(other.wait(), produce_values(&mut peer, &name, 0, &["b"])).0, [(1..2, 1)]);
    assert_eq!(
        tokio::join!(other.wait(), one.acknowledge(0..1, RELEASE)),
        (vec![(0..1, 2)], ErrorCode::None)
    );
    let ((), released) = tokio::join!(async { drop(other) }, one.wait());
    assert_eq!(released, [(0..1, 3), (1..2, 2)], "the end of a connection releases its records");
}

#[tokio::test]
async fn waiting_fetch_gets_the_records_whose_locks_expire() {
    let data = harness::directory();
    let keys = ["group.share.min.record.lock.duration.ms=1000", "group.share.record.lock.duration.ms=1000"];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let (_, name) = queue(&broker.address, &["a"]).await;
    let mut member = member(&broker.address, &name, "m").await;
    assert_eq!([member.fetch().await, member.wait().await], [[(0..1, 1)], [(0..1, 2)]]);
    broker.stop().await;
}

#[tokio::test]
async fn fetch_acquires_nothing_before_min_bytes_are_there() {
    let (mut peer, name) = queue(shared(), &["a"]).await;
    let mut member = member(shared(), &name, "m").await;
    let fetch = member.fetch_loaded(|request| (request.min_bytes, request.max_wait_ms) = (2_000, LONG_MS));
    let large = "x".repeat(2_000);
    let (response, _) = tokio::join!(fetch, async { produce_values(&mut peer, &name, 0, &[&large]).await });
    assert_eq!(acquired(&response), [(0..2, 1)]);
}

/// Two members that have found nothing in their partition. The first one is the next to be woken.
async fn idle_members() -> (BrokerConn, String, [ShareMember; 2]) {
    let (peer, name) = queue(shared(), &["a"]).await;
    let mut first = member(shared(), &name, "first").await;
    assert_eq!(first.fetch().await, [(0..1, 1)]);
    assert_eq!(first.acknowledge(0..1, ACCEPT).await, ErrorCode::None);
    let mut second = member(shared(), &name, "second").await;
    assert_eq!([second.fetch().await, first.fetch().await], [[], []]);
    (peer, name, [first, second])
}

#[tokio::test]
async fn records_that_a_woken_fetch_leaves_go_to_the_next_member() {
    let (mut peer, name, [mut first, mut second]) = idle_members().await;
    let takes_one = first.fetch_loaded(|request| {
        request.max_wait_ms = LONG_MS;
        request.max_records = 1;
        request.acquire_mode = RECORD_LIMIT;
    });
    let (response, _) = tokio::join!(takes_one, produce_values(&mut peer, &name, 0, &["b", "c"]));
    assert_eq!(acquired(&response), [(1..2, 1)]);
    assert_eq!(second.fetch().await, [(2..3, 1)]);
}

#[tokio::test]
async fn fetch_that_waits_for_more_bytes_keeps_no_record_from_the_next_member() {
    let (mut peer, name, [mut first, mut second]) = idle_members().await;
    let wants_more = first.fetch_with(|request| {
        request.max_wait_ms = LONG_MS;
        request.min_bytes = 1 << 20;
    });
    let others = async { tokio::join!(second.wait(), produce_values(&mut peer, &name, 0, &["b"])).0 };
    tokio::select! {
        biased;
        response = wants_more => panic!("{response:?}"),
        records = others => assert_eq!(records, [(1..2, 1)]),
    }
}

#[tokio::test]
async fn group_begins_at_an_age() {
    let mut peer = peer().await;
    let name = topic(&mut peer, "aged").await.name;
    produce(&mut peer, &name, 0, batch_at(&[(now_ms() - 7_200_000, "old"), (now_ms(), "new")])).await;
    let reset = async |value| configure(shared(), &name, "share.auto.offset.reset", value).await;
    assert_eq!(
        [reset("by_duration:1 month").await, reset("by_duration:PT1H").await],
        [ErrorCode::InvalidConfig, ErrorCode::None]
    );
    assert_eq!(member(shared(), &name, "m").await.fetch().await, [(1..2, 1)]);
}

#[tokio::test]
async fn forgotten_partition_is_not_fetched_but_its_records_can_be_acknowledged() {
    let (mut peer, name) = queue(shared(), &["a"]).await;
    let mut member = member(shared(), &name, "m").await;
    member.fetch().await;
    produce_values(&mut peer, &name, 0, &["b"]).await;
    let topic = member.topic;
    let forgets =
        |request: &mut ShareFetch| (request.topics, request.forgotten) = (Vec::new(), vec![(topic, vec![0])]);
    assert_eq!(acquired(&member.fetch_with(forgets).await), []);
    assert_eq!(member.acknowledge(0..1, ACCEPT).await, ErrorCode::None);
    assert_eq!(member.fetch().await, [(1..2, 1)]);
}

/// The session of a member that has left keeps the share partition in the leader's memory.
#[tokio::test]
async fn altered_offsets_and_a_group_that_is_created_again_begin_anew_although_an_old_session_is_open() {
    let (mut peer, name) = queue(shared(), &["a", "b", "c"]).await;
    let mut old = member(shared(), &name, "old").await;
    old.fetch().await;
    assert_eq!(old.acknowledge(0..3, ACCEPT).await, ErrorCode::None);
    old.leave().await;
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(&name))]);
    assert_eq!(peer.call(&delete).await.unwrap().results[0].error_code, 0);
    let mut next = member(shared(), &name, "next").await;
    assert_eq!(next.fetch().await, [(0..3, 1)]);
    next.leave().await;
    let alter = AlterShareGroupOffsets {
        group: name.as_str().into(),
        topics: vec![(name.as_str().into(), vec![(0, 1)])],
        is_copy: false,
    };
    assert_eq!(peer.call(&alter).await.unwrap().error, ErrorCode::None);
    assert_eq!(next.acknowledge(0..3, ACCEPT).await, ErrorCode::InvalidRecordState);
    assert_eq!(member(shared(), &name, "last").await.fetch().await, [(1..3, 1)]);
}

#[tokio::test]
async fn session_that_stays_open_gets_the_records_again_after_a_seek() {
    let (mut peer, name) = queue(shared(), &["a", "b"]).await;
    let mut member = member(shared(), &name, "m").await;
    member.fetch().await;
    member.acknowledge(0..2, ACCEPT).await;
    member.leave().await;
    let alter = AlterShareGroupOffsets {
        group: name.as_str().into(),
        topics: vec![(name.as_str().into(), vec![(0, 0)])],
        is_copy: false,
    };
    assert_eq!(peer.call(&alter).await.unwrap().error, ErrorCode::None);
    assert_eq!(member.wait().await, [(0..2, 1)]);
}

/// A member that fetches both partitions of a new topic.
async fn member_of_two_partitions(word: &str) -> (BrokerConn, String, ShareMember) {
    let mut peer = peer().await;
    let name = topic_with(&mut peer, word, 2, &[]).await.name;
    let mut member = member(shared(), &name, "m").await;
    member.add_partitions(member.topic, 2).await;
    (peer, name, member)
}

/// The partitions of a response with their acquired offsets.
fn by_partition(response: &ShareFetchResponse) -> Vec<(i32, Range<i64>)> {
    let partitions = response.topics.iter().flat_map(|(_, partitions)| partitions);
    partitions
        .flat_map(|it| it.acquired.iter().map(|got| (it.index, got.first_offset..got.last_offset + 1)))
        .collect()
}

#[tokio::test]
async fn partitions_take_turns_although_each_fetch_is_followed_by_an_acknowledgement() {
    let (mut peer, name, mut member) = member_of_two_partitions("turns").await;
    for index in [0, 0, 0, 1, 1, 1] {
        produce_values(&mut peer, &name, index, &["job"]).await;
    }
    let mut order = Vec::new();
    for _ in 0..6 {
        let (index, offsets) =
            by_partition(&member.fetch_with(|request| request.max_records = 1).await).remove(0);
        member.index = index;
        assert_eq!(member.acknowledge(offsets, ACCEPT).await, ErrorCode::None);
        order.push(index);
    }
    assert!(order.windows(2).all(|pair| pair[0] != pair[1]), "{order:?}");
}

#[tokio::test]
async fn record_that_fails_every_fetch_takes_none_of_another_partition_with_it() {
    let (mut peer, name, mut member) = member_of_two_partitions("poison").await;
    for index in 0..2 {
        produce_values(&mut peer, &name, index, &["job"; 4]).await;
    }
    let mut accepted = 0;
    while let got @ [_, ..] = &by_partition(&member.fetch_with(|_| ()).await)[..] {
        let fails = got.iter().any(|(index, offsets)| *index == 0 && offsets.contains(&0));
        for (index, offsets) in got {
            accepted += if fails { 0 } else { offsets.end - offsets.start };
            member.index = *index;
            member.acknowledge(offsets.clone(), if fails { RELEASE } else { ACCEPT }).await;
        }
    }
    assert_eq!(accepted, 7);
}

#[tokio::test]
async fn fetch_of_no_bytes_acquires_nothing() {
    let (mut peer, name, mut member) = member_of_two_partitions("no-bytes").await;
    produce_values(&mut peer, &name, 0, &["job"]).await;
    assert_eq!(acquired(&member.fetch_with(|request| request.max_bytes = 0).await), []);
    assert_eq!(acquired(&member.fetch_with(|request| request.max_bytes = 1).await), [(0..1, 1)]);
}

#[tokio::test]
async fn added_partition_has_a_lag_without_a_member_and_is_read_from_its_start() {
    let (mut peer, name, mut member) = member_of_two_partitions("added").await;
    member.leave().await;
    let grown = CreatePartitionsTopic::default().with_name(named(&name)).with_count(3).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![grown]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call(&request).await.unwrap().results[0].error_code, 0);
    is_served(&mut peer, &name, 2).await;
    produce_values(&mut peer, &name, 2, &["a", "b"]).await;
    eventually("the lag counts them", async || lags(&mut peer, &name).await == [(0, 0), (0, 0), (0, 2)])
        .await;
    member.index = 2;
    assert_eq!(member.wait().await, [(0..2, 1)]);
}

#[tokio::test]
async fn lag_does_not_count_deleted_records() {
    let (mut peer, name) = queue(shared(), &["job"; 6]).await;
    let mut member = member(shared(), &name, "m").await;
    member.fetch().await;
    for offset in [1, 4] {
        member.acknowledge(offset..offset + 1, ACCEPT).await;
    }
    member.close().await;
    for (before, lag) in [(0, 4), (3, 2), (6, 0)] {
        assert_eq!(delete(&mut peer, &name, 0, before).await.0, 0);
        assert_eq!(lags(&mut peer, &name).await, [(0, lag)]);
    }
}

#[tokio::test]
async fn pause_of_a_record_outlasts_the_only_session_and_wakes_a_waiting_fetch() {
    let (mut peer, name) = queue(shared(), &["a"]).await;
    let pause =
        async |ms| assert!(configure(shared(), &name, "share.record.retry.backoff.ms", ms).await.is_none());
    pause("3600000").await;
    let mut failing = member(shared(), &name, "failing").await;
    assert_eq!(failing.fetch().await, [(0..1, 1)]);
    failing.close().await;
    produce_values(&mut peer, &name, 0, &["b"]).await;
    let mut next = member(shared(), &name, "next").await;
    assert_eq!(next.fetch().await, [(1..2, 1)]);
    pause("50").await;
    next.acknowledge(1..2, RELEASE).await;
    assert_eq!(next.wait().await, [(1..2, 2)]);
}

#[tokio::test]
async fn restart_keeps_what_was_acknowledged_and_where_a_group_began() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let (mut peer, name) = queue(&broker.address, &["a", "b", "c"]).await;
    let mut before = member(&broker.address, &name, "m").await;
    before.fetch().await;
    before.acknowledge(1..2, ACCEPT).await;
    before.acknowledge(0..1, RELEASE).await;
    let mut latest = ShareMember::join(&broker.address, "latest", "m", &name).await;
    assert_eq!(latest.fetch().await, []);
    produce_values(&mut peer, &name, 0, &["d"]).await;
    broker.stop().await;
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut after = member(&broker.address, &name, "m").await;
    let got = eventually("records", async || Some(after.fetch().await).filter(|got| !got.is_empty())).await;
    assert_eq!(got[0].0.start, 0);
    assert_eq!(got[0].1, 2);
    assert_eq!(got.into_iter().flat_map(|(offsets, _)| offsets).collect::<Vec<_>>(), [0, 2, 3]);
    assert_eq!(ShareMember::join(&broker.address, "latest", "m", &name).await.wait().await, [(3..4, 1)]);
    broker.stop().await;
}

#[tokio::test]
async fn sessions_are_limited_in_number_and_in_memory() {
    let data = harness::directory();
    let mut options = options(data.path(), &["group.share.max.share.sessions=1"]);
    options.read = Arc::new(|path: &Path| match path.to_str() {
        Some("/proc/meminfo") => Ok("MemTotal: 262144 kB".to_owned()),
        _ => std::fs::read_to_string(path),
    });
    let broker = OwnBroker::start_with(ketcd::config::load(&options).unwrap()).await;
    let (_, name) = queue(&broker.address, &["a"]).await;
    let mut one = member(&broker.address, &name, "one").await;
    let mut other = member(&broker.address, &name, "other").await;
    one.fetch().await;
    assert_eq!(other.fetch_with(|_| ()).await.error, ErrorCode::ShareSessionLimitReached);
    let too_many = |request: &mut ShareFetch| {
        let partition = request.topics[0].1.remove(0);
        request.topics = vec![(TopicId::ZERO, vec![partition; 20_000])];
        request.topics[0].1.iter_mut().zip(0..).for_each(|(partition, index)| partition.index = index);
    };
    assert_eq!(one.fetch_with(too_many).await.error, ErrorCode::ShareSessionLimitReached);
    assert_eq!(acquired(&other.fetch_with(|request| request.session_epoch = OPENS).await), [(0..1, 2)]);
    broker.stop().await;
}
