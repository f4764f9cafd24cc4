//! Fetch, compatible with Kafka: limits, waiting, isolation levels, leader epochs.

use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::client::{
    batch, connect, fetch, fetch_partition, fetch_request, named, now_ms, produce, produce_values, values_of,
};
use harness::eventually;
use ketcd::client::messages::fetch_request::{FetchTopic, ReplicaState};
use ketcd::client::messages::fetch_response::PartitionData;
use ketcd::client::messages::{DeleteTopicsRequest, FetchRequest, FetchResponse};
use ketcd::protocol::records::batch::split;
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use uuid::Uuid;

use crate::broker::fixture::{LONG_MS, OwnBroker, peer, shared, topic, topic_with};
use crate::broker::waiting_fetch::WaitingFetch;

const OFFSET_OUT_OF_RANGE: i16 = 1;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const UNKNOWN_LEADER_EPOCH: i16 = 75;
const UNKNOWN_TOPIC_ID: i16 = 100;

fn only(response: &FetchResponse) -> &PartitionData {
    assert_eq!((response.error_code, response.responses.len()), (0, 1), "{response:?}");
    assert_eq!(response.responses[0].partitions.len(), 1);
    &response.responses[0].partitions[0]
}

fn codes(response: &FetchResponse) -> Vec<i16> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.error_code).collect()
}

fn by_id(mut request: FetchRequest, id: Uuid) -> FetchRequest {
    request.topics[0].topic = Default::default();
    request.topics[0].topic_id = id;
    request
}

#[tokio::test]
async fn fetch_begins_with_the_batch_that_contains_the_offset() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "within").await;
    produce_values(&mut peer, &topic.name, 0, &["a", "b", "c"]).await;
    produce_values(&mut peer, &topic.name, 0, &["d"]).await;
    for (offset, expected) in [(0, vec!["a", "b", "c", "d"]), (2, vec!["a", "b", "c", "d"]), (3, vec!["d"])] {
        assert_eq!(values_of(fetch(&mut peer, &topic.name, 0, offset).await.records.as_ref()), expected);
    }
    let end = fetch(&mut peer, &topic.name, 0, 4).await;
    assert_eq!((end.error_code, end.high_watermark, end.records.map_or(0, |it| it.len())), (0, 4, 0));
}

#[tokio::test]
async fn offset_outside_of_the_log_is_out_of_range() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "range").await;
    produce_values(&mut peer, &topic.name, 0, &["a"]).await;
    for offset in [2, i64::MAX, -1, i64::MIN] {
        let response = fetch(&mut peer, &topic.name, 0, offset).await;
        assert_eq!(response.error_code, OFFSET_OUT_OF_RANGE, "offset {offset}");
        assert_eq!(response.records.map_or(0, |it| it.len()), 0);
    }
}

#[tokio::test]
async fn unknown_topics_partitions_and_ids_get_their_error_codes() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "unknown").await;
    assert_eq!(fetch(&mut peer, "no-such-topic", 0, 0).await.error_code, UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(fetch(&mut peer, &topic.name, 1, 0).await.error_code, UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(fetch(&mut peer, &topic.name, -1, 0).await.error_code, UNKNOWN_TOPIC_OR_PARTITION);
    for id in [Uuid::from_u128(1), Uuid::nil()] {
        let request = by_id(fetch_request("", vec![fetch_partition(0, 0)]), id);
        for version in 13..=18 {
            let response = peer.call_at(&request, version).await.unwrap();
            assert_eq!(only(&response).error_code, UNKNOWN_TOPIC_ID, "v{version} {id}");
            assert_eq!(response.responses[0].topic_id, id);
        }
    }
    let request = by_id(fetch_request("", vec![fetch_partition(0, 0)]), topic.id);
    assert_eq!(only(&peer.call_at(&request, 18).await.unwrap()).error_code, 0);
}

#[tokio::test]
async fn waiting_fetch_returns_when_records_arrive() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "wakes").await;
    let waiting =
        WaitingFetch::start(shared(), fetch_request(&topic.name, vec![fetch_partition(0, 0)])).await;
    produce_values(&mut peer, &topic.name, 0, &["here"]).await;
    assert_eq!(values_of(only(&waiting.response().await).records.as_ref()), ["here"]);
}

#[tokio::test]
async fn waiting_fetch_returns_empty_after_max_wait() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "waits").await;
    let request = fetch_request(&topic.name, vec![fetch_partition(0, 0)]).with_max_wait_ms(300);
    let start = Instant::now();
    let response = peer.call_at(&request, 12).await.unwrap();
    assert_eq!((only(&response).error_code, only(&response).records.as_ref().map_or(0, Bytes::len)), (0, 0));
    assert!(start.elapsed() >= Duration::from_millis(290));
}

#[tokio::test]
async fn fetch_waits_for_min_bytes_over_several_appends() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "min-bytes", 2, &[]).await;
    let size = batch(&["0123456789"]).len() as i32;
    let request = fetch_request(&topic.name, vec![fetch_partition(0, 0), fetch_partition(1, 0)]);
    let mut waiting = WaitingFetch::start(shared(), request.with_min_bytes(3 * size)).await;
    // Two batches are less than min.bytes.
    for partition in [0, 1] {
        produce_values(&mut peer, &topic.name, partition, &["0123456789"]).await;
        waiting.assert_waits().await;
    }
    produce_values(&mut peer, &topic.name, 1, &["0123456789"]).await;
    let response = waiting.response().await;
    let counts: Vec<_> =
        response.responses[0].partitions.iter().map(|it| values_of(it.records.as_ref()).len()).collect();
    assert_eq!(counts, [1, 2]);
}

#[tokio::test]
async fn waiting_fetch_returns_the_partition_that_has_changed_and_the_offsets_of_the_idle_ones() {
    let mut peer = peer().await;
    let idle = topic_with(&mut peer, "idle", 3, &[]).await;
    let busy = topic_with(&mut peer, "busy", 3, &[]).await;
    produce_values(&mut peer, &idle.name, 1, &["read before"]).await;

    // The topics take turns, and one partition is named twice.
    let asked = [(&idle, 1, 1), (&busy, 2, 0), (&busy, 1, 0), (&idle, 0, 0), (&busy, 1, 0)];
    let topics = asked.map(|(topic, partition, offset)| {
        FetchTopic::default()
            .with_topic(named(&topic.name))
            .with_partitions(vec![fetch_partition(partition, offset)])
    });
    let mut waiting =
        WaitingFetch::start(shared(), fetch_request("", vec![]).with_topics(topics.into())).await;
    produce_values(&mut peer, &busy.name, 0, &["not asked for"]).await;
    waiting.assert_waits().await;
    produce_values(&mut peer, &busy.name, 1, &["new"]).await;

    let response = waiting.response().await;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let found: Vec<_> = partitions
        .map(|it| (it.partition_index, it.high_watermark, values_of(it.records.as_ref()).len()))
        .collect();
    assert_eq!(found, [(1, 1, 0), (0, 0, 0), (2, 0, 0), (1, 1, 1), (1, 1, 1)]);
}

#[tokio::test]
async fn fetch_returns_errors_without_waiting() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "error", 2, &[]).await;
    let partitions = vec![fetch_partition(0, 0), fetch_partition(1, 9), fetch_partition(5, 0)];
    let request = fetch_request(&topic.name, partitions).with_max_wait_ms(LONG_MS);

    let response = peer.call_at(&request, 12).await.unwrap();
    assert_eq!(codes(&response), [0, OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION]);
}

#[tokio::test]
async fn fetch_with_unknown_partitions_waits_for_the_records_of_the_others() {
    let mut peer = peer().await;
    for (version, unknown_topic) in [(12, UNKNOWN_TOPIC_OR_PARTITION), (13, UNKNOWN_TOPIC_ID)] {
        let topic = topic(&mut peer, "beside-unknown").await;
        let mut request = fetch_request(&topic.name, vec![fetch_partition(5, 0), fetch_partition(0, 0)]);
        request.topics[0].topic_id = topic.id;
        request.topics.extend(fetch_request("no-such-topic", vec![fetch_partition(0, 0)]).topics);
        request.topics[1].topic_id = Uuid::from_u128(4242);

        let waiting = WaitingFetch::start_at(shared(), request, version).await;
        produce_values(&mut peer, &topic.name, 0, &["late"]).await;

        let response = waiting.response().await;
        assert_eq!(codes(&response), [UNKNOWN_TOPIC_OR_PARTITION, 0, unknown_topic], "v{version}");
        assert_eq!(values_of(response.responses[0].partitions[1].records.as_ref()), ["late"], "v{version}");
    }
}

#[tokio::test]
async fn fetch_with_an_unknown_partition_returns_its_error_after_max_wait() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "waits").await;
    let request = fetch_request(&topic.name, vec![fetch_partition(0, 0), fetch_partition(5, 0)]);

    let start = Instant::now();
    let response = peer.call_at(&request.with_max_wait_ms(300), 12).await.unwrap();
    assert_eq!(codes(&response), [0, UNKNOWN_TOPIC_OR_PARTITION]);
    assert!(start.elapsed() >= Duration::from_millis(290));
}

#[tokio::test]
async fn first_fetch_of_only_unknown_partitions_does_not_wait() {
    let request = fetch_request("no-such-topic", vec![fetch_partition(0, 0), fetch_partition(1, 0)]);

    // The epoch -1 asks for no session, and 0 opens one.
    for epoch in [-1, 0] {
        let request = request.clone().with_session_epoch(epoch).with_max_wait_ms(LONG_MS);
        let response = peer().await.call_at(&request, 12).await.unwrap();
        assert_eq!(codes(&response), [UNKNOWN_TOPIC_OR_PARTITION; 2], "epoch {epoch}");
    }
}

#[tokio::test]
async fn client_that_repeats_a_fetch_of_only_unknown_partitions_waits() {
    let mut peer = peer().await;
    let request = fetch_request("no-such-topic", vec![fetch_partition(0, 0)]).with_max_wait_ms(300);
    peer.call_at(&request, 12).await.unwrap();

    let start = Instant::now();
    let response = peer.call_at(&request, 12).await.unwrap();
    assert_eq!(codes(&response), [UNKNOWN_TOPIC_OR_PARTITION]);
    assert!(start.elapsed() >= Duration::from_millis(290));
}

#[tokio::test]
async fn deletion_of_a_topic_ends_a_fetch_that_also_waits_for_another() {
    let mut peer = peer().await;
    let idle = topic(&mut peer, "idle").await;
    let deleted = topic(&mut peer, "deleted").await;
    let mut request = fetch_request(&idle.name, vec![fetch_partition(0, 0), fetch_partition(5, 0)]);
    request.topics.extend(fetch_request(&deleted.name, vec![fetch_partition(0, 0)]).topics);
    let waiting = WaitingFetch::start(shared(), request).await;

    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![named(&deleted.name)]);
    peer.call_at(&deletion.with_timeout_ms(LONG_MS), 5).await.unwrap();

    let code = codes(&waiting.response().await)[2];
    assert!([UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER].contains(&code), "{code}");
}

#[tokio::test]
async fn byte_limits_apply_to_all_but_the_first_batch() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "limits", 2, &[]).await;
    let long = "x".repeat(1000);
    for _ in 0..5 {
        for partition in 0..2 {
            produce_values(&mut peer, &topic.name, partition, &[&long]).await;
        }
    }
    let one = batch(&[&long]).len();
    let partition = |index: i32, max: usize| fetch_partition(index, 0).with_partition_max_bytes(max as i32);
    // (limits of the two partitions, limit of the response) -> number of batches of each
    let cases = [
        ((one * 2, one * 3), one * 100, [2, 3]),
        ((one * 2, one * 3), one * 4, [2, 2]),
        ((1, one * 3), one * 100, [1, 3]),
        ((0, 0), one * 100, [1, 0]),
        ((one * 9, one * 9), 1, [1, 0]),
        ((one * 9, one * 9), 0, [1, 0]),
        ((one + 1, one - 1), one * 9, [1, 0]),
    ];
    for ((first, second), max, expected) in cases {
        let request = fetch_request(&topic.name, vec![partition(0, first), partition(1, second)])
            .with_max_bytes(max as i32);
        let response = peer.call_at(&request, 12).await.unwrap();
        let counts: Vec<_> =
            response.responses[0].partitions.iter().map(|it| values_of(it.records.as_ref()).len()).collect();
        assert_eq!(counts, expected, "limits {first}, {second}, {max} of batches of {one}");
    }
}

#[tokio::test]
async fn both_isolation_levels_return_non_transactional_records() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "isolation").await;
    produce_values(&mut peer, &topic.name, 0, &["a"]).await;
    for (level, aborted) in [(0, None), (1, Some(0))] {
        let request = fetch_request(&topic.name, vec![fetch_partition(0, 0)]).with_isolation_level(level);
        let response = peer.call_at(&request, 11).await.unwrap();
        let partition = only(&response);
        assert_eq!(values_of(partition.records.as_ref()), ["a"]);
        assert_eq!((partition.high_watermark, partition.last_stable_offset), (1, 1));
        assert_eq!(partition.aborted_transactions.as_ref().map(Vec::len), aborted);
    }
}

#[tokio::test]
async fn older_and_newer_leader_epochs_get_different_errors() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "epochs").await;
    for (epoch, code) in [(-1, 0), (0, 0), (1, UNKNOWN_LEADER_EPOCH), (i32::MAX, UNKNOWN_LEADER_EPOCH)] {
        let request =
            fetch_request(&topic.name, vec![fetch_partition(0, 0).with_current_leader_epoch(epoch)]);
        let response = peer.call_at(&request, 12).await.unwrap();
        assert_eq!(only(&response).error_code, code, "epoch {epoch}");
    }
}

#[tokio::test]
async fn last_fetched_epoch_that_ends_earlier_on_the_leader_is_diverging() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "diverging").await;
    produce_values(&mut peer, &topic.name, 0, &["a", "b"]).await;
    let ask = |offset: i64, epoch: i32| {
        fetch_request(&topic.name, vec![fetch_partition(0, offset).with_last_fetched_epoch(epoch)])
    };
    let response = peer.call_at(&ask(1, 0), 12).await.unwrap();
    assert_eq!(values_of(only(&response).records.as_ref()), ["a", "b"]);
    assert_eq!(only(&response).diverging_epoch.epoch, -1);
    let response = peer.call_at(&ask(5, 0), 12).await.unwrap();
    let diverging = &only(&response).diverging_epoch;
    assert_eq!((only(&response).error_code, diverging.epoch, diverging.end_offset), (0, 0, 2));
    assert_eq!(only(&response).records.as_ref().map_or(0, Bytes::len), 0);
}

#[tokio::test]
async fn fetch_of_unknown_follower_is_refused() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "follower").await;
    produce_values(&mut peer, &topic.name, 0, &["a"]).await;
    let request = fetch_request(&topic.name, vec![fetch_partition(0, 0)]).with_replica_id(7.into());
    let response = peer.call_at(&request, 12).await.unwrap();
    assert_eq!(only(&response).error_code, NOT_LEADER_OR_FOLLOWER);
    let state = ReplicaState::default().with_replica_id(7.into()).with_replica_epoch(1);
    let request = by_id(fetch_request("", vec![fetch_partition(0, 0)]), topic.id)
        .with_replica_id((-1).into())
        .with_replica_state(state);
    let response = peer.call_at(&request, 17).await.unwrap();
    assert_eq!(only(&response).error_code, NOT_LEADER_OR_FOLLOWER);
    assert_eq!(only(&response).records.as_ref().map_or(0, Bytes::len), 0);
}

#[tokio::test]
async fn topics_are_returned_in_request_order() {
    let mut peer = peer().await;
    let mut topics = Vec::new();
    for n in 0..5 {
        let topic = topic(&mut peer, "many").await;
        produce_values(&mut peer, &topic.name, 0, &[&format!("of {n}")]).await;
        topics.push(topic.name);
    }
    topics.reverse();
    let mut request = fetch_request("", vec![]);
    request.topics = topics
        .iter()
        .map(|name| {
            FetchTopic::default().with_topic(named(name)).with_partitions(vec![fetch_partition(0, 0)])
        })
        .collect();
    let response = peer.call_at(&request, 12).await.unwrap();
    let answered: Vec<_> = response.responses.iter().map(|it| it.topic.as_str().to_owned()).collect();
    assert_eq!(answered, topics);
    assert_eq!(values_of(response.responses[0].partitions[0].records.as_ref()), ["of 4"]);
}

#[tokio::test]
async fn topic_deletion_ends_waiting_fetch() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "deleted").await;
    let waiting =
        WaitingFetch::start(shared(), fetch_request(&topic.name, vec![fetch_partition(0, 0)])).await;
    let request =
        DeleteTopicsRequest::default().with_topic_names(vec![named(&topic.name)]).with_timeout_ms(LONG_MS);
    peer.call_at(&request, 5).await.unwrap();
    let code = only(&waiting.response().await).error_code;
    assert!([UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER].contains(&code), "{code}");
}

/// A backlog is read at full speed, although whole batches are always a little smaller than the limit.
#[tokio::test]
async fn response_that_a_size_limit_cuts_does_not_wait_for_more_bytes() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "backlog").await;
    for _ in 0..5 {
        produce_values(&mut peer, &topic.name, 0, &["0123456789"]).await;
    }
    let all = fetch(&mut peer, &topic.name, 0, 0).await.records.unwrap().len();
    let limit = i32::try_from(all / 5 * 2 + 1).unwrap();
    let partition = fetch_partition(0, 0).with_partition_max_bytes(limit);
    let request = fetch_request(&topic.name, vec![partition]).with_min_bytes(limit).with_max_wait_ms(LONG_MS);
    let response = peer.call_at(&request, 12).await.unwrap();
    assert_eq!(values_of(only(&response).records.as_ref()).len(), 2);
}

/// The limit of one byte ends a read after one batch, as a segment does that is not in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_topic_returns_a_record_although_a_read_ends_after_the_empty_batch_of_a_producer() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["log.cleaner.backoff.ms=10"]).await;
    let mut peer = connect(&broker.address).await;
    let eager = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    let topic = topic_with(&mut peer, "compacted", 1, &eager).await;

    let now = now_ms();
    for (producer, key) in [(1, b"a"), (2, b"a"), (3, b"b")] {
        let mut batch = BatchBuilder::new().producer(producer, 0, 0);
        batch
            .push(NewRecord {
                timestamp: now + producer * 10,
                key: Some(key),
                value: Some(b"v"),
                headers: &[],
            })
            .unwrap();
        assert_eq!(produce(&mut peer, &topic.name, 0, batch.build()).await.error_code, 0);
    }

    let mut first_batch = async |bytes_max| {
        let request =
            fetch_request(&topic.name, vec![fetch_partition(0, 0).with_partition_max_bytes(bytes_max)]);
        let records = only(&peer.call_at(&request, 12).await.unwrap()).records.clone().unwrap();
        split(&records).next().unwrap().unwrap().0
    };
    eventually("the first batch is empty", async || first_batch(i32::MAX).await.record_count == 0).await;
    assert_eq!(first_batch(1).await.base_offset, 1);
    broker.stop().await;
}
