//! Offset commits: commits per second, their CPU cost, and how long the broker takes to load a million of
//! them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use harness::groups::{self, commit, group, passes};
use harness::measure::{Measurement, create, ms, start_broker};
use harness::{Broker, TIMEOUT};
use ketcd::client::BrokerConn;
use ketcd::client::messages::OffsetFetchRequest;
use ketcd::client::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ketcd::types::Clock;

use crate::PARTITIONS;

const CONNECTIONS: usize = 64;
const RUN_TIME: Duration = Duration::from_secs(5);
/// The number of commits per partition that are loaded.
const ROUNDS: i64 = 1000;

/// The results of each run.
pub struct Rates {
    pub per_second: Vec<f64>,
    pub per_cpu_second: Vec<f64>,
}

/// Each connection is a standalone consumer with its own group, and has one commit in flight.
pub async fn rate(broker: &Broker, clock: &Clock, runs: usize) -> Rates {
    let mut rates = Rates { per_second: Vec::new(), per_cpu_second: Vec::new() };
    for _ in 0..runs {
        let count = Arc::new(AtomicU64::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = Vec::new();
        for place in 0..CONNECTIONS {
            let mut peer = broker.peer().await;
            let count = Arc::clone(&count);
            let stop = Arc::clone(&stop);
            tasks.push(tokio::spawn(async move {
                let name = format!("commits-{place}");
                let mut offset = 0;
                while !stop.load(Ordering::Relaxed) {
                    offset += 1;
                    commit(&mut peer, &name, 0..1, offset).await;
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }));
        }
        let begun = clock.moment();
        let cpu_before = broker.cpu_time().as_secs_f64();
        let before = count.load(Ordering::Relaxed);
        tokio::time::sleep(RUN_TIME).await;
        let committed = (count.load(Ordering::Relaxed) - before) as f64;
        rates.per_second.push(committed / (clock.moment() - begun).as_secs_f64());
        rates.per_cpu_second.push(committed / (broker.cpu_time().as_secs_f64() - cpu_before));
        stop.store(true, Ordering::Relaxed);
        for task in tasks {
            task.await.expect("it ends");
        }
    }
    rates
}

/// Commits a million offsets of one group and restarts the broker. Measures the time until it returns the
/// offsets.
pub async fn load(clock: &Clock) -> Measurement {
    let data = tempfile::tempdir().unwrap();
    let mut broker = start_broker(data.path(), &[]);
    let mut peer = broker.peer().await;
    create(&mut peer, groups::TOPIC, PARTITIONS).await;
    groups::find_coordinator(&mut peer).await;
    for round in 0..ROUNDS {
        commit(&mut peer, "load", 0..PARTITIONS, round).await;
    }
    broker.stop();
    let mut runs = Vec::new();
    for _ in 0..3 {
        let mut broker = start_broker(data.path(), &[]);
        let mut peer = broker.peer().await;
        let begun = clock.moment();
        while !fetch(&mut peer, "load").await {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        runs.push(ms(clock.moment() - begun));
        broker.stop();
    }
    Measurement { name: "1,000,000 commits loaded after a restart, first answer", unit: "ms", runs }
}

/// Whether the broker returns the offsets of the last round.
async fn fetch(peer: &mut BrokerConn, name: &str) -> bool {
    let asked = OffsetFetchRequestGroup::default().with_group_id(group(name)).with_topics(None);
    let request = OffsetFetchRequest::default().with_groups(vec![asked]);
    let response = peer.call_within(&request, 8, TIMEOUT).await.expect("an answer");
    let group = response.groups.first().expect("as asked");
    if group.error_code != 0 {
        assert!(passes(group.error_code), "fetch: error {}", group.error_code);
        return false;
    }
    let offsets = group.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.committed_offset);
    assert!(offsets.into_iter().all(|offset| offset == ROUNDS - 1), "the last commit counts");
    true
}
