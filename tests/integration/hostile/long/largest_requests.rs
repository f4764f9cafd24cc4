//! Sends the largest request that the broker admits, for each array of each API in the registry. The broker
//! may grow by twice `queued.max.request.bytes` and one response, and must serve another client meanwhile.
//!
//! `KETCD_API=CreateTopics` limits the tests that go through the registry to one API.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use bytes::Bytes;
use harness::bodies::enlarged::{Array, Body, Filling};
use harness::client::{connect, produce_request, produce_values};
use harness::{TIMEOUT, Weight, block_on, eventually_blocking};
use ketcd::broker::requests::memory::{Demand, RequestKind, RequestMemory};
use ketcd::client::encode_frame;
use ketcd::handlers::REGISTRY;
use ketcd::protocol::codec::header;
use ketcd::protocol::{apis, guard};

use crate::broker::fixture::{groups_are_served, topic};
use crate::broker::sample::{self, Subject};
use crate::broker::wire;
use crate::hostile::long::normal_client::NormalClient;
use crate::hostile::shared::LimitedBroker;
use crate::hostile::{MIB, is_long};

const BUDGET_BYTES: usize = 32 * MIB;
/// Many clients can fill the budget for frames and the budget for handlers at once. The allocator also keeps
/// freed memory for a moment, so they get a third budget as a margin. Without limits, they would take six.
const GROWTH_WITH_MANY_MAX: usize = 3 * BUDGET_BYTES;
/// The largest frame that fits into that budget is a little longer.
const FRAME_BYTES_MAX: usize = 24 * MIB;
/// A stored user is metadata, and not memory of its request. Half of this remains after a restart, and the
/// rest is history and cache of the embedded etcd.
const STORED_USER_BYTES: usize = 1_500;
/// An ACL on a resource of its own is metadata too. The broker needs this much for it after a restart.
const STORED_ACL_BYTES: usize = 2_500;
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const METADATA: i16 = 3;
const JOIN_GROUP: i16 = 11;
const CREATE_TOPICS: i16 = 19;
const DESCRIBE_CONFIGS: i16 = 32;
const DESCRIBE_TOPIC_PARTITIONS: i16 = 75;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Client {
    Allowed,
    /// The client has no ACL.
    Denied,
}

/// A broker with a topic that has records.
struct Target {
    broker: LimitedBroker,
    subject: Subject,
}

impl Target {
    fn start(client: Client, settings: &[&str]) -> Self {
        let open = [AUTHORIZER, "allow.everyone.if.no.acl.found=true", "auto.create.topics.enable=false"];
        let arguments: Vec<&str> =
            open.iter().chain(settings).flat_map(|setting| ["--set", setting]).collect();
        let mut broker = LimitedBroker::start_with(&arguments);

        let topic = block_on(async {
            let mut peer = connect(&broker.node.bootstrap()).await;
            let topic = topic(&mut peer, "large").await;
            produce_values(&mut peer, &topic.name, 0, &["a", "b"]).await;
            groups_are_served(&broker.node.bootstrap()).await;
            topic
        });
        if client == Client::Denied {
            broker.node.stop();
            broker.node.add_settings(&["allow.everyone.if.no.acl.found=false"]);
            broker.node.start();
        }

        let subject =
            Subject { topic, new_name: "new".to_owned(), old_name: "old".to_owned(), changes: false };
        Self { broker, subject }
    }

    fn with_small_budget(client: Client, settings: &[&str]) -> Self {
        let budget = format!("queued.max.request.bytes={BUDGET_BYTES}");
        Self::start(client, &[&[budget.as_str()], settings].concat())
    }

    fn sample(&self, key: i16, version: i16) -> Sample {
        let frame = sample::frame(key, version, 1, &self.subject).slice(4..);
        let (_, body) = header::parse(&frame).unwrap();
        let header = frame.slice(..frame.len() - body.len());
        Sample { key, version, header, body: Body::parse(apis::api(key).unwrap(), version, &body) }
    }

    fn send(&self, frame: &[u8]) -> TcpStream {
        let mut socket = TcpStream::connect(self.broker.node.bootstrap()).unwrap();
        socket.set_read_timeout(Some(TIMEOUT * 4)).unwrap();
        socket.write_all(frame).unwrap();
        socket
    }

    /// The size of the response; `None` if the broker closes the connection.
    fn response_bytes(&self, frame: &[u8]) -> Option<usize> {
        read_response(&mut self.send(frame))
    }

    /// Forgets the peak of the broker's start, and returns its present memory.
    fn reset_peak(&self) -> usize {
        std::fs::write(format!("/proc/{}/clear_refs", self.broker.node.pid()), "5").unwrap();
        self.peak_bytes()
    }

    fn peak_bytes(&self) -> usize {
        self.broker.node.memory_bytes("VmHWM")
    }

    /// A client whose requests are large enough to need memory of the budget.
    fn bystander(&self) -> NormalClient {
        let metadata = self.sample(METADATA, 12);
        let request = metadata.frame(&metadata.body.arrays()[0], 100, Filling::Distinct);
        NormalClient::start(&self.broker.node.bootstrap(), request)
    }
}

fn read_response(socket: &mut TcpStream) -> Option<usize> {
    let mut length = [0; 4];
    match socket.read_exact(&mut length) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => panic!("the broker does not respond"),
        result => result.ok()?,
    }
    let length = u64::from(u32::from_be_bytes(length));
    assert_eq!(std::io::copy(&mut socket.take(length), &mut std::io::sink()).unwrap(), length);
    Some(length as usize)
}

/// A valid request, from which larger ones are made.
struct Sample {
    key: i16,
    version: i16,
    header: Bytes,
    body: Body,
}

impl Sample {
    fn frame(&self, array: &Array, count: usize, filling: Filling) -> Bytes {
        wire::framed(&[&self.header[..], &self.body.filled(array, count, filling)].concat())
    }

    /// The number of elements in `array` with which the request needs all but a hundredth of the most memory
    /// that a request can get.
    fn largest_count(&self, array: &Array, filling: Filling) -> usize {
        let bytes_max = RequestMemory::new(BUDGET_BYTES, 4 * BUDGET_BYTES).largest_bytes();
        let mut count = 100;
        // The memory is nearly proportional to the count, so each step comes much closer.
        for _ in 0..10 {
            let body = self.body.filled(array, count, filling);
            let checked = guard::check(self.key, self.version, &body).unwrap();
            let bytes = Demand::of(RequestKind::of(self.key), &checked).unwrap().bytes;
            let load = (bytes as f64 / bytes_max as f64).max(body.len() as f64 / FRAME_BYTES_MAX as f64);
            if (0.98..=1.0).contains(&load) {
                return count;
            }
            count = (count as f64 / load * 0.995) as usize;
        }
        panic!("no count of {} fills the budget", array.name)
    }

    fn largest(&self, array: &Array, filling: Filling) -> Bytes {
        self.frame(array, self.largest_count(array, filling), filling)
    }
}

fn fillings(key: i16, client: Client) -> Vec<Filling> {
    let mut fillings = vec![Filling::Repeated, Filling::Distinct];
    // These APIs cannot only validate. The names that they store are metadata, and not memory of the request.
    if client == Client::Allowed && matches!(apis::name(key), "CreateAcls" | "AlterUserScramCredentials") {
        return fillings;
    }

    fillings.push(Filling::LongNames(8_000));
    if is_long() {
        fillings.push(Filling::LongNames(240));
    }
    fillings
}

/// The metadata that the largest request leaves in the broker.
fn stored_bytes(sample: &Sample, array: &Array, filling: Filling, client: Client) -> usize {
    let each_bytes = match (apis::name(sample.key), &*array.name, filling, client) {
        ("AlterUserScramCredentials", "upsertions", Filling::Distinct, Client::Allowed) => STORED_USER_BYTES,
        ("CreateAcls", "creations", Filling::Distinct, Client::Allowed) => STORED_ACL_BYTES,
        _ => return 0,
    };
    sample.largest_count(array, filling) * each_bytes
}

/// Describes the first request with which the broker grew too much.
fn excess_of(key: i16, version: i16, client: Client) -> Option<String> {
    let target = Target::with_small_budget(client, &[]);
    let sample = target.sample(key, version);
    let bystander = target.bystander();
    let before = target.reset_peak();
    let mut largest_response = 0;
    let mut stored = 0;

    let fillings = fillings(key, client);
    for array in sample.body.arrays() {
        for filling in &fillings {
            let case = format!("{} v{version}, {}, {filling:?}, {client:?}", apis::name(key), array.name);
            let response = target.response_bytes(&sample.largest(&array, *filling));
            let response = response.unwrap_or_else(|| panic!("{case}:\n{}", target.broker.node.output()));
            bystander.wait_for_answers(1);

            largest_response = response.max(largest_response);
            stored += stored_bytes(&sample, &array, *filling, client);
            let grown = target.peak_bytes().saturating_sub(before + stored);
            println!(
                "{case}: the response has {} MiB, and the broker has grown by {} MiB",
                response / MIB,
                grown / MIB
            );
            if grown > 2 * BUDGET_BYTES + largest_response {
                bystander.stop();
                return Some(format!("{case}: {} MiB", grown / MIB));
            }
        }
    }
    bystander.stop();
    None
}

fn assert_that_no_api_exceeds_the_budget(client: Client) {
    let _permit = Weight::Heavy.take();
    let only = std::env::var("KETCD_API").ok();

    let mut excesses = Vec::new();
    for endpoint in REGISTRY.iter().filter(|endpoint| only.as_ref().is_none_or(|only| only == endpoint.name))
    {
        let mut versions = vec![endpoint.max];
        if is_long() && endpoint.min < endpoint.max {
            versions.push(endpoint.min);
        }
        let api = apis::api(endpoint.key).unwrap();
        for version in versions.into_iter().filter(|version| Body::has_arrays(api, *version)) {
            excesses.extend(excess_of(endpoint.key, version, client));
        }
    }
    assert!(excesses.is_empty(), "the broker grew too much:\n{}", excesses.join("\n"));
}

#[test]
fn largest_allowed_request_of_each_api_stays_within_the_budget() {
    assert_that_no_api_exceeds_the_budget(Client::Allowed);
}

#[test]
fn largest_denied_request_of_each_api_stays_within_the_budget() {
    assert_that_no_api_exceeds_the_budget(Client::Denied);
}

#[test]
fn many_largest_requests_whose_responses_nobody_reads_stay_within_the_budget() {
    let _permit = Weight::Heavy.take();
    let target = Target::with_small_budget(Client::Denied, &[]);
    let sample = target.sample(METADATA, 12);
    // Each response has 10 MB.
    let frame = sample.largest(&sample.body.arrays()[0], Filling::LongNames(8_000));
    let bystander = target.bystander();
    let before = target.reset_peak();

    let sockets: Vec<TcpStream> = (0..20).map(|_| target.send(&[])).collect();
    std::thread::scope(|scope| {
        for socket in &sockets {
            // The write fails when the test shuts the socket down.
            scope.spawn(|| drop((&*socket).write_all(&frame)));
        }
        // The broker has then had time to take all requests that it would ever take at once.
        target.broker.node.wait_for_line(0, "other clients need its memory");
        sockets.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
    });
    bystander.stop();

    let grown = target.peak_bytes().saturating_sub(before);
    assert!(grown <= GROWTH_WITH_MANY_MAX, "{} MiB", grown / MIB);
}

#[test]
fn request_that_cannot_fit_closes_its_connection_and_the_log_names_the_setting() {
    let target = Target::with_small_budget(Client::Allowed, &[]);
    let sample = target.sample(CREATE_TOPICS, 7);
    let topics = &sample.body.arrays()[0];
    let count = sample.largest_count(topics, Filling::Distinct) / 10 * 11;

    assert_eq!(target.response_bytes(&sample.frame(topics, count, Filling::Distinct)), None);

    let has_reason = |line: &str| {
        line.contains("a CreateTopics request with") && line.contains("queued.max.request.bytes")
    };
    eventually_blocking("the log has the reason", || target.broker.node.output().lines().any(has_reason));
}

#[test]
fn many_clients_that_send_large_frames_without_a_pause_stay_within_the_budget() {
    let _permit = Weight::Heavy.take();
    let target = Target::with_small_budget(Client::Denied, &[]);
    let request = produce_request("denied", 0, 1, Some(vec![0; 10 * MIB].into()));
    let frame = encode_frame(&request, 9, 1, "large").unwrap();
    let before = target.reset_peak();

    std::thread::scope(|scope| {
        for _ in 0..30 {
            scope.spawn(|| {
                let mut socket = target.send(&frame);
                socket.write_all(&frame).unwrap();
                assert!(read_response(&mut socket).is_some() && read_response(&mut socket).is_some());
            });
        }
    });

    let grown = target.peak_bytes().saturating_sub(before);
    assert!(grown <= GROWTH_WITH_MANY_MAX, "{} MiB", grown / MIB);
}

#[test]
fn client_that_does_not_read_loses_its_connection_to_one_that_needs_its_memory() {
    let target = Target::with_small_budget(Client::Denied, &[]);
    let sample = target.sample(METADATA, 12);
    let frame = sample.largest(&sample.body.arrays()[0], Filling::LongNames(8_000));
    let stalled = target.send(&frame);
    stalled.peek(&mut [0]).unwrap();

    assert!(target.response_bytes(&frame).is_some());

    target.broker.node.wait_for_line(0, "other clients need its memory");
}

#[test]
fn member_that_waits_for_its_group_keeps_no_memory_of_the_budget() {
    let mut target =
        Target::with_small_budget(Client::Allowed, &["group.initial.rebalance.delay.ms=6000000"]);
    target.subject.changes = true;
    let join = target.sample(JOIN_GROUP, 3);
    let metadata = target.sample(METADATA, 12);

    let _member = target.send(&join.largest(&join.body.arrays()[0], Filling::Repeated));
    eventually_blocking("the member has joined", || {
        target.broker.node.run(&["group", "list"]).ok().contains("sample-group")
    });

    assert_eq!(target.broker.node.metric("ketcd_server_request_memory_bytes"), 0.0);
    assert!(
        target.response_bytes(&metadata.largest(&metadata.body.arrays()[0], Filling::Distinct)).is_some()
    );
}

#[test]
fn broker_with_512_mib_describes_100_000_topics_in_one_request() {
    let _permit = Weight::Heavy.take();
    let target = Target::start(Client::Allowed, &[]);

    for (key, version) in [(METADATA, 12), (DESCRIBE_TOPIC_PARTITIONS, 0), (DESCRIBE_CONFIGS, 4)] {
        let sample = target.sample(key, version);
        let frame = sample.frame(&sample.body.arrays()[0], 100_000, Filling::LongNames(60));
        assert!(target.response_bytes(&frame).is_some(), "{}", apis::name(key));
    }
}
