//! Failover as seen by clients: they retry as real clients do, lose no record, and are redirected to the new
//! leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use harness::client::{self, Producer};
use harness::{Wait, eventually, in_time, pause};
use ketcd::client::ClientError;
use ketcd::protocol::error::ErrorCode;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::brokers::{Brokers, all_led_without};

const REPLICAS: &[&[i32]] = &[&[1, 2, 3], &[1, 3, 2], &[1, 2, 3]];
/// The pause of real clients after a retriable error (`retry.backoff.ms`).
const BACK_OFF: Duration = Duration::from_millis(100);

/// The pause of a producer between two records.
const PACE: Duration = Duration::from_millis(10);
/// Minimum number of records that each producer sends after the fault.
const RECORDS_AFTER_FAULT: usize = 50;

/// What one producer observed since its first acknowledged record.
#[derive(Debug, Default)]
struct ClientStats {
    errors: BTreeMap<String, u32>,
    longest_gap: Duration,
    acked: Vec<(i64, i32, i32)>,
    producer: i64,
}

/// One producer for each partition, until they are stopped.
struct Load {
    stop: Arc<AtomicBool>,
    producers: Vec<JoinHandle<ClientStats>>,
    /// The number of acknowledged records of each producer.
    acked: Vec<watch::Receiver<usize>>,
}

impl Load {
    async fn start(brokers: &Brokers) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let all: Vec<String> = (1..=3).map(|id| brokers.bootstrap(id)).collect();
        let mut producers = Vec::new();
        let mut acked = Vec::new();
        for partition in 0..3 {
            let producer = Producer::new(&all[1], "t", partition, 200).await;
            let (sender, receiver) = watch::channel(0);
            producers.push(tokio::spawn(produce(producer, all.clone(), Arc::clone(&stop), sender)));
            acked.push(receiver);
        }
        let load = Self { stop, producers, acked };
        load.goes_on(1).await;
        load
    }

    /// Waits until every producer has the given number of further records acknowledged.
    async fn goes_on(&self, records: usize) {
        let wanted: Vec<usize> = self.acked.iter().map(|acked| *acked.borrow() + records).collect();
        for (acked, wanted) in self.acked.iter().zip(wanted) {
            let mut acked = acked.clone();
            let going = acked.wait_for(|acked| *acked >= wanted);
            in_time(going).await.unwrap();
        }
    }

    async fn end(self) -> Vec<ClientStats> {
        self.goes_on(RECORDS_AFTER_FAULT).await;
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        for producer in self.producers {
            all.push(in_time(producer).await.unwrap());
        }
        all
    }
}

/// The address of the broker that names itself as the leader. The metadata of the others may be older.
async fn confirmed_leader(all: &[String], partition: i32) -> String {
    let wait = Wait::until("a broker leads the partition");
    loop {
        for address in all {
            let Ok(view) = client::ask(address, "t").await else { continue };
            let leader = view.partitions.get(&partition).and_then(|state| view.brokers.get(&state.leader));
            if leader == Some(address) {
                return address.clone();
            }
        }
        wait.again(partition).await;
    }
}

async fn produce(
    mut producer: Producer,
    all: Vec<String>,
    stop: Arc<AtomicBool>,
    acked: watch::Sender<usize>,
) -> ClientStats {
    let mut stats = ClientStats { producer: producer.id, ..ClientStats::default() };
    let mut last_ack = Instant::now();
    let mut lost = true;
    while !stop.load(Ordering::Relaxed) {
        if std::mem::take(&mut lost) {
            producer.move_to(&confirmed_leader(&all, producer.partition).await);
        }
        let error = match producer.try_send(1).await {
            Ok(ErrorCode::None) => {
                if *acked.borrow() == 0 {
                    // The topic is new, and a broker may not have it in its metadata yet. Such errors are not
                    // part of this test.
                    stats.errors.clear();
                } else {
                    stats.longest_gap = stats.longest_gap.max(last_ack.elapsed());
                }
                acked.send_modify(|acked| *acked += 1);
                last_ack = Instant::now();
                pause(PACE).await;
                continue;
            }
            Ok(code) => {
                // A client that has waited for the end of its request's time was not delayed briefly.
                assert!(code.retriable() && code != ErrorCode::RequestTimedOut, "{code:?}");
                format!("{code:?}")
            }
            Err(ClientError::Refused { .. }) => "refused".to_owned(),
            Err(ClientError::Closed { .. }) => "closed".to_owned(),
            Err(error) => panic!("{error}"),
        };
        *stats.errors.entry(error).or_default() += 1;
        lost = true;
        pause(BACK_OFF).await;
    }
    stats.acked = producer.acked;
    stats
}

/// Every acknowledged record is at its offset, once and in order.
async fn check(brokers: &Brokers, stats: &[ClientStats]) {
    let all: Vec<String> = (1..=3).map(|id| brokers.bootstrap(id)).collect();
    for (partition, stats) in (0..).zip(stats) {
        let leader = confirmed_leader(&all, partition).await;
        let found = client::read_all(&leader, "t", partition, 0).await;
        let found: BTreeMap<i64, i32> = found
            .iter()
            .filter(|found| found.producer == stats.producer)
            .map(|f| (f.offset, f.number))
            .collect();
        assert!(stats.acked.len() > 5, "progress: {}", stats.acked.len());
        for (offset, number, _) in &stats.acked {
            assert_eq!(found.get(offset), Some(number), "partition {partition}, offset {offset}");
        }
        let numbers: Vec<i32> = found.values().copied().collect();
        assert!(numbers.windows(2).all(|pair| pair[0] + 1 == pair[1]), "partition {partition}: {numbers:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_stop_redirects_clients_without_loss() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", REPLICAS, &[("min.insync.replicas", "2")]).await;
    let load = Load::start(&brokers).await;
    assert!(brokers.at(1).stop().success());
    let stats = load.end().await;
    let observed: Vec<_> = stats.iter().map(|stats| (&stats.errors, stats.longest_gap)).collect();
    eprintln!("a graceful stop: {observed:?}");
    for stats in &stats {
        // Each client gets one redirection, from the broker that stops. No connection is cut and no request
        // repeated.
        let redirected = stats.errors.get("NotLeaderOrFollower").copied().unwrap_or_default();
        assert!(redirected >= 1 && redirected == stats.errors.values().sum::<u32>(), "{observed:?}");
    }
    check(&brokers, &stats).await;
    brokers.assert_no_errors_logged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_broker_delays_clients_briefly_without_loss() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", REPLICAS, &[("min.insync.replicas", "2")]).await;
    let load = Load::start(&brokers).await;
    brokers.kill(1);
    brokers.records_until("others lead", |r| all_led_without(1)(r) && r.len() == REPLICAS.len()).await;
    let stats = load.end().await;
    let observed: Vec<_> = stats.iter().map(|stats| (&stats.errors, stats.longest_gap)).collect();
    eprintln!("a kill: {observed:?}");
    check(&brokers, &stats).await;
    brokers.assert_no_errors_logged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_wrongly_declared_dead_registers_again_and_continues() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", REPLICAS, &[("min.insync.replicas", "2")]).await;
    let load = Load::start(&brokers).await;
    let pid = brokers.at(1).pid();
    for _ in 0..3 {
        let before = brokers.registrations().await[&1].0;
        brokers.delete_registration(1).await;
        eventually("it registers again", async || {
            brokers.registrations().await.get(&1).is_some_and(|(epoch, _)| *epoch > before)
        })
        .await;
        brokers
            .records_until("all are led and in sync", |records| {
                records.len() == REPLICAS.len()
                    && records.values().all(|record| record.leader.is_some() && record.isr.len() == 3)
            })
            .await;
    }
    let stats = load.end().await;
    let observed: Vec<_> = stats.iter().map(|stats| (&stats.errors, stats.longest_gap)).collect();
    eprintln!("declared dead three times: {observed:?}");
    check(&brokers, &stats).await;
    assert_eq!(brokers.at(1).pid(), pid, "the same process");
    brokers.assert_no_errors_logged();
}
