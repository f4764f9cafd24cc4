//! Fetch sessions (KIP-227): a consumer sends all partitions once, and then only changes.

use harness::client::{connect, fetch_partition, fetch_request, named, produce_values, values_of};
use harness::{TIMEOUT, eventually, in_time};
use ketcd::client::BrokerConn;
use ketcd::client::messages::create_topics_request::CreatableTopic;
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::client::messages::fetch_request::{FetchPartition, ForgottenTopic};
use ketcd::client::messages::{
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, FetchRequest, FetchResponse,
};
use ketcd::client::replica_fetch::ReplicaConnection;
use ketcd::protocol::messages::fetch_request as ours;
use ketcd::security::client::ClientSecurity;

use crate::broker::fixture::{LONG_MS, OwnBroker, Topic, peer, shared, topic, topic_with};
use crate::broker::waiting_fetch::WaitingFetch;

const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
const INVALID_FETCH_SESSION_EPOCH: i16 = 71;
const FETCH_SESSION_TOPIC_ID_ERROR: i16 = 106;

fn in_session(topic: &str, partitions: Vec<FetchPartition>, id: i32, epoch: i32) -> FetchRequest {
    let mut request = fetch_request(topic, partitions).with_session_id(id).with_session_epoch(epoch);
    if request.topics[0].partitions.is_empty() {
        request.topics.clear();
    }
    request
}

/// The partitions in the response, with their values.
fn fetched(response: &FetchResponse) -> Vec<(i32, Vec<String>)> {
    assert_eq!(response.error_code, 0, "{response:?}");
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|it| (it.partition_index, values_of(it.records.as_ref()))).collect()
}

/// A session over partitions 0 to 2 from offset 0.
async fn begin(peer: &mut BrokerConn, topic: &Topic) -> i32 {
    let all = (0..3).map(|index| fetch_partition(index, 0)).collect();
    let response = peer.call_at(&in_session(&topic.name, all, 0, 0), 12).await.unwrap();
    assert_ne!(response.session_id, 0);
    assert_eq!(fetched(&response).len(), 3, "a full response contains every partition");
    response.session_id
}

#[tokio::test]
async fn incremental_fetch_returns_only_partitions_with_new_data() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "session", 3, &[]).await;
    let id = begin(&mut peer, &topic).await;
    let nothing = peer.call_at(&in_session(&topic.name, vec![], id, 1), 12).await.unwrap();
    assert_eq!((nothing.session_id, fetched(&nothing)), (id, vec![]));

    produce_values(&mut peer, &topic.name, 1, &["new"]).await;
    let response = peer.call_at(&in_session(&topic.name, vec![], id, 2), 12).await.unwrap();
    assert_eq!(fetched(&response), [(1, vec!["new".to_owned()])]);

    let moved = vec![fetch_partition(1, 1)];
    let response = peer.call_at(&in_session(&topic.name, moved, id, 3), 12).await.unwrap();
    assert!(fetched(&response).iter().all(|(_, values)| values.is_empty()));
    produce_values(&mut peer, &topic.name, 0, &["zero"]).await;
    let response = peer.call_at(&in_session(&topic.name, vec![], id, 4), 12).await.unwrap();
    assert_eq!(fetched(&response), [(0, vec!["zero".to_owned()])]);
}

#[tokio::test]
async fn incremental_fetch_omits_forgotten_partitions_and_includes_added_ones() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "forget", 4, &[]).await;
    let id = begin(&mut peer, &topic).await;
    for partition in 0..4 {
        produce_values(&mut peer, &topic.name, partition, &[&format!("in {partition}")]).await;
    }
    let forgotten = ForgottenTopic::default().with_topic(named(&topic.name)).with_partitions(vec![0, 2]);
    let request = in_session(&topic.name, vec![fetch_partition(3, 0)], id, 1)
        .with_forgotten_topics_data(vec![forgotten]);
    let mut answered = fetched(&peer.call_at(&request, 12).await.unwrap());
    answered.sort();
    assert_eq!(answered, [(1, vec!["in 1".to_owned()]), (3, vec!["in 3".to_owned()])]);
}

#[tokio::test]
async fn incremental_fetch_waits_for_all_partitions_of_its_session() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "wakes", 3, &[]).await;
    let id = begin(&mut peer, &topic).await;
    let waiting = WaitingFetch::start(shared(), in_session(&topic.name, vec![], id, 1)).await;
    produce_values(&mut peer, &topic.name, 2, &["late"]).await;
    assert_eq!(fetched(&waiting.response().await), [(2, vec!["late".to_owned()])]);
}

#[tokio::test]
async fn session_with_an_unknown_partition_waits_for_its_idle_ones_and_repeats_the_error() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "beside-unknown", 3, &[]).await;
    let id = begin(&mut peer, &topic).await;
    let added = peer.call_at(&in_session(&topic.name, vec![fetch_partition(5, 0)], id, 1), 12).await.unwrap();
    assert_eq!(fetched(&added), [(5, vec![])]);

    let waiting = WaitingFetch::start(shared(), in_session(&topic.name, vec![], id, 2)).await;
    produce_values(&mut peer, &topic.name, 2, &["late"]).await;

    let mut partitions = fetched(&waiting.response().await);
    partitions.sort();
    assert_eq!(partitions, [(2, vec!["late".to_owned()]), (5, vec![])]);
}

#[tokio::test]
async fn invalid_session_requests_get_their_error_codes() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "errors", 3, &[]).await;
    let id = begin(&mut peer, &topic).await;
    let ask = |id, epoch| in_session(&topic.name, vec![], id, epoch);
    let unknown = peer.call_at(&ask(if id == 9 { 10 } else { 9 }, 1), 12).await.unwrap();
    assert_eq!(unknown.error_code, FETCH_SESSION_ID_NOT_FOUND);
    let wrong = peer.call_at(&ask(id, 5), 12).await.unwrap();
    assert_eq!(wrong.error_code, INVALID_FETCH_SESSION_EPOCH);
    let by_id = peer.call_at(&ask(id, 1), 13).await.unwrap();
    assert_eq!(by_id.error_code, FETCH_SESSION_TOPIC_ID_ERROR);
    assert!(unknown.responses.is_empty() && wrong.responses.is_empty());
    // Epoch -1 ends the session.
    let last = peer.call_at(&ask(id, -1), 12).await.unwrap();
    assert_eq!((last.error_code, last.session_id), (0, 0));
    let gone = peer.call_at(&ask(id, 1), 12).await.unwrap();
    assert_eq!(gone.error_code, FETCH_SESSION_ID_NOT_FOUND);
}

#[tokio::test]
async fn session_repeats_error_of_unknown_topic_id() {
    let mut peer = peer().await;
    let mut request = in_session("", vec![fetch_partition(0, 0)], 0, 0);
    request.topics[0].topic_id = uuid::Uuid::from_u128(4242);
    let first = peer.call_at(&request, 13).await.unwrap();
    assert_eq!((first.error_code, first.responses[0].partitions[0].error_code), (0, 100));
    let again = peer.call_at(&in_session("", vec![], first.session_id, 1), 13).await.unwrap();
    assert_eq!(again.responses[0].partitions[0].error_code, 100);
}

#[tokio::test]
async fn fetch_without_free_session_slot_is_served_without_session() {
    let data = harness::directory();
    let keys = ["dev.ephemeral=true", "max.incremental.fetch.session.cache.slots=2"];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic_with(&mut peer, "slots", 3, &[]).await;
    let first = begin(&mut peer, &topic).await;
    begin(&mut peer, &topic).await;
    let all = || (0..3).map(|index| fetch_partition(index, 0)).collect();
    let response = peer.call_at(&in_session(&topic.name, all(), 0, 0), 12).await.unwrap();
    assert_eq!((response.session_id, fetched(&response).len()), (0, 3));
    // A client that starts a new session replaces its own slot.
    let response = peer.call_at(&in_session(&topic.name, all(), first, 0), 12).await.unwrap();
    assert_ne!(response.session_id, 0);
    broker.stop().await;
}

#[tokio::test]
async fn session_reads_across_segments() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "segments", 1, &[("segment.bytes", "1048576")]).await;
    let long = "x".repeat(100_000);
    for n in 0..40 {
        produce_values(&mut peer, &topic.name, 0, &[&format!("{n} {long}")]).await;
    }
    let mut next = 0;
    let mut id = 0;
    for epoch in 0..200 {
        let partition = fetch_partition(0, next).with_partition_max_bytes(250_000);
        let response = peer.call_at(&in_session(&topic.name, vec![partition], id, epoch), 12).await.unwrap();
        id = response.session_id;
        for value in fetched(&response).into_iter().flat_map(|(_, values)| values) {
            assert_eq!(value.split(' ').next().unwrap().parse(), Ok(next));
            next += 1;
        }
        if next == 40 {
            return;
        }
    }
    panic!("the session stopped at {next}");
}

#[tokio::test]
async fn session_reads_recreated_topic_instead_of_the_old_one() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "again", 1, &[]).await;
    for value in ["old 0", "old 1", "old 2"] {
        produce_values(&mut peer, &topic.name, 0, &[value]).await;
    }
    let first = fetch_partition(0, 0).with_partition_max_bytes(1);
    let response = peer.call_at(&in_session(&topic.name, vec![first], 0, 0), 12).await.unwrap();
    assert_eq!(fetched(&response), [(0, vec!["old 0".to_owned()])]);
    let gone =
        DeleteTopicsRequest::default().with_topic_names(vec![named(&topic.name)]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call_at(&gone, 5).await.unwrap().responses[0].error_code, 0);
    let wanted = CreatableTopic::default()
        .with_name(named(&topic.name))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let made = CreateTopicsRequest::default().with_topics(vec![wanted]).with_timeout_ms(LONG_MS);
    eventually("the name is free again", async || {
        peer.call_at(&made, 7).await.unwrap().topics[0].error_code == 0
    })
    .await;
    for value in ["a longer new 0", "new 1", "new 2"] {
        produce_values(&mut peer, &topic.name, 0, &[value]).await;
    }
    // The session must not use its position in the old log.
    let next = fetch_partition(0, 1);
    let response =
        peer.call_at(&in_session(&topic.name, vec![next], response.session_id, 1), 12).await.unwrap();
    assert_eq!(fetched(&response), [(0, vec!["new 1".to_owned(), "new 2".to_owned()])]);
}

#[tokio::test]
async fn session_reports_offset_out_of_range_after_delete_records() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "trimmed", 1, &[]).await;
    for value in ["0", "1", "2", "3"] {
        produce_values(&mut peer, &topic.name, 0, &[value]).await;
    }
    let one = |offset| vec![fetch_partition(0, offset).with_partition_max_bytes(1)];
    let response = peer.call_at(&in_session(&topic.name, one(0), 0, 0), 12).await.unwrap();
    let id = response.session_id;
    let before = DeleteRecordsPartition::default().with_partition_index(0).with_offset(3);
    let before = DeleteRecordsTopic::default().with_name(named(&topic.name)).with_partitions(vec![before]);
    let request = DeleteRecordsRequest::default().with_topics(vec![before]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call_at(&request, 2).await.unwrap().topics[0].partitions[0].error_code, 0);
    let response = peer.call_at(&in_session(&topic.name, one(1), id, 1), 12).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 1, "OFFSET_OUT_OF_RANGE");
    let response = peer.call_at(&in_session(&topic.name, one(3), id, 2), 12).await.unwrap();
    assert_eq!(fetched(&response), [(0, vec!["3".to_owned()])]);
    assert_eq!(response.responses[0].partitions[0].log_start_offset, 3);
}

#[tokio::test]
async fn session_errors_are_returned_at_every_version() {
    let mut peer = peer().await;
    for version in 7..=18 {
        let response = peer.call_at(&in_session("", vec![], 77, 3), version).await.unwrap();
        assert_eq!(response.error_code, FETCH_SESSION_ID_NOT_FOUND, "v{version}");
    }
}

#[tokio::test]
async fn next_request_of_a_session_ends_the_previous_wait() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "superseded").await;
    let mut connection = {
        let security = ClientSecurity::default();
        ReplicaConnection::connect(&security, shared(), "tests", TIMEOUT).await.unwrap()
    };
    let partition = ours::FetchPartition { max_bytes: 1000, ..ours::FetchPartition::default() };
    let named =
        ours::FetchTopic { id: topic.id, partitions: [partition].into(), ..ours::FetchTopic::default() };
    let mut request = ours::FetchRequest {
        session_epoch: 0,
        min_bytes: 1,
        max_bytes: 1000,
        topics: [named].into(),
        ..ours::FetchRequest::default()
    };
    connection.send(&request).await.unwrap();
    request.session_id = connection.receive().await.unwrap().session_id;
    assert!(request.session_id > 0);
    request.topics.clear();
    request.max_wait_ms = LONG_MS;
    for epoch in 1..=5 {
        request.session_epoch = epoch;
        connection.send(&request).await.unwrap();
    }
    for _ in 1..5 {
        let response = in_time(connection.receive()).await;
        assert!(response.unwrap().topics.is_empty());
    }
    assert_eq!(connection.under_way(), 1);
    produce_values(&mut peer, &topic.name, 0, &["a"]).await;
    let last = in_time(connection.receive()).await.unwrap();
    assert_eq!(last.topics[0].partitions[0].records.len(), 1);
}
