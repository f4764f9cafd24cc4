//! Readers that are behind, on a broker with 256 MiB. The broker uses the real disk, because the slow volume
//! turns off the kernel's read-ahead, which must stay within the budgets too.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::join_all;
use harness::client::{UniformTopic, connect, create_topic, fetch_partition, fetch_request};
use harness::{Broker, ControlGroup, directory, page_cache};
use ketcd::client::BrokerConn;
use ketcd::client::messages::FetchRequest;

use crate::scale::run::{Run, at_two_sizes};
use crate::scale::{KIB, MIB};

const TOPIC: &str = "cold";
/// Four such batches leave a part of a fetch of 1 MiB unused, which must not be read for nothing.
const RECORD_BYTES: usize = 220 * KIB;
const READ_AHEAD_THREADS: &str = "read-ahead";

/// A broker whose records are only on the disk.
struct ColdBroker {
    broker: Broker,
    topic: UniformTopic,
    _group: Option<ControlGroup>,
}

impl ColdBroker {
    /// The memory limit begins after the writes, which it would only slow down.
    async fn start(run: &Run, partitions: usize, bytes_of_each: usize) -> Self {
        let data = directory();
        let settings = ["log.scrub.interval.ms=0", "offsets.topic.num.partitions=1"];
        let mut broker = run.broker_in(data.path(), 1, &settings).owning(data).started();
        create_topic(&broker.bootstrap(), TOPIC, partitions as i32, &[]).await;
        let mut topic = UniformTopic::open(&broker.bootstrap(), TOPIC, partitions as i32, RECORD_BYTES).await;
        topic.append_bytes(bytes_of_each).await;
        assert!(broker.stop().success());
        page_cache::evict(broker.data());

        let group = ControlGroup::new(256 * MIB);
        match &group {
            Some(group) => broker = group.limit(broker),
            None => println!("    this machine allows no memory limit"),
        }
        broker.start();
        topic.until_served().await;
        Self { broker, topic, _group: group }
    }

    /// Runs `readers`, which return the bytes that they were served, and counts the reads from the disk.
    async fn count_disk_reads(&self, run: &mut Run, readers: impl Future<Output = Vec<usize>>) {
        let before = self.broker.read_bytes();
        let served: usize = readers.await.into_iter().sum();
        self.broker.wait_until_asleep();

        let read = self.broker.read_bytes() - before;
        run.count("bytes from the disk for 100 that are served", (read * 100).div_ceil(served), 110);
    }

    /// The bytes that the broker has read from the disk, apart from its read-ahead threads.
    fn bytes_not_read_ahead(&self) -> usize {
        self.broker.read_bytes() - self.broker.read_bytes_of_threads(READ_AHEAD_THREADS)
    }

    /// Linux counts the bytes of `sendfile` as read by a system call, and not those that are sent from a map.
    fn bytes_sent_from_files(&self) -> usize {
        let counts = std::fs::read_to_string(format!("/proc/{}/io", self.broker.pid())).unwrap();
        counts.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    }
}

/// A consumer with the default fetch sizes, which reads the same offsets of each of its partitions.
struct Consumer {
    peer: BrokerConn,
    request: FetchRequest,
    end: i64,
}

impl Consumer {
    async fn new(topic: &UniformTopic, partitions: Range<usize>, offsets: Range<i64>) -> Self {
        let partitions = partitions.map(|index| fetch_partition(index as i32, offsets.start)).collect();
        let request = fetch_request(TOPIC, partitions).with_max_wait_ms(500);
        Self { peer: connect(&topic.leader).await, request, end: offsets.end }
    }

    /// Returns the size of the records.
    async fn fetch(&mut self) -> usize {
        let response = self.peer.call_at(&self.request, UniformTopic::VERSION).await.unwrap();
        let unfinished = &mut self.request.topics[0].partitions;
        let mut served = 0;

        for (asked, fetched) in unfinished.iter_mut().zip(&response.responses[0].partitions) {
            assert_eq!((fetched.partition_index, fetched.error_code), (asked.partition, 0));
            let bytes = fetched.records.as_ref().map_or(0, Bytes::len);
            asked.fetch_offset += (bytes / RECORD_BYTES) as i64;
            served += bytes;
        }
        unfinished.retain(|asked| asked.fetch_offset < self.end);
        served
    }

    /// Reads at least `bytes`, and lets the broker finish its work after each fetch. Returns the exact size.
    async fn read_slowly(&mut self, broker: &Broker, bytes: usize) -> usize {
        let mut served = 0;
        while served < bytes {
            served += self.fetch().await;
            broker.wait_until_asleep();
        }
        served
    }
}

/// Lets a new consumer read these `offsets`. Returns the size of the records.
async fn read_and_leave(topic: &UniformTopic, partitions: Range<usize>, offsets: Range<i64>) -> usize {
    let mut consumer = Consumer::new(topic, partitions, offsets).await;
    let mut served = 0;
    while !consumer.request.topics[0].partitions.is_empty() {
        served += consumer.fetch().await;
    }
    served
}

/// Twelve consumers have three partitions each. Further consumers read the same partitions at other offsets.
#[test]
fn readers_that_are_behind_do_not_evict_the_records_of_each_other() {
    const GROUPS: usize = 12;
    const PARTITIONS_OF_EACH: usize = 3;

    at_two_sizes(GROUPS, "readers", async |run| {
        let parts = run.size / GROUPS;
        let cold = ColdBroker::start(run, GROUPS * PARTITIONS_OF_EACH, (2 * parts).max(16) * MIB).await;

        let start_of = |part: usize| cold.topic.end * part as i64 / parts as i64;
        let readers = (0..run.size).map(|number| {
            let first = number % GROUPS * PARTITIONS_OF_EACH;
            let part = number / GROUPS;
            read_and_leave(&cold.topic, first..first + PARTITIONS_OF_EACH, start_of(part)..start_of(part + 1))
        });
        cold.count_disk_reads(run, join_all(readers)).await;
    });
}

#[test]
fn readers_that_soon_leave_waste_no_read_ahead() {
    const BATCHES_APART: usize = 32;
    const BATCHES_READ: i64 = 8;

    at_two_sizes(2, "readers", async |run| {
        let cold = ColdBroker::start(run, 1, run.size * BATCHES_APART * RECORD_BYTES).await;

        let readers = (0..run.size).map(|number| {
            let start = (number * BATCHES_APART) as i64;
            read_and_leave(&cold.topic, 0..1, start..start + BATCHES_READ)
        });
        cold.count_disk_reads(run, join_all(readers)).await;
    });
}

/// The responses have the size of a follower's, so with many partitions each response leaves some out.
#[test]
fn lone_reader_gets_read_ahead_and_sendfile() {
    const RESPONSE_BYTES: usize = 4 * MIB;
    /// A reader earns its read-ahead by reading.
    const EARNING_BYTES: usize = 128 * MIB;
    const COUNTED_BYTES: usize = 96 * MIB;

    at_two_sizes(8, "partitions", async |run| {
        let cold = ColdBroker::start(run, run.size, 288 * MIB / run.size + 2 * MIB).await;
        let mut consumer = Consumer::new(&cold.topic, 0..run.size, 0..cold.topic.end).await;
        consumer.request.max_bytes = RESPONSE_BYTES as i32;
        consumer.read_slowly(&cold.broker, EARNING_BYTES).await;

        let waited_for = cold.bytes_not_read_ahead();
        let sent = cold.bytes_sent_from_files();
        let served = consumer.read_slowly(&cold.broker, COUNTED_BYTES).await;
        let waited_for = cold.bytes_not_read_ahead().saturating_sub(waited_for);
        let copied = served.saturating_sub(cold.bytes_sent_from_files() - sent);

        run.count_bytes("read from the disk while a fetch waits", waited_for, served / 10);
        // Housekeeping closes the files every ten seconds, and what was read ahead by then is copied.
        run.count_bytes("sent without sendfile", copied, served / 3);
    });
}
