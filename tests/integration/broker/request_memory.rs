//! What clients see while a very large request has most of the memory for handling requests.

use harness::client::{batch, connect, list_offset, produce_request};
use harness::eventually;
use ketcd::broker::requests::memory::{Demand, RequestKind};
use ketcd::client::encode_frame;
use ketcd::client::messages::ProduceRequest;
use ketcd::protocol::guard::Checked;
use tokio::io::AsyncWriteExt as _;

use crate::broker::fixture::{OwnBroker, topic};
use crate::broker::wire;

/// Writes one record to partition 0, and names further partitions that do not exist.
fn produce_naming(topic: &str, partitions: i32) -> ProduceRequest {
    let mut request = produce_request(topic, 0, 1, Some(batch(&["record"])));
    let data = &mut request.topic_data[0].partition_data;
    let first = data[0].clone();
    data.extend((1..partitions).map(|index| first.clone().with_index(index)));
    request
}

#[tokio::test]
async fn request_that_waits_for_memory_is_not_overtaken_and_delays_no_other_client() {
    let data = harness::directory();
    let keys = ["dev.ephemeral=true", "queued.max.request.bytes=33554432"];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let memory = &broker.node().broker().request_memory;
    let mut other = connect(&broker.address).await;
    let topic = topic(&mut other, "ordered").await.name;
    let huge = Checked { trailing_bytes: 0, elements: 54_000, text_bytes: 0 };
    let held = memory.reserve(Demand::of(RequestKind::Routine, &huge).unwrap()).await;

    let mut producer = wire::open(&broker.address).await;
    let frames = [5_000, 1].map(|count| encode_frame(&produce_naming(&topic, count), 9, count, "p").unwrap());
    producer.write_all(&frames.concat()).await.unwrap();
    eventually("the large request waits", async || memory.waiting() == 1).await;

    let response = other.call_at(&produce_naming(&topic, 100), 9).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 0, "nothing was appended before");

    drop(held);
    for correlation_id in [5_000_i32, 1] {
        assert_eq!(wire::receive(&mut producer).await.answer()[..4], correlation_id.to_be_bytes());
    }
    assert_eq!(list_offset(&mut other, &topic, 0, -1).await.2, 3);
    broker.stop().await;
}
