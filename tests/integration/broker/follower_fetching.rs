//! Consumers that read from a replica in their own rack (KIP-392).

use harness::client::{connect, fetch_partition, fetch_request, produce_values, text, values_of};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::fetch_response::PartitionData;

use crate::broker::fixture::LONG_MS;
use crate::broker::replicas::{ThreeBrokers, create, partition};

const NONE: i32 = -1;
const OFFSET_OUT_OF_RANGE: i16 = 1;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const UNKNOWN_LEADER_EPOCH: i16 = 75;
const OFFSET_NOT_AVAILABLE: i16 = 78;
/// From the first version with racks to the last that identifies topics by name.
const WITH_RACKS: std::ops::RangeInclusive<i16> = 11..=12;

/// Each broker has its own rack. A follower's fetch may wait longer than any test, so an earlier response was
/// caused by new data.
const ZONES: [&str; 4] = [
    "broker.rack=zone-{id}",
    "replica.selector.class=RackAwareReplicaSelector",
    "replica.fetch.wait.max.ms=600000",
    "replica.lag.time.max.ms=3600000",
];

/// The response to a fetch without waiting, from a consumer in `rack` with the leader epoch `epoch`.
async fn read_in(
    peer: &mut BrokerConn,
    version: i16,
    topic: &str,
    rack: &str,
    offset: i64,
    epoch: i32,
) -> PartitionData {
    let asked = fetch_partition(0, offset).with_current_leader_epoch(epoch);
    let request = fetch_request(topic, vec![asked]).with_rack_id(text(rack));
    peer.call_at(&request, version).await.unwrap().responses.remove(0).partitions.remove(0)
}

async fn read(peer: &mut BrokerConn, topic: &str, rack: &str, offset: i64) -> PartitionData {
    read_in(peer, *WITH_RACKS.end(), topic, rack, offset, -1).await
}

/// A topic led by broker 0, with three records whose commit all followers have learnt.
async fn replicated(trio: &ThreeBrokers) -> String {
    let mut leader = trio.peer(0).await;
    let (topic, error) = create(&mut leader, &[&[0, 1, 2]]).await;
    assert_eq!(error, 0);
    eventually("all replicas are in sync", async || {
        partition(&mut leader, &topic).await.isr_nodes.len() == 3
    })
    .await;
    produce_values(&mut leader, &topic, 0, &["a", "b", "c"]).await;
    for id in 1..3 {
        let mut follower = trio.peer(id).await;
        eventually("a follower has the new high watermark", async || {
            read(&mut follower, &topic, "", 0).await.high_watermark == 3
        })
        .await;
    }
    topic
}

#[tokio::test]
async fn consumer_is_redirected_to_the_replica_in_its_rack() {
    let trio = ThreeBrokers::start_with(&ZONES).await;
    let topic = replicated(&trio).await;
    let mut leader = trio.peer(0).await;
    let mut follower = trio.peer(2).await;
    for version in WITH_RACKS {
        let sent = read_in(&mut leader, version, &topic, "zone-2", 0, -1).await;
        assert_eq!((sent.error_code, sent.preferred_read_replica.0), (0, 2), "v{version}");
        assert_eq!(
            (sent.high_watermark, values_of(sent.records.as_ref()).len()),
            (3, 0),
            "the leader returns no records"
        );
        let there = read_in(&mut follower, version, &topic, "zone-2", 0, -1).await;
        assert_eq!((there.error_code, there.preferred_read_replica.0), (0, NONE), "v{version}");
        assert_eq!(values_of(there.records.as_ref()), ["a", "b", "c"]);
    }
    for rack in ["zone-0", "zone-9", ""] {
        let here = read(&mut leader, &topic, rack, 0).await;
        assert_eq!(here.preferred_read_replica.0, NONE, "{rack:?}");
        assert_eq!(values_of(here.records.as_ref()), ["a", "b", "c"], "{rack:?}");
    }
    // Older versions have no rack and can read only from the leader.
    let old = read_in(&mut follower, *WITH_RACKS.start() - 1, &topic, "", 0, -1).await;
    assert_eq!(old.error_code, NOT_LEADER_OR_FOLLOWER);
    trio.stop().await;
}

#[tokio::test]
async fn fetch_waiting_at_follower_returns_when_a_record_is_committed() {
    let trio = ThreeBrokers::start_with(&ZONES).await;
    let topic = replicated(&trio).await;
    let address = trio.brokers[1].as_ref().unwrap().address.clone();
    let request = fetch_request(&topic, vec![fetch_partition(0, 3)]).with_rack_id(text("zone-1"));
    let waiting = tokio::spawn(async move {
        let request = request.with_max_wait_ms(LONG_MS);
        connect(&address).await.call_at(&request, 12).await.unwrap().responses.remove(0).partitions.remove(0)
    });
    produce_values(&mut trio.peer(0).await, &topic, 0, &["d"]).await;
    let response = waiting.await.unwrap();
    assert_eq!(values_of(response.records.as_ref()), ["d"]);
    trio.stop().await;
}

#[tokio::test]
async fn follower_returns_errors_for_offsets_and_epochs_it_does_not_have() {
    let mut trio = ThreeBrokers::start_with(&ZONES).await;
    let topic = replicated(&trio).await;
    let mut leader = trio.peer(0).await;
    let mut follower = trio.peer(1).await;
    let at_the_end = read(&mut follower, &topic, "zone-1", 3).await;
    assert_eq!((at_the_end.error_code, at_the_end.high_watermark), (0, 3));
    let beyond = read(&mut follower, &topic, "zone-1", 4).await;
    assert_eq!(beyond.error_code, OFFSET_NOT_AVAILABLE);
    assert_eq!(
        read(&mut leader, &topic, "zone-1", 4).await.error_code,
        OFFSET_OUT_OF_RANGE,
        "the leader has the log end offset"
    );
    let epoch = partition(&mut leader, &topic).await.leader_epoch;
    for (known, error) in [(epoch, 0), (epoch + 1, UNKNOWN_LEADER_EPOCH)] {
        assert_eq!(read_in(&mut follower, 12, &topic, "zone-1", 0, known).await.error_code, error);
    }
    trio.stop_one(2).await;
    eventually("the leader continues without broker 2", async || {
        let state = partition(&mut leader, &topic).await;
        state.isr_nodes.len() == 2
    })
    .await;
    let sent = read(&mut leader, &topic, "zone-2", 0).await;
    assert_eq!(sent.preferred_read_replica.0, NONE, "no redirection to a broker that is down");
    assert_eq!(values_of(sent.records.as_ref()), ["a", "b", "c"]);
    trio.stop().await;
}
