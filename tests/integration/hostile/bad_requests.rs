//! Truncated requests and requests with wrong lengths, for every API. `tests/request_guard` measures how much
//! memory decoding them allocates.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use harness::client::{list_offset, named, produce_values};
use ketcd::client::messages::describe_configs_request::DescribeConfigsResource;
use ketcd::client::messages::describe_log_dirs_request::DescribableLogDirTopic;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{DescribeConfigsRequest, DescribeLogDirsRequest, MetadataRequest};
use ketcd::handlers::REGISTRY;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::broker::fixture::topic;
use crate::broker::sample::{self, Subject};
use crate::broker::wire::{self, Outcome};
use crate::hostile::shared::{LimitedBroker, others_are_served, peer, shared};

/// Number of concurrent connections.
const CONCURRENT_CONNECTIONS: usize = 8;

async fn subject() -> Subject {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "bad").await;
    produce_values(&mut peer, &topic.name, 0, &["a", "b"]).await;
    Subject { topic, new_name: "bad-new".to_owned(), old_name: "never-was".to_owned(), changes: false }
}

/// Sends every frame, on a new connection whenever the broker closed the last one. Returns the outcomes in
/// order.
async fn send_all(frames: Vec<Bytes>) -> Vec<Outcome> {
    let mut outcomes = Vec::with_capacity(frames.len());
    let mut socket: Option<TcpStream> = None;
    for frame in frames {
        let mut open = match socket.take() {
            Some(open) => open,
            None => wire::open(shared()).await,
        };
        let outcome = wire::exchange(&mut open, &frame).await;
        if outcome != Outcome::Closed {
            socket = Some(open);
        }
        outcomes.push(outcome);
    }
    outcomes
}

/// Builds frames for each API and version with `make`, sends them concurrently, and passes the outcomes to
/// `check`.
async fn for_each_api(
    versions: impl Fn(i16, i16) -> Vec<i16>,
    make: impl Fn(&[u8]) -> Vec<Bytes>,
    check: fn(&str, i16, usize, &Outcome),
) -> usize {
    let subject = subject().await;
    let mut tasks = JoinSet::new();
    let mut sent = 0;
    for endpoint in REGISTRY {
        for version in versions(endpoint.min, endpoint.max) {
            let frames = make(&sample::frame(endpoint.key, version, 1, &subject)[4..]);
            sent += frames.len();
            if tasks.len() >= CONCURRENT_CONNECTIONS {
                tasks.join_next().await.unwrap().unwrap();
            }
            tasks.spawn(async move {
                for (index, outcome) in send_all(frames).await.iter().enumerate() {
                    check(endpoint.name, version, index, outcome);
                }
            });
        }
    }
    tasks.join_all().await;
    sent
}

#[tokio::test]
async fn truncated_requests_close_the_connection() {
    let sent = for_each_api(
        |min, max| (min..=max).collect(),
        |payload| (0..payload.len()).map(|cut| wire::framed(&payload[..cut])).collect(),
        |name, version, cut, outcome| {
            assert_eq!(outcome, &Outcome::Closed, "{name} v{version} cut after {cut} bytes");
        },
    );
    assert!(sent.await > 5_000);
    others_are_served(shared()).await;
}

#[tokio::test]
async fn extreme_numbers_in_requests_get_a_response_or_close_the_connection() {
    let patterns: [&[u8]; 5] = [
        &[0x7f, 0xff, 0xff, 0xff],
        &[0xff, 0xff, 0xff, 0xff],
        &[0xff, 0xff, 0xff, 0xfe],
        &[0xff, 0xff, 0xff, 0xff, 0x0f],
        &[0x80, 0x80, 0x80, 0x80, 0x80],
    ];
    let sent = for_each_api(
        |min, max| if min == max { vec![min] } else { vec![min, max] },
        |payload| {
            let mut frames = Vec::new();
            // Another test changes key, version and correlation id.
            for at in 8..payload.len() {
                for pattern in patterns {
                    let mut changed = payload.to_vec();
                    let end = (at + pattern.len()).min(changed.len());
                    changed[at..end].copy_from_slice(&pattern[..end - at]);
                    frames.push(wire::framed(&changed));
                }
            }
            frames
        },
        // Any outcome is valid, because some of these requests are.
        |_, _, _, _| {},
    );
    assert!(sent.await > 5_000);
    others_are_served(shared()).await;
}

#[tokio::test]
async fn bytes_after_the_last_field_are_ignored() {
    let subject = subject().await;
    let mut socket = wire::open(shared()).await;
    let mut accepted = 0;
    for endpoint in REGISTRY {
        for version in endpoint.min..=endpoint.max {
            let mut payload = sample::frame(endpoint.key, version, 8, &subject)[4..].to_vec();
            payload.extend([0xAB; 7]);
            let response = wire::exchange(&mut socket, &wire::framed(&payload)).await;
            let Outcome::Answered(response) = response else {
                panic!("{} v{version} with trailing bytes closed the connection", endpoint.name);
            };
            assert_eq!(response[..4], 8i32.to_be_bytes());
            accepted += 1;
        }
    }
    assert!(accepted > 80);
}

#[tokio::test]
async fn request_with_too_many_elements_closes_the_connection() {
    // Metadata v1: a count, then empty names. Each name has two bytes, but is decoded to a whole struct.
    for (count, outcome) in [(900_000, "closed"), (1_100_000, "closed"), (1_000, "answered")] {
        let mut body = BytesMut::new();
        body.put_i32(count);
        body.put_bytes(0, count as usize * 2);
        let mut socket = wire::open(shared()).await;
        let got = match wire::exchange(&mut socket, &wire::request(3, 1, 1, &body)).await {
            Outcome::Answered(_) => "answered",
            Outcome::Closed => "closed",
        };
        assert_eq!(got, outcome, "{count} topics");
    }
    others_are_served(shared()).await;
}

#[tokio::test]
async fn request_with_very_many_names_gets_response_in_time() {
    // The processor time of a broker without other clients does not depend on the load of the machine.
    let broker = LimitedBroker::start();
    let mut socket = wire::open(&broker.node.bootstrap()).await;
    let count = 100_000;
    let mut body = BytesMut::new();
    body.put_i32(count);
    for name in 0..count {
        let name = format!("no/{name}");
        body.put_i16(name.len() as i16);
        body.put_slice(name.as_bytes());
    }
    // Metadata v1 creates missing topics.
    let response = wire::exchange(&mut socket, &wire::request(3, 1, 6, &body)).await.answer();
    assert_eq!(response[..4], 6i32.to_be_bytes());
    let used = broker.node.cpu_time();
    assert!(used < Duration::from_secs(30), "{used:?}: the work grows faster than the number of names");
    others_are_served(&broker.node.bootstrap()).await;
}

#[tokio::test]
async fn many_large_requests_lose_no_record() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "large").await.name;
    let value = "x".repeat(900_000);
    for _ in 0..20 {
        produce_values(&mut peer, &topic, 0, &[&value]).await;
    }
    let (_, _, end, _) = list_offset(&mut peer, &topic, 0, -1).await;
    assert_eq!(end, 20);
}

/// Otherwise a request of some kilobytes could get a response of gigabytes.
#[tokio::test]
async fn names_that_a_request_repeats_are_answered_once() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "repeated").await;
    let name = || named(&topic.name);
    let asked = MetadataRequestTopic::default().with_name(Some(name()));
    let metadata = peer.call(&MetadataRequest::default().with_topics(Some(vec![asked; 1000]))).await.unwrap();
    assert_eq!(metadata.topics.len(), 1);
    let by_id = |number: i32| {
        MetadataRequestTopic::default().with_topic_id(topic.id).with_name(Some(named(&number.to_string())))
    };
    let request = MetadataRequest::default().with_topics(Some((0..1000).map(by_id).collect()));
    assert_eq!(peer.call(&request).await.unwrap().topics.len(), 1);
    let asked = DescribeConfigsResource::default().with_resource_type(2).with_resource_name(name().0);
    let configs =
        peer.call(&DescribeConfigsRequest::default().with_resources(vec![asked; 1000])).await.unwrap();
    assert_eq!(configs.results.len(), 1);
    let asked = DescribableLogDirTopic::default().with_topic(name()).with_partitions(vec![0; 1000]);
    let request = DescribeLogDirsRequest::default().with_topics(Some(vec![asked; 10]));
    let directories = peer.call(&request).await.unwrap();
    let partitions = directories.results.iter().flat_map(|one| &one.topics).flat_map(|one| &one.partitions);
    assert_eq!(partitions.count(), 1);
}
