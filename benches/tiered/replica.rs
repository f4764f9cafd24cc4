//! A partition gets a second replica: the time from the reassignment until the metadata has it in sync. Each
//! run has new brokers.
//!
//! The leader's records are in the page cache, as far as they fit. The local part is up to one segment larger
//! than its limit.

use std::time::{Duration, Instant};

use harness::{TIMEOUT, client, pause};
use ketcd::client::requests::topics::reassign;

use crate::setup::{Plan, Subject};
use crate::table::Table;
use crate::topic::{Shape, Topic};
use crate::{MIB, Options};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub async fn measure(options: &Options, table: &mut Table) {
    let bytes = options.scaled(10_000_000_000);
    let local = options.scaled(256_000_000);
    let tiered = Shape { local_bytes: Some(local), ..Shape::tiered(options.segment_bytes(64 * MIB)) };
    let plain = Shape { is_tiered: false, local_bytes: None, ..tiered };
    let title = format!("new replica of {} GB", bytes as f64 / 1e9);
    // A new replica reads one small object, so the kind of store matters little.
    for subject in options.subjects().filter(|subject| *subject != Subject::KetcdS3) {
        let off = add_replica(subject, plain, bytes).await;
        table.add(subject, &format!("{title}: in sync with tiering off, s"), off);
        let on = add_replica(subject, tiered, bytes).await;
        table.add(subject, &format!("{title}: with {} MB local, s", local as f64 / 1e6), on);
        table.add_with_aim(subject, &format!("{title}: on / off"), on / off, "at most 0.1");
    }
}

/// Returns seconds.
async fn add_replica(subject: Subject, shape: Shape, bytes: u64) -> f64 {
    let setup = Plan { nodes: 2, ..Plan::of(subject) }.start();
    let topic = Topic::create(&setup, "copied", shape).await;
    topic.fill(bytes).await;
    setup.write_back();
    let mut peer = setup.broker().peer().await;
    let view = client::ask_on(&mut peer, topic.name).await.expect("metadata");
    let mut replicas: Vec<i32> = view.brokers.keys().copied().collect();
    replicas.sort_by_key(|id| *id != view.partitions[&0].leader);
    let begun = Instant::now();
    let errors =
        reassign(&mut peer, topic.name, vec![(0, Some(replicas))], "added").await.expect("an answer");
    assert!(errors.is_empty(), "{errors:?}");
    while client::ask_on(&mut peer, topic.name).await.expect("metadata").partitions[&0].isr.len() < 2 {
        assert!(begun.elapsed() < TIMEOUT * 5, "the replica does not get in sync");
        pause(POLL_INTERVAL).await;
    }
    begun.elapsed().as_secs_f64()
}
