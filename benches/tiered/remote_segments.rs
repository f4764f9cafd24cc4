//! The broker's CPU time for a round and for lookups, in a partition with some remote segments and in one
//! with ten times as many.
//!
//! A remote segment is one small record, and log and store are in memory: so the list of remote segments is
//! as large a part of the cost as it can be. A round includes the request that seals a segment, and those
//! that ask whether it is evicted. Each lookup is the first one in its remote segment.

use std::time::{Duration, Instant};

use harness::client::{self, batch_at, fetch_partition, fetch_request, list_offset};
use harness::load::tiers::EARLIEST_LOCAL;
use harness::{TIMEOUT, directory_in_memory, pause};
use ketcd::client::BrokerConn;

use crate::Options;
use crate::setup::{Plan, Setup, Subject};
use crate::table::Table;

const TOPIC: &str = "tiered";
/// Two records do not fit into a segment.
const CONFIGS: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("internal.segment.bytes", "1024"), ("local.retention.bytes", "1")];
const VALUE_BYTES: usize = 600;
/// The most segments on the disk while the partition is filled.
const SEGMENTS_MAX: i64 = 200;
const ROUND_INTERVAL: Duration = Duration::from_millis(10);

pub async fn measure(options: &Options, table: &mut Table) {
    let subject = Subject::KetcdFolder;
    let few = options.scaled(1000).cast_signed();
    let of_few = costs(few, few / 10).await;
    let of_many = costs(10 * few, few / 10).await;
    for (index, what) in ["a round", "a lookup by time", "a fetch"].into_iter().enumerate() {
        table.add(subject, &format!("{what} with {few} remote segments, CPU-us"), of_few[index]);
        table.add(subject, &format!("{what} with {} remote segments, CPU-us", 10 * few), of_many[index]);
        table.add_with_aim(
            subject,
            &format!("{what}: more / fewer"),
            of_many[index] / of_few[index],
            "about 1",
        );
    }
}

/// CPU microseconds of a round, a lookup by time and a fetch: each the mean of so many `times`.
async fn costs(remote_segments: i64, times: i64) -> [f64; 3] {
    let settings = vec![format!("remote.log.manager.task.interval.ms={}", ROUND_INTERVAL.as_millis())];
    let setup = Plan { settings, data: directory_in_memory(), ..Plan::of(Subject::KetcdFolder) }.start();
    client::create_topic(&setup.broker().bootstrap(), TOPIC, 1, &CONFIGS).await;
    let mut partition = Partition {
        peer: setup.broker().peer().await,
        end: 0,
        first_timestamp: client::now_ms() - 2 * remote_segments,
    };
    // The measured rounds add remote segments too.
    let filled = remote_segments - times / 2;
    while partition.end < filled {
        partition.add_remote_segments(SEGMENTS_MAX.min(filled - partition.end)).await;
    }
    let step = remote_segments / times;
    [
        mean_cpu(&setup, times, async |_| partition.add_remote_segments(1).await).await,
        mean_cpu(&setup, times, async |number| partition.look_up(number * step).await).await,
        mean_cpu(&setup, times, async |number| partition.fetch(number * step + step / 2).await).await,
    ]
}

async fn mean_cpu(setup: &Setup, times: i64, mut work: impl AsyncFnMut(i64)) -> f64 {
    let before = setup.cpu_seconds();
    for number in 0..times {
        work(number).await;
    }
    (setup.cpu_seconds() - before) * 1e6 / times as f64
}

/// Its records are one millisecond apart.
struct Partition {
    peer: BrokerConn,
    end: i64,
    first_timestamp: i64,
}

impl Partition {
    /// Writes records, and waits until all but the last one are evicted.
    async fn add_remote_segments(&mut self, count: i64) {
        for _ in 0..count {
            let batch = batch_at(&[(self.first_timestamp + self.end, &"x".repeat(VALUE_BYTES))]);
            assert_eq!(client::produce(&mut self.peer, TOPIC, 0, batch).await.error_code, 0);
            self.end += 1;
        }
        let begun = Instant::now();
        loop {
            pause(2 * ROUND_INTERVAL).await;
            if list_offset(&mut self.peer, TOPIC, 0, EARLIEST_LOCAL).await.2 >= self.end - 1 {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT, "the records are not evicted");
        }
    }

    async fn look_up(&mut self, offset: i64) {
        let (error, _, found, _) = list_offset(&mut self.peer, TOPIC, 0, self.first_timestamp + offset).await;
        assert_eq!((error, found), (0, offset));
    }

    async fn fetch(&mut self, offset: i64) {
        let request = fetch_request(TOPIC, vec![fetch_partition(0, offset)]).with_max_wait_ms(60_000);
        let response = self.peer.call_at(&request, 12).await.expect("a response");
        let records = client::records_of(response.responses[0].partitions[0].records.as_ref());
        assert_eq!(records.first().map(|record| record.offset), Some(offset));
    }
}
