//! etcd is killed or frozen while a broker runs: produce and fetch continue, metadata changes are refused
//! with a reason, and everything resumes afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use harness::client::{self, Producer};
use harness::etcd::Release;
use harness::program::ketcd;
use harness::{Broker, Etcd, directory, eventually, eventually_blocking, pause};
use ketcd::client::messages::CreateTopicsRequest;
use ketcd::protocol::error::ErrorCode;

use crate::process::{history, or_skip};

/// The lease ends during the outage. With a shorter one, a broker would wait less than its usual time for a
/// renewal.
const TTL: Duration = Duration::from_secs(5);
/// How long etcd stays away after the broker has noticed it.
const OUTAGE: Duration = Duration::from_secs(8);
/// The pace of the producer, at which it fills several segments during the outage.
const PACE: Duration = Duration::from_millis(25);
/// Size of one block of producer ids.
const BLOCK: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Loss {
    Killed,
    Frozen,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_current_etcd_blocks_only_metadata_changes() {
    outage(Release::Current, Loss::Killed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_current_etcd_blocks_only_metadata_changes() {
    outage(Release::Current, Loss::Frozen).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_debian_etcd_blocks_only_metadata_changes() {
    outage(Release::Debian, Loss::Killed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_debian_etcd_blocks_only_metadata_changes() {
    outage(Release::Debian, Loss::Frozen).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_waits_for_a_frozen_etcd_as_long_as_the_request_timeout_allows() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let node =
        Broker::on_etcd(data.path(), &etcd.endpoint(), &["node.id=1", Broker::LONG_ETCD_REQUESTS]).started();
    etcd.freeze();
    let thaw = async {
        // Longer than the default limits of a request and of a ping.
        pause(Duration::from_secs(10)).await;
        etcd.thaw();
    };
    let bootstrap = node.bootstrap();
    let (created, ()) = tokio::join!(client::try_create_topic(&bootstrap, "t", 1, &[]), thaw);
    let (code, message) = created.unwrap();
    assert_eq!(code, ErrorCode::None, "{message}");
    assert_eq!(node.lines_with(0, "etcd is unreachable"), 0);
}

/// A producer and a consumer that run until they are stopped.
struct Traffic {
    stop: Arc<AtomicBool>,
    produced: Arc<AtomicU64>,
    consumed: Arc<AtomicU64>,
    producer: tokio::task::JoinHandle<Producer>,
    consumer: tokio::task::JoinHandle<Vec<client::NumberedRecord>>,
}

impl Traffic {
    async fn start(bootstrap: &str, topic: &'static str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let produced = Arc::new(AtomicU64::new(0));
        let consumed = Arc::new(AtomicU64::new(0));
        let mut producer = Producer::new(bootstrap, topic, 0, 5_000).await;
        let stopped = Arc::clone(&stop);
        let count = Arc::clone(&produced);
        let producer = tokio::spawn(async move {
            while !stopped.load(Ordering::Relaxed) {
                producer.send(2).await;
                count.fetch_add(2, Ordering::Relaxed);
                pause(PACE).await;
            }
            producer
        });
        let stopped = Arc::clone(&stop);
        let count = Arc::clone(&consumed);
        let sent = Arc::clone(&produced);
        let mut peer = client::connect(bootstrap).await;
        let consumer = tokio::spawn(async move {
            let mut all: Vec<client::NumberedRecord> = Vec::new();
            // One connection from start to end: an etcd outage must not close it.
            while !stopped.load(Ordering::Relaxed) || (all.len() as u64) < sent.load(Ordering::Relaxed) {
                let next = all.last().map_or(0, |last| last.offset + 1);
                let response =
                    client::fetch_numbered(&mut peer, topic, 0, next, Duration::from_millis(200)).await;
                all.extend(response.expect("the connection is open").expect("fetch is served").0);
                count.store(all.len() as u64, Ordering::Relaxed);
            }
            all
        });
        Self { stop, produced, consumed, producer, consumer }
    }

    /// Waits until records that are produced from now on have been consumed.
    fn flows(&self) {
        let target = self.produced.load(Ordering::Relaxed) + 20;
        let broken = || self.producer.is_finished() || self.consumer.is_finished();
        eventually_blocking("records flow", || {
            assert!(!broken(), "the producer or the consumer failed");
            self.consumed.load(Ordering::Relaxed) > target
        });
    }

    /// Stops both and checks the records.
    async fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        let producer = self.producer.await.unwrap();
        let found = self.consumer.await.unwrap();
        assert_eq!(producer.retries, 0, "no produce failed, none was repeated");
        history::check(&[&producer], &found);
    }
}

async fn outage(release: Release, loss: Loss) {
    let Some(mut etcd) = or_skip(Etcd::start(release).await) else { return };
    let data = directory();
    let ttl = format!("etcd.session.ttl={}s", TTL.as_secs());
    let settings = ["node.id=3", "cluster.name=out", ttl.as_str()];
    let node = Broker::on_etcd(data.path(), &etcd.endpoint(), &settings).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 1, &[("segment.bytes", "1048576")]).await;
    let traffic = Traffic::start(&bootstrap, "t").await;
    traffic.flows();

    let lines = node.line_count();
    match loss {
        Loss::Killed => etcd.kill(),
        Loss::Frozen => etcd.freeze(),
    }
    eventually_blocking("the broker notices the outage", || node.metric("ketcd_metadata_reachable") == 0.0);
    let noticed = Instant::now();
    node.wait_for_line(lines, "etcd is unreachable: requests are still served");
    let (status, ready) = node.admin("/readyz?verbose");
    assert_eq!(status, 200, "a broker must stay ready without etcd: {ready}");
    assert!(ready.contains("[!]etcd_unreachable warning: etcd is unreachable for"), "{ready}");
    let (code, health) = ketcd(&["cluster", "health", "-b", &bootstrap]);
    assert_eq!(code, 1, "{health}");
    assert!(health.contains("broker 3: etcd is unreachable for"), "{health}");
    assert_eq!(node.admin("/livez").0, 200);
    traffic.flows();
    changes_are_refused(&bootstrap).await;
    producer_ids_come_from_prefetched_block_until_it_is_empty(&bootstrap).await;

    // The lease expires; produce and fetch are not affected.
    pause(OUTAGE.saturating_sub(noticed.elapsed())).await;
    let counted = node.metric("ketcd_metadata_outage_seconds_total");
    assert!(counted > OUTAGE.as_secs_f64() - 1.0, "{counted} s counted");
    traffic.flows();
    changes_are_refused(&bootstrap).await;
    assert_eq!(node.lines_with(lines, "requests are still served"), 1, "one line:\n{}", node.output());

    match loss {
        Loss::Killed => etcd.restart().await,
        Loss::Frozen => etcd.thaw(),
    }
    node.wait_for_line(lines, "etcd is reachable again");
    resumed(&node, &etcd).await;
    traffic.flows();
    traffic.end().await;
    assert_eq!(node.lines_with(lines, "etcd is reachable again"), 1, "one line:\n{}", node.output());
    // The refused change was not made later.
    created_now(&bootstrap, "during").await;
}

async fn changes_are_refused(bootstrap: &str) {
    // The request allows ten minutes, so an answer shows that the broker does not wait for etcd.
    let topic = client::new_topic("during", 1, -1, &[]);
    let request = CreateTopicsRequest::default().with_timeout_ms(600_000).with_topics(vec![topic]);
    let result = client::connect(bootstrap).await.call(&request).await.unwrap().topics.remove(0);
    let creation = (client::code(result.error_code), result.error_message.unwrap_or_default().to_string());
    for (code, message) in [creation, set_retention(bootstrap, "1000000").await] {
        assert!(code.retriable() && message.contains("etcd is unreachable"), "{code:?} {message}");
    }
}

async fn set_retention(bootstrap: &str, ms: &str) -> (ErrorCode, String) {
    client::alter_config(bootstrap, (client::TOPIC, "t"), "retention.ms", Some(ms)).await.unwrap()
}

async fn producer_ids_come_from_prefetched_block_until_it_is_empty(bootstrap: &str) {
    let mut peer = client::connect(bootstrap).await;
    let mut ids = std::collections::BTreeSet::new();
    let refusal = loop {
        match client::producer_id(&mut peer).await.unwrap() {
            Ok(id) => assert!(ids.insert(id), "the id {id} was given twice"),
            Err(error) => break error,
        }
        assert!(ids.len() <= 2 * BLOCK, "more ids than the prefetched blocks have");
    };
    assert!(ids.len() > BLOCK / 4, "only {} ids were prefetched", ids.len());
    assert!(refusal.retriable(), "{refusal:?}");
}

async fn resumed(node: &Broker, etcd: &Etcd) {
    let bootstrap = node.bootstrap();
    created_now(&bootstrap, "after").await;
    until_accepted(async || set_retention(&bootstrap, "2000000").await).await;
    Producer::new(&bootstrap, "after", 0, 100).await.send(1).await;
    // A thawed etcd may process old queued requests and revoke the new lease once more, so wait until the
    // registration is stable.
    let mut client = etcd.client().await;
    eventually("the broker is registered and the controller", async || {
        let live = client.get("/ketcd/out/brokers/live/3", None).await.unwrap();
        let registered = live.kvs().first().is_some_and(|live| live.lease() > 0);
        let leads = node.metric("ketcd_controller_active") == 1.0;
        registered && leads && node.metric("ketcd_metadata_reachable") == 1.0
    })
    .await;
    assert!(node.admin("/readyz?verbose").1.contains("etcd ok: reachable"));
}

/// Repeats a change after retriable errors, like an admin client.
async fn until_accepted(change: impl AsyncFn() -> (ErrorCode, String)) {
    eventually("the change is accepted", async || match change().await {
        (ErrorCode::None, _) => Ok(()),
        (code, message) if code.retriable() => Err(message),
        refused => panic!("{refused:?}"),
    })
    .await;
}

/// Creates a topic that must not exist yet.
pub async fn created_now(bootstrap: &str, name: &str) {
    until_accepted(async || client::try_create_topic(bootstrap, name, 1, &[]).await.unwrap()).await;
}
