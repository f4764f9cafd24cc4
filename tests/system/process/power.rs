//! Power failures: data that had not reached the disk is lost. The disk is a separate file system that the
//! test shuts down.

use harness::client::{self, NumberedRecord, Producer};
use harness::disk::Disk;
use harness::{Broker, directory};

use crate::process::or_skip;

const BATCHES: i32 = 200;
const RECORDS: i32 = 5;

/// Writes to a topic with `configs`, cuts the power, and starts the broker again. Returns the remaining
/// records, and those after more writes and a second power failure. `None` if this machine cannot mount file
/// systems.
async fn after_power_failures(configs: &[(&str, &str)]) -> Option<[Vec<NumberedRecord>; 2]> {
    let folder = directory();
    let disk = or_skip(Disk::mount(&folder.path().join("disk"), "256M"))?;
    let mut node = Broker::dev_with_defaults(&folder.path().join("disk/data"), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 1, configs).await;
    let mut left = [Vec::new(), Vec::new()];
    let mut markers = Vec::new();
    for found in &mut left {
        // A new producer each time, because the last batch of the previous one may be lost.
        let mut producer = Producer::new(&bootstrap, "t", 0, 500).await;
        for _ in 0..BATCHES {
            producer.send(RECORDS).await;
        }
        disk.fail();
        node.kill();
        disk.replace();
        node.start();
        // If the high watermark had reached the disk, the log goes on from there, and only a new record leads
        // a reader over the gap.
        let mut marker = Producer::new(&bootstrap, "t", 0, 500).await;
        marker.send(1).await;
        markers.push(marker.id);
        *found = client::read_all(&bootstrap, "t", 0, 0).await;
        found.retain(|record| !markers.contains(&record.producer));
    }
    node.kill();
    Some(left)
}

fn numbers(found: &[NumberedRecord]) -> Vec<i32> {
    found.iter().map(|record| record.number).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_flushed_before_ack_survive_power_failure() {
    let Some([first, second]) = after_power_failures(&[("flush.messages", "1")]).await else { return };
    let sent: Vec<i32> = (0..BATCHES * RECORDS).collect();
    assert_eq!(numbers(&first), sent);
    assert_eq!(second[..first.len()], first);
    assert_eq!(numbers(&second[first.len()..]), sent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_failure_without_flushes_loses_only_last_records() {
    let Some([first, second]) = after_power_failures(&[]).await else { return };
    assert!(first.len() < (BATCHES * RECORDS) as usize, "the disk lost no data, so this run tests nothing");
    assert_eq!(numbers(&first), (0..first.len() as i32).collect::<Vec<_>>());
    assert_eq!(second[..first.len()], first, "records that survived the first failure survive the second");
    let after = &second[first.len()..];
    assert_eq!(numbers(after), (0..after.len() as i32).collect::<Vec<_>>());
}
