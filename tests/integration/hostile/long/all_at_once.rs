//! All kinds of load at the same time, on a broker with default settings and a memory limit. The other tests
//! fill one share of the memory at a time, and this one checks that the shares fit together.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use bytes::Bytes;
use harness::client::{
    batch, connect, fetch, fetch_partition, fetch_request, named, new_topic, produce_values, request_topic,
    text,
};
use harness::{TIMEOUT, Weight, block_on, eventually, eventually_blocking, pause_blocking, skip};
use ketcd::client::messages::describe_configs_request::DescribeConfigsResource;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{CreateTopicsRequest, DescribeConfigsRequest, MetadataRequest};
use ketcd::client::{ClientError, encode_frame};

use crate::broker::fixture::{self, Topic};
use crate::hostile::long::floods::{
    Attack, at_once, bomb, clients_that_do_not_read, half_sent_frames, hostile, largest_frames, produce_frame,
};
use crate::hostile::long::normal_client::NormalClient;
use crate::hostile::shared::{LimitedBroker, MEMORY_BYTES, others_are_served};
use crate::hostile::{MIB, is_long};

/// The settings of this many topics, with their documentation, make a list that needs the assured part.
const DESCRIBED_TOPICS: usize = 1_500;
/// The metadata of a topic with this many partitions has 200 KB, and so is never refused.
const WIDE_PARTITIONS: i32 = 7_500;
const RESOURCE_TOPIC: i8 = 2;
/// The time between two readings of the broker's memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// One round of one kind of load. It returns when its clients have finished.
type Load<'a> = &'a (dyn Fn() + Sync);

#[test]
fn broker_stays_within_its_limit_and_serves_under_all_kinds_of_load_at_once() {
    let _permit = Weight::Heavy.take();
    let mut broker = LimitedBroker::start_with(&["--set", "log.cleaner.backoff.ms=100"]);
    if !broker.is_limited() {
        return skip("no control group can be made");
    }
    let address = broker.node.bootstrap();
    let topic = new_topic_with(&address, "polite", &[]);
    let compacted =
        new_topic_with(&address, "compacted", &[("cleanup.policy", "compact"), ("segment.bytes", "1048576")]);
    let uncompressed = new_topic_with(&address, "bombs", &[("compression.type", "uncompressed")]);
    let bomb = produce_frame(&uncompressed.name, &bomb(64 * MIB));
    let listing = describe_new_topics(&address);
    let long_names = metadata_of_long_names();
    let wide = metadata_of_wide_topic(&address);
    let idle = new_topic_with(&address, "idle", &[]);
    let before = broker.memory_bytes();

    let normal_client =
        NormalClient::start(&address, produce_frame(&topic.name, &batch(&["a polite record"])));
    let attack = Attack { broker: &broker, address: &address, topic: &topic, normal_client: &normal_client };
    let loads: [Load<'_>; 10] = [
        &|| half_sent_frames(&attack),
        &|| largest_frames(&attack),
        &|| clients_that_do_not_read(&attack),
        &|| drop(responses_begin(&address, &bomb, 8)),
        &|| leave_unread(&attack, &long_names),
        &|| leave_unread(&attack, &encode_frame(&listing, 4, 1, "stalled").unwrap()),
        &|| pipeline_unread(&attack, &wide),
        &|| read_listing(&address, &listing),
        &|| park_fetches(&attack, &idle),
        &|| write_compact_and_read(&attack, &compacted),
    ];
    let peak_bytes = peak_during(&broker, &loads);

    let latency = normal_client.stop();
    println!("peak: {} MiB; normal client: {latency:?}", peak_bytes / MIB);
    // Under the limit itself, the kernel would end the broker before a reading could show too much.
    assert!(peak_bytes <= MEMORY_BYTES / 8 * 7, "{} MiB leave no page cache", peak_bytes / MIB);
    eventually_blocking("all reservations have ended", || {
        let gauges = ["ketcd_server_request_memory_bytes", "ketcd_broker_request_memory_bytes"];
        gauges.iter().all(|gauge| broker.node.metric(gauge) == 0.0)
    });
    block_on(others_are_served(&address));
    broker.is_well_after("all kinds of load", before);
}

/// Runs all loads, and returns the most memory that the broker had meanwhile. Each load goes on until all
/// have finished their rounds, so the slowest one meets all others.
fn peak_during(broker: &LimitedBroker, loads: &[Load<'_>]) -> usize {
    let rounds = if is_long() { 5 } else { 1 };
    let unfinished = AtomicUsize::new(loads.len());
    let repeat = |load: Load<'_>| {
        // A load that fails counts as finished too, so that the others end.
        let finished = CountsDown(&unfinished);
        (0..rounds).for_each(|_| load());
        drop(finished);
        while unfinished.load(Ordering::Relaxed) > 0 {
            load();
        }
    };

    std::thread::scope(|scope| {
        let threads: Vec<_> = loads.iter().map(|load| scope.spawn(|| repeat(*load))).collect();
        let mut peak_bytes = 0;
        while !threads.iter().all(ScopedJoinHandle::is_finished) {
            peak_bytes = broker.memory_bytes().max(peak_bytes);
            pause_blocking(SAMPLE_INTERVAL);
        }
        peak_bytes
    })
}

/// Subtracts one from a counter when it is dropped.
struct CountsDown<'a>(&'a AtomicUsize);

impl Drop for CountsDown<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn new_topic_with(address: &str, word: &str, configs: &[(&str, &str)]) -> Topic {
    block_on(async { fixture::topic_with(&mut connect(address).await, word, 1, configs).await })
}

/// Creates many topics, and returns a request for all their settings.
fn describe_new_topics(address: &str) -> DescribeConfigsRequest {
    let names: Vec<String> = (0..DESCRIBED_TOPICS).map(|number| format!("described-{number}")).collect();
    let topics = names.iter().map(|name| new_topic(name, 1, 1, &[])).collect();
    let request =
        CreateTopicsRequest::default().with_timeout_ms(TIMEOUT.as_millis() as i32).with_topics(topics);
    let created = block_on(async { connect(address).await.call_at(&request, 7).await.unwrap() });
    assert!(created.topics.iter().all(|topic| topic.error_code == 0));

    let resource = |name: &String| {
        let resource = DescribeConfigsResource::default().with_resource_type(RESOURCE_TOPIC);
        resource.with_resource_name(text(name)).with_configuration_keys(None)
    };
    let request = DescribeConfigsRequest::default().with_resources(names.iter().map(resource).collect());
    request.with_include_synonyms(true).with_include_documentation(true)
}

/// A Metadata request that needs nearly the most memory that a request can get. Its response has 40 MB.
fn metadata_of_long_names() -> Bytes {
    let topic = |number| MetadataRequestTopic::default().with_name(Some(named(&format!("{number:08000}"))));
    let request = MetadataRequest::default().with_topics(Some((0..5_000).map(topic).collect()));
    encode_frame(&request.with_allow_auto_topic_creation(false), 12, 1, "stalled").unwrap()
}

/// Creates a topic with many partitions, and returns a small request for its metadata.
fn metadata_of_wide_topic(address: &str) -> Bytes {
    let topic = new_topic("wide", WIDE_PARTITIONS, 1, &[]);
    let created = block_on(async { request_topic(&mut connect(address).await, topic).await.unwrap() });
    assert_eq!(created.error_code, 0);

    let topic = MetadataRequestTopic::default().with_name(Some(named("wide")));
    encode_frame(&MetadataRequest::default().with_topics(Some(vec![topic])), 1, 1, "stalled").unwrap()
}

/// Sends `frame` on `count` connections at once, and returns those on which a response has begun. The broker
/// may close the others because further clients have needed their memory.
fn responses_begin(address: &str, frame: &[u8], count: usize) -> Vec<TcpStream> {
    let sockets = std::sync::Mutex::new(Vec::new());
    at_once(count, |_| {
        let mut socket = hostile(address);
        match socket.write_all(frame).and_then(|()| socket.read_exact(&mut [0; 4])) {
            Ok(()) => sockets.lock().unwrap().push(socket),
            Err(error) => assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the request is stuck"),
        }
    });
    sockets.into_inner().unwrap()
}

/// Clients send `frame`, and read only the length of its response.
fn leave_unread(attack: &Attack<'_>, frame: &[u8]) {
    let _unread = responses_begin(attack.address, frame, 2);
    attack.normal_client.wait_for_answers(200);
}

/// Many clients send `frame` 32 times in a row, and read only the length of the first response.
fn pipeline_unread(attack: &Attack<'_>, frame: &[u8]) {
    let _unread = responses_begin(attack.address, &frame.repeat(32), 80);
    // These responses take seconds of processor time. If the next round came at once, the requests of the
    // other loads would hardly advance.
    for _ in 0..20 {
        attack.normal_client.wait_for_answers(200);
    }
}

/// A client gets all settings, although its request has to wait for the memory of the others. On a busy
/// machine it may read so slowly that the broker closes its connection, and then it asks again.
fn read_listing(address: &str, request: &DescribeConfigsRequest) {
    let response = block_on(eventually("the settings are read", async || {
        match connect(address).await.call_at(request, 4).await {
            Err(closed @ ClientError::Closed { .. }) => Err(closed),
            response => Ok(response.unwrap()),
        }
    }));
    assert_eq!(response.results.iter().filter(|result| result.error_code == 0).count(), DESCRIBED_TOPICS);
}

/// Consumers ask for records that never come, and open sessions with many partitions.
fn park_fetches(attack: &Attack<'_>, idle: &Topic) {
    let fetch_of = |partitions: Vec<i32>| {
        let request =
            fetch_request(&idle.name, partitions.into_iter().map(|at| fetch_partition(at, 0)).collect());
        let request = request.with_min_bytes(1).with_max_wait_ms(i32::MAX).with_session_epoch(0);
        encode_frame(&request, 12, 1, "parked").unwrap()
    };
    let waiting = fetch_of(vec![0; 200]);
    let mut parked: Vec<TcpStream> = (0..100).map(|_| hostile(attack.address)).collect();
    for socket in &mut parked {
        socket.write_all(&waiting).unwrap();
    }

    let _sessions = responses_begin(attack.address, &fetch_of((0..10_000).collect()), 8);
    attack.normal_client.wait_for_answers(200);
}

/// A producer writes large records to a compacted topic, and a consumer reads them while the cleaner runs.
fn write_compact_and_read(attack: &Attack<'_>, compacted: &Topic) {
    let cleanings = || attack.broker.node.metric("ketcd_log_cleaner_runs_total");
    let cleanings_before = cleanings();
    let value = "x".repeat(600_000);

    // A fetch may leave records that were evicted to the next one.
    eventually_blocking("a record is read, and the cleaner has run", || {
        let fetched = block_on(async {
            let mut peer = connect(attack.address).await;
            let offset = produce_values(&mut peer, &compacted.name, 0, &[&value]).await;
            fetch(&mut peer, &compacted.name, 0, offset).await
        });
        fetched.records.is_some_and(|records| records.len() > value.len()) && cleanings() > cleanings_before
    });
}
