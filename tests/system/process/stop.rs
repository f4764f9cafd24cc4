//! SIGTERM: pending responses are sent, files are closed in order, the registration is deleted at once, and
//! the next start is fast.

use std::time::Duration;

use harness::client::{self, Producer};
use harness::etcd::Release;
use harness::{Broker, Etcd, directory, eventually, eventually_blocking};
use rustix::process::Signal;

use crate::process::{history, or_skip};

const REGISTRATION: &str = "/ketcd/dev/brokers/live/";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_under_load_sends_all_responses_and_next_start_is_clean() {
    let data = directory();
    let mut node = Broker::dev(data.path(), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 2, &[]).await;
    let mut running = Vec::new();
    for number in 0..4 {
        let mut producer = Producer::new(&bootstrap, "t", number % 2, 100).await;
        running.push(tokio::spawn(async move {
            // The broker stops and restarts during this loop, which causes the retries.
            while producer.retries == 0 {
                producer.send(5).await;
            }
            producer.send(5).await;
            producer
        }));
    }
    eventually("the load runs", async || node.metric("ketcd_broker_produced_records_total") > 1_000.0).await;
    let status = node.stop();
    assert_eq!(status.code(), Some(0), "{}", node.output());
    assert_eq!(node.lines_with(0, "were closed before their responses"), 0, "{}", node.output());
    assert!(data.path().join(".kafka_cleanshutdown").exists());

    node.start();
    assert!(!data.path().join(".kafka_cleanshutdown").exists(), "the marker is deleted at the start");
    let mut producers = Vec::new();
    for task in running {
        producers.push(task.await.unwrap());
    }
    for partition in 0..2 {
        let own: Vec<_> = producers.iter().filter(|producer| producer.partition == partition).collect();
        history::check(&own, &client::read_all(&bootstrap, "t", partition, 0).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parked_long_poll_does_not_delay_stop() {
    let data = directory();
    let mut node = Broker::dev(data.path(), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 1, &[]).await;
    let mut peer = client::connect(&bootstrap).await;
    let before = node.metric("ketcd_server_received_bytes_total");
    let parked =
        tokio::spawn(
            async move { client::fetch_numbered(&mut peer, "t", 0, 0, Duration::from_secs(600)).await },
        );
    eventually_blocking("the broker has the fetch", || {
        node.metric("ketcd_server_received_bytes_total") > before
    });
    assert!(!parked.is_finished());
    assert!(node.stop().success());
    let response = parked.await.unwrap().expect("an answer, not a cut connection");
    assert!(response.unwrap().0.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clean_stop_deletes_registration_at_once() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let settings = ["node.id=4", "cluster.name=dev"];
    let mut node = Broker::on_etcd(data.path(), &etcd.endpoint(), &settings).started();
    let key = format!("{REGISTRATION}4");
    let mut client = etcd.client().await;
    let first = client.get(key.clone(), None).await.unwrap();
    let first = first.kvs().first().expect("registered").create_revision();
    assert!(node.stop().success());
    let gone = client.get(key.clone(), None).await.unwrap();
    assert!(gone.kvs().is_empty(), "the registration is deleted before the lease expires");
    assert!(client.leases().await.unwrap().leases().is_empty(), "the lease is revoked");

    // A killed broker leaves its registration. The next start on the same disk replaces it without waiting
    // (rule B7).
    node.start();
    node.kill();
    // This wait is shorter than the lease.
    let from = node.line_count();
    node.spawn();
    node.wait_for_line(from, "broker serves");
    let now = client.get(key, None).await.unwrap();
    assert!(now.kvs()[0].create_revision() > first, "a new registration");
}

#[test]
fn stop_during_start_ends_the_process() {
    let data = directory();
    // An etcd that never responds, so that the start still waits when the signal arrives.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());
    let mut node = Broker::on_etcd(data.path(), &endpoint, &["node.id=1"]);
    node.spawn();
    eventually_blocking("the lock of the data directory", || data.path().join(".lock").exists());
    node.signal(Signal::TERM);
    node.wait();
}
