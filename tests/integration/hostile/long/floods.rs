//! Clients that use as many resources as they can, one kind after the other, while a normal client runs.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::{BufMut, Bytes, BytesMut};
use harness::client::{batch, build, connect, list_offset, now_ms};
use harness::{TIMEOUT, Weight, block_on, eventually_blocking, skip};
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::compression::Codec;

use crate::broker::fixture::{self, Topic};
use crate::broker::wire;
use crate::hostile::long::normal_client::NormalClient;
use crate::hostile::shared::LimitedBroker;
use crate::hostile::{MIB, is_long};

/// The largest frame, with default settings.
const FRAME_BYTES_MAX: usize = 100 * MIB;

/// The parameters of an attack.
pub struct Attack<'a> {
    pub broker: &'a LimitedBroker,
    pub address: &'a str,
    pub topic: &'a Topic,
    pub normal_client: &'a NormalClient,
}

/// Returns when all clients of the attack have finished.
type Run = fn(&Attack<'_>);

#[test]
fn hostile_clients_neither_stop_a_small_broker_nor_its_normal_clients() {
    let _permit = Weight::Heavy.take();
    let mut broker = LimitedBroker::start();
    if !broker.is_limited() {
        return skip("no control group can be made");
    }
    let address = broker.node.bootstrap();
    let topic = block_on(async { fixture::topic(&mut connect(&address).await, "polite").await });
    let request = produce_frame(&topic.name, &batch(&["a polite record"]));
    let before = broker.memory_bytes();
    let attacks: [(&str, Run); 7] = [
        ("no attack", |attack| attack.normal_client.wait_for_answers(200)),
        ("half-sent frames", half_sent_frames),
        ("the largest frames", largest_frames),
        ("bombs", bombs),
        ("look-ups in bombs", look_ups),
        ("fetch sessions of nothing", fetch_sessions),
        ("clients that do not read", clients_that_do_not_read),
    ];
    for (name, attack) in attacks {
        let normal_client = NormalClient::start(&address, request.clone());
        let machine = NormalClient::of_the_machine(request.clone());
        attack(&Attack { broker: &broker, address: &address, topic: &topic, normal_client: &normal_client });
        normal_client.wait_for_answers(20);
        let normal_client = normal_client.stop();
        let machine = machine.stop();
        broker.is_well_after(name, before);
        println!(
            "{name:26} normal client: median {:>8.2?}, p99 {:>8.2?}, longest {:>8.2?}; loopback: p99 \
             {:>8.2?}; then {} MiB",
            normal_client.median,
            normal_client.p99,
            normal_client.longest,
            machine.p99,
            broker.memory_bytes() / MIB,
        );
    }
}

pub fn hostile(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).expect("the broker accepts connections");
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.set_write_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// Runs `count` hostile clients at once.
pub fn at_once(count: usize, client: impl Fn(usize) + Sync) {
    std::thread::scope(|scope| {
        for number in 0..count {
            let client = &client;
            scope.spawn(move || client(number));
        }
    });
}

/// Produce v7 up to the records of its only partition, which take `records_bytes`.
fn produce_head(topic: &str, records_bytes: usize) -> BytesMut {
    let mut body = BytesMut::new();
    body.put_i16(-1);
    body.put_i16(1);
    body.put_i32(30_000);
    body.put_i32(1);
    body.put_i16(topic.len() as i16);
    body.put_slice(topic.as_bytes());
    body.put_i32(1);
    body.put_i32(0);
    body.put_i32(records_bytes as i32);
    body
}

pub fn produce_frame(topic: &str, records: &Bytes) -> Bytes {
    let mut body = produce_head(topic, records.len());
    body.put_slice(records);
    wire::request(0, 7, 1, &body)
}

/// Clients announce the largest frame, send a part of it, and keep the connection open.
pub fn half_sent_frames(attack: &Attack<'_>) {
    let part = vec![0; MIB];
    let sockets: Vec<_> = (0..100)
        .map(|number| {
            let mut socket = hostile(attack.address);
            let length = if number % 2 == 0 { FRAME_BYTES_MAX } else { MIB };
            socket.write_all(&(length as u32).to_be_bytes()).unwrap();
            socket.set_nonblocking(true).unwrap();
            for _ in 0..number % 20 {
                let _ = socket.write(&part[..MIB - 1]);
            }
            socket
        })
        .collect();
    eventually_blocking("readiness shows that the memory for requests is used up", || {
        attack.broker.node.admin("/readyz?verbose").1.contains("request memory")
    });
    attack.normal_client.wait_for_answers(200);
    drop(sockets);
}

/// Clients send whole frames of the largest size at the same time.
pub fn largest_frames(attack: &Attack<'_>) {
    let head = produce_head(&attack.topic.name, 0).len() + wire::request(0, 7, 1, &[]).len() - 4;
    let records_bytes = FRAME_BYTES_MAX - head;
    let head = wire::request(0, 7, 1, &produce_head(&attack.topic.name, records_bytes));
    let zeros = vec![0; MIB];
    at_once(if is_long() { 64 } else { 8 }, |_| {
        let mut socket = hostile(attack.address);
        socket.write_all(&(FRAME_BYTES_MAX as u32).to_be_bytes()).unwrap();
        let sent = socket.write_all(&head[4..]).and_then(|()| {
            let mut left = records_bytes;
            while left > 0 {
                socket.write_all(&zeros[..left.min(MIB)])?;
                left -= left.min(MIB);
            }
            socket.read(&mut [0; 64])
        });
        // Refused, or closed because others waited: both are correct.
        drop(sent);
    });
}

/// A batch of some kilobytes whose only record has `bytes`.
pub fn bomb(bytes: usize) -> Bytes {
    let value = String::from_utf8(vec![b'0'; bytes]).unwrap();
    build(BatchBuilder::new().codec(Codec::Zstd, None), &[(now_ms(), &value)])
}

/// Batches that decompress to more than the broker's memory, for a topic that requires decompression.
fn bombs(attack: &Attack<'_>) {
    let configs = [("compression.type", "uncompressed")];
    let topic = block_on(async {
        fixture::topic_with(&mut connect(attack.address).await, "bombs", 1, &configs).await
    });
    let frame = produce_frame(&topic.name, &bomb(600 * MIB));
    at_once(if is_long() { 200 } else { 32 }, |_| {
        let mut socket = hostile(attack.address);
        socket.write_all(&frame).unwrap();
        socket.read_exact(&mut [0; 8]).expect("refused in an answer");
    });
}

/// Look-ups by time in stored batches that decompress to much data.
fn look_ups(attack: &Attack<'_>) {
    let topic = block_on(async { fixture::topic(&mut connect(attack.address).await, "stored").await });
    let mut socket = hostile(attack.address);
    socket.write_all(&produce_frame(&topic.name, &bomb(100 * MIB))).unwrap();
    socket.read_exact(&mut [0; 8]).unwrap();
    at_once(if is_long() { 200 } else { 32 }, |_| {
        block_on(async {
            let mut peer = connect(attack.address).await;
            list_offset(&mut peer, &topic.name, 0, 1).await;
        });
    });
}

/// Fetch v11 that opens a session with a quarter of a million partitions that do not exist.
fn fetch_sessions(attack: &Attack<'_>) {
    const PARTITIONS: i32 = 250_000;
    let mut body = BytesMut::new();
    for number in [-1, 0, 1, 50 << 20] {
        body.put_i32(number);
    }
    body.put_i8(0);
    body.put_i32(0);
    body.put_i32(0);
    body.put_i32(1);
    body.put_i16(7);
    body.put_slice(b"nothing");
    body.put_i32(PARTITIONS);
    for index in 0..PARTITIONS {
        body.put_i32(index);
        body.put_i32(-1);
        body.put_i64(0);
        body.put_i64(-1);
        body.put_i32(1 << 20);
    }
    body.put_i32(0);
    body.put_i16(0);
    let frame = wire::request(1, 11, 1, &body);
    at_once(if is_long() { 60 } else { 8 }, |_| {
        let mut socket = hostile(attack.address);
        // Answered, or closed because the request is too large.
        drop(socket.write_all(&frame).and_then(|()| socket.read(&mut [0; 64])));
    });
}

/// Clients fetch the whole log again and again without reading the answers.
pub fn clients_that_do_not_read(attack: &Attack<'_>) {
    let mut metadata = BytesMut::new();
    metadata.put_i32(-1);
    let frame = wire::request(3, 1, 1, &metadata);
    let sockets: Vec<_> = (0..200)
        .map(|_| {
            let mut socket = hostile(attack.address);
            socket.set_nonblocking(true).unwrap();
            for _ in 0..if is_long() { 5_000 } else { 1_000 } {
                if socket.write_all(&frame).is_err() {
                    break;
                }
            }
            socket
        })
        .collect();
    attack.normal_client.wait_for_answers(200);
    drop(sockets);
}
