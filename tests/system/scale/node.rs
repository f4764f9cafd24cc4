//! A broker with little memory and a slow volume.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::PathBuf;

use harness::client::{UniformTopic, create_topic};
use harness::disk::files_below;
use harness::slow_volume::SlowVolume;
use harness::{Broker, ControlGroup, directory, eventually, eventually_blocking, page_cache};
use kafka_protocol::protocol::Request;
use ketcd::client::encode_frame;

use super::run::Run;
use super::{KIB, MIB};

/// The size of a record in tests that need many bytes.
pub const LARGE_RECORD: usize = 256 * KIB;
/// With the default `index.interval.bytes`, each batch with a record of this size gets an index entry.
pub const INDEXED_RECORD: usize = 4 * KIB;
/// With this setting, each tiny batch gets an index entry, and so stands for one of 4 KiB.
pub const INDEX_EACH_BATCH: (&str, &str) = ("index.interval.bytes", "60");

const MEMORY_BYTES: usize = 256 * MIB;
const TIME_ENTRY_BYTES: usize = 12;
/// Housekeeping makes this call in each round, and waits a second between rounds.
const CANARY_SYNC: &str = "sync /ketcd-canary";
const SETTINGS: [&str; 3] = [
    // The scrub reads everything on purpose.
    "log.scrub.interval.ms=0",
    // Each thread has memory of its own, so counts would depend on the cores of the machine.
    "storage.threads=4",
    "offsets.topic.num.partitions=1",
];

pub struct Node {
    pub broker: Broker,
    pub volume: SlowVolume,
    group: Option<ControlGroup>,
}

impl Node {
    /// Starts broker 1, unless the settings name another id.
    pub fn start(run: &Run, settings: &[&str]) -> Self {
        let data = directory();
        let mut broker = run.broker_in(data.path(), 1, &[&SETTINGS, settings].concat()).owning(data);

        let volume = SlowVolume::of(&mut broker);
        let group = ControlGroup::new(MEMORY_BYTES);
        match &group {
            Some(group) => broker = group.limit(broker),
            None => println!("    this machine allows no memory limit"),
        }
        Self { broker: broker.started(), volume, group }
    }

    pub async fn create(
        &self,
        name: &str,
        partitions: usize,
        record_bytes: usize,
        configs: &[(&str, &str)],
    ) -> UniformTopic {
        let address = self.broker.bootstrap();
        create_topic(&address, name, partitions as i32, configs).await;
        UniformTopic::open(&address, name, partitions as i32, record_bytes).await
    }

    /// Creates a topic of tiny batches, whose segments roll when the length of their time index reaches
    /// `entries`.
    pub async fn create_rolling(&self, name: &str, partitions: usize, entries: usize) -> UniformTopic {
        let index_bytes = (entries * TIME_ENTRY_BYTES).to_string();
        self.create(name, partitions, 1, &[INDEX_EACH_BATCH, ("segment.index.bytes", &index_bytes)]).await
    }

    pub const fn has_memory_limit(&self) -> bool {
        self.group.is_some()
    }

    pub fn stop(&mut self) {
        assert!(self.broker.stop().success());
    }

    pub fn evict(&self) {
        page_cache::evict(self.broker.data());
    }

    /// Stops the broker cleanly, and starts it with a cold cache.
    pub async fn restart_cold(&mut self, topic: &UniformTopic) {
        self.stop();
        self.evict();
        self.broker.start();
        topic.until_served().await;
    }

    /// The files of all partitions whose name ends in `suffix`.
    pub fn files(&self, topic: &UniformTopic, suffix: &str) -> Vec<PathBuf> {
        let folder = |partition| self.broker.data().join(format!("{}-{partition}", topic.name));
        (0..topic.partitions).flat_map(|partition| files_below(&folder(partition), suffix)).collect()
    }

    /// The bytes of records that were read or written since the last eviction.
    pub fn cached_records(&self, topic: &UniformTopic) -> usize {
        self.files(topic, ".log").iter().map(|file| page_cache::cached_bytes(file)).sum()
    }

    /// The syncs that have begun, except for that of each second.
    pub fn syncs(&self) -> usize {
        self.volume.calls("sync").iter().filter(|call| *call != CANARY_SYNC).count()
    }

    /// The rounds of housekeeping. This clock slows down with the broker on a busy machine.
    pub fn seconds(&self) -> usize {
        self.volume.calls(CANARY_SYNC).len()
    }

    /// Waits until [`Node::seconds`] has grown by more than `seconds`.
    pub async fn pass_seconds(&self, seconds: usize) {
        let last = self.seconds() + seconds;
        eventually("housekeeping goes on", async || self.seconds() > last).await;
    }

    /// Waits until earlier work has made all its syncs, and forgets them.
    pub async fn until_no_syncs(&self) {
        eventually("a second without syncs", async || {
            self.volume.forget_calls();
            self.pass_seconds(1).await;
            self.syncs() == 0
        })
        .await;
    }

    /// Waits until one of these calls, which the test holds, has begun, and the broker can do nothing more.
    pub fn wait_until_held(&self, prefix: &str) {
        eventually_blocking(&format!("the call {prefix:?}"), || !self.volume.calls(prefix).is_empty());
        self.broker.wait_until_asleep();
    }

    /// Sends a Produce or Fetch request on a new connection, and does not wait for the response.
    pub fn send(&self, request: &impl Request) -> Sent {
        let mut socket = TcpStream::connect(self.broker.bootstrap()).unwrap();
        socket.write_all(&encode_frame(request, UniformTopic::VERSION, 1, "tests").unwrap()).unwrap();
        socket.set_nonblocking(true).unwrap();
        Sent { socket }
    }

    /// Waits until the request is answered, or waits for one of these calls, which the test holds. Returns
    /// whether it is answered.
    pub fn answers_before(&self, sent: &Sent, prefix: &str) -> bool {
        eventually_blocking(&format!("a response, or the call {prefix:?}"), || {
            sent.is_answered() || !self.volume.calls(prefix).is_empty()
        });
        self.broker.wait_until_asleep();
        sent.is_answered()
    }
}

/// See [`Node::send`].
pub struct Sent {
    socket: TcpStream,
}

impl Sent {
    fn is_answered(&self) -> bool {
        self.socket.peek(&mut [0]).is_ok_and(|bytes| bytes > 0)
    }
}
