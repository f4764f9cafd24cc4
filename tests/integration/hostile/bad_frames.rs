//! Invalid requests: wrong lengths, other protocols, unknown APIs, random bytes; and many valid frames at
//! once.

use std::io::ErrorKind;

use bytes::{BufMut, BytesMut};
use harness::bodies::sample::noise;
use harness::client::{connect, list_offset};
use harness::{Random, TIMEOUT, in_time};
use ketcd::handlers::REGISTRY;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::broker::fixture::topic;
use crate::broker::sample::{self, Subject};
use crate::broker::wire::{self, Outcome};
use crate::hostile::shared::{others_are_served, shared};

#[tokio::test]
async fn invalid_lengths_close_the_connection() {
    for length in [0, 1, 3, 7, -1, -2, i32::MIN, (100 << 20) + 1, i32::MAX] {
        let mut socket = wire::open(shared()).await;
        let mut bytes = length.to_be_bytes().to_vec();
        bytes.extend([0; 16]);
        assert_eq!(wire::exchange(&mut socket, &bytes).await, Outcome::Closed, "length {length}");
    }
    others_are_served(shared()).await;
}

#[tokio::test]
async fn other_protocols_close_the_connection() {
    let greetings: [&[u8]; 9] = [
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03tls hello, more or less",
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.6\r\n",
        b"PROXY TCP4 1.2.3.4 5.6.7.8 1 2\r\n",
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c",
        b"*1\r\n$4\r\nPING\r\n",
        b"AMQP\0\0\x09\x01",
        b"HELO example.org\r\n",
    ];
    for greeting in greetings {
        let mut socket = wire::open(shared()).await;
        let mut response = Vec::new();
        socket.write_all(greeting).await.unwrap();
        // The broker closes the connection and sends at most a short response.
        let ended = tokio::time::timeout(TIMEOUT, socket.read_to_end(&mut response)).await;
        assert!(ended.is_ok(), "{:?}: the connection stays open", String::from_utf8_lossy(greeting));
        assert!(response.len() < 1000);
    }
    others_are_served(shared()).await;
}

#[tokio::test]
async fn unsupported_apis_and_versions_close_the_connection() {
    let mut asked = 0;
    for key in (-2..100).chain([i16::MAX, i16::MIN]) {
        let served = REGISTRY.iter().find(|it| it.key == key);
        let versions = match served {
            // This one gets a response, see ApiVersions.
            Some(endpoint) if endpoint.key == 18 => continue,
            Some(endpoint) => vec![-1, endpoint.min - 1, endpoint.max + 1, i16::MAX],
            None => vec![0, 1],
        };
        for version in versions {
            let mut socket = wire::open(shared()).await;
            let outcome = wire::exchange(&mut socket, &wire::request(key, version, 1, &[0; 64])).await;
            assert_eq!(outcome, Outcome::Closed, "api {key} version {version}");
            asked += 1;
        }
    }
    assert!(asked > 200);
    others_are_served(shared()).await;
}

#[tokio::test]
async fn eight_megabytes_of_random_bytes_do_not_affect_other_clients() {
    let mut random = Random::new(harness::seed());
    let mut sent = 0;
    while sent < 8 << 20 {
        let noise = noise(random.next(), 64 << 10);
        let mut socket = wire::open(shared()).await;
        // Half of the data is sent as it is, half in frames with a correct length.
        let noise = if sent % (128 << 10) == 0 { wire::framed(&noise) } else { noise.into() };
        let _ = socket.write_all(&noise).await;
        let _ = socket.shutdown().await;
        let mut response = Vec::new();
        in_time(socket.read_to_end(&mut response)).await.ok();
        sent += 64 << 10;
    }
    others_are_served(shared()).await;
}

#[tokio::test]
async fn ten_thousand_pipelined_requests_get_responses_in_order() {
    let mut peer = connect(shared()).await;
    let topic = topic(&mut peer, "pipeline").await;
    let name = topic.name.clone();
    let subject =
        Subject { topic, new_name: "pipelined".to_owned(), old_name: "never-was".to_owned(), changes: false };
    const COUNT: i32 = 10_000;
    // Alternates between requests with an immediate and a delayed response.
    let keys = [18, 0, 3, 2, 1, 61, 0, 60, 22, 23];
    let mut frames = BytesMut::new();
    for id in 0..COUNT {
        let key = keys[id as usize % keys.len()];
        let version = REGISTRY.iter().find(|it| it.key == key).unwrap().max;
        frames.put_slice(&sample::frame(key, version, id, &subject));
    }
    let (mut read, mut write) = wire::open(shared()).await.into_split();
    let sending = tokio::spawn(async move {
        write.write_all(&frames).await.unwrap();
        write
    });
    for expected in 0..COUNT {
        let length = in_time(read.read_u32()).await.unwrap();
        let mut frame = vec![0; length as usize];
        in_time(read.read_exact(&mut frame)).await.unwrap();
        assert_eq!(i32::from_be_bytes(frame[..4].try_into().unwrap()), expected);
    }
    drop(sending.await.unwrap());
    let (_, _, end, _) = list_offset(&mut peer, &name, 0, -1).await;
    assert_eq!(end, i64::from(COUNT) / 5, "each produce was stored once");
}

#[tokio::test]
async fn repeated_correlation_id_gets_its_own_response() {
    let mut socket = wire::open(shared()).await;
    for _ in 0..3 {
        let response = wire::exchange(&mut socket, &wire::request(18, 0, -7, &[])).await.answer();
        assert_eq!(response[..4], (-7i32).to_be_bytes());
    }
}

#[tokio::test]
async fn frame_may_arrive_byte_by_byte() {
    let mut socket = wire::open(shared()).await;
    let frame = wire::request(18, 0, 5, &[]);
    for byte in &frame[..frame.len() - 1] {
        socket.write_all(&[*byte]).await.unwrap();
        tokio::task::yield_now().await;
    }
    let response = wire::exchange(&mut socket, &frame[frame.len() - 1..]).await.answer();
    assert_eq!(response[..4], 5i32.to_be_bytes());
}

#[tokio::test]
async fn incomplete_large_frames_do_not_block_other_clients() {
    let mut silent = Vec::new();
    for _ in 0..40 {
        let mut socket = wire::open(shared()).await;
        socket.write_all(&(100i32 << 20).to_be_bytes()).await.unwrap();
        socket.write_all(&[0, 0, 0, 9, 0, 0]).await.unwrap();
        silent.push(socket);
    }
    others_are_served(shared()).await;
    // Each frame may take longer than `TIMEOUT`, so the broker has made no room by closing a connection.
    for socket in silent {
        assert_eq!(socket.try_read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    }
}
