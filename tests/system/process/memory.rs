//! Memory that the kernel counts for a broker.

use harness::client::{self, Producer};
use harness::{Broker, directory, eventually_blocking};

/// The broker unmaps pages if more are mapped than this (`log/manager/housekeeping.rs`).
const MAPPED_BYTES_MAX: u64 = 64 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_consumers_read_do_not_stay_mapped() {
    let folder = directory();
    let node = Broker::dev(folder.path(), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 1, &[("segment.bytes", "16777216")]).await;
    let mut producer = Producer::new(&bootstrap, "t", 0, 100_000).await;
    for _ in 0..100 {
        producer.send(9).await;
    }
    assert_eq!(client::read_all(&bootstrap, "t", 0, 0).await.len(), 900);
    let mapped = || mapped_log_bytes(node.pid());
    eventually_blocking("pages are unmapped", || mapped() < MAPPED_BYTES_MAX);
}

/// Resident bytes of mapped segments.
fn mapped_log_bytes(pid: u32) -> u64 {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/smaps")).unwrap();
    let mut is_log = false;
    let mut kib = 0;
    for line in maps.lines() {
        if let Some(size) = line.strip_prefix("Rss:") {
            let size: u64 = size.trim().trim_end_matches(" kB").parse().unwrap();
            kib += if is_log { size } else { 0 };
        } else if line.split_whitespace().next().is_some_and(|first| first.contains('-')) {
            is_log = line.ends_with(".log");
        }
    }
    kib * 1024
}
