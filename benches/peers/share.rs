//! Members of a share group that work off one partition. Each fetch accepts the records of the one before, as
//! Kafka's client does by default. They do not look at the records, so they cost little.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use harness::client::share_member::{ACCEPT, ShareMember, acquired, from_earliest};
use harness::client::try_create_topic;
use ketcd::protocol::messages::share_fetch::RECORD_LIMIT;

use crate::cpu;
use crate::table::Figure;

/// Enough for 500 records. With the default of its client, 50 MiB, each fetch from a long log takes Apache
/// Kafka tens of milliseconds.
const FETCH_BYTES: i32 = 80 << 10;

const IDLE_TOPIC: &str = "share-without-records";

#[derive(Debug, Clone, Copy)]
pub struct Queue {
    pub topic: &'static str,
    pub members: usize,
    /// Records in a fetch: exactly one, or this many and the rest of their batch.
    pub records: i32,
    /// Partitions of another topic that each member fetches too. They have no records.
    pub idle: i32,
}

impl Queue {
    /// The records that the topic needs. A load ends early when it has read most of them.
    pub const fn topic_records(self) -> i64 {
        if self.records == 1 { 1_000_000 } else { 10_000_000 }
    }

    /// Reads the topic from its start in a new group: once without measuring, and once more.
    pub fn measure(self, title: &str, address: &str, data: &Path, seconds: u32) -> Vec<Figure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let run = || {
            let mut members = runtime.block_on(self.join(address));
            let begun = Instant::now();
            let until = begun + Duration::from_secs(seconds.into());
            let work = || {
                (
                    runtime.block_on(join_all(members.iter_mut().map(|member| self.work(member, until)))),
                    begun.elapsed(),
                )
            };
            let done = cpu::of_others(data, work);
            runtime.block_on(join_all(members.into_iter().map(ShareMember::close)));
            done
        };
        run();
        let ((worked, elapsed), cpu_seconds) = run();
        let records = worked.iter().map(|(records, _)| *records).sum::<i64>() as f64;
        let mut times: Vec<Duration> = worked.into_iter().flat_map(|(_, times)| times).collect();
        times.sort_unstable();
        let percentile = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1e6;
        let figure = |what: &str, unit, value| Figure::new(&format!("{title}: {what}"), unit, value);
        vec![
            figure("records", "1,000/s", records / 1e3 / elapsed.as_secs_f64()),
            figure("CPU", "us/record", cpu_seconds * 1e6 / records),
            figure("fetch p50", "us", percentile(50)),
            figure("fetch p99", "us", percentile(99)),
        ]
    }

    async fn join(self, address: &str) -> Vec<ShareMember> {
        static GROUPS: AtomicU32 = AtomicU32::new(0);
        let group = format!("queue-{}", GROUPS.fetch_add(1, Ordering::Relaxed));
        from_earliest(address, &group).await;
        let join = async |number| ShareMember::join(address, &group, &format!("m{number}"), self.topic).await;
        let mut members = join_all((0..self.members).map(join)).await;
        if self.idle > 0 {
            try_create_topic(address, IDLE_TOPIC, self.idle, &[]).await.ok();
            let topic = ShareMember::join(address, &group, "idle", IDLE_TOPIC).await.topic;
            for member in &mut members {
                member.add_partitions(topic, self.idle).await;
            }
        }
        // Opens the sessions, and waits until the leader has loaded the share partition.
        for member in &mut members {
            let mut got = Vec::new();
            while got.is_empty() {
                got = acquired(
                    &member.fetch_with(|request| (request.max_wait_ms, request.max_records) = (100, 1)).await,
                );
            }
            for (offsets, _) in got {
                member.acknowledge(offsets, ACCEPT).await;
            }
        }
        members
    }

    /// The number of records that were accepted, and the time of each fetch.
    async fn work(self, member: &mut ShareMember, until: Instant) -> (i64, Vec<Duration>) {
        let mut records = 0;
        let mut times = Vec::new();
        let mut got = Vec::new();
        let records_max = self.topic_records() * 9 / 10 / i64::try_from(self.members).expect("a few");
        while Instant::now() < until && records < records_max {
            let mut request =
                member.request(got.iter().map(|(offsets, _)| std::ops::Range::clone(offsets)), ACCEPT);
            request.max_wait_ms = 500;
            request.max_records = self.records;
            if self.records == 1 {
                request.acquire_mode = RECORD_LIMIT;
            }
            request.max_bytes = FETCH_BYTES;
            let begun = Instant::now();
            let response = member.peer.call(&request).await.expect("an answer");
            times.push(begun.elapsed());
            let mut partitions = response.topics.iter().flat_map(|(_, partitions)| partitions);
            assert!(
                response.error.is_none()
                    && partitions.all(|it| it.error.is_none() && it.acknowledge_error.is_none())
            );
            records += got.iter().map(|(offsets, _)| offsets.end - offsets.start).sum::<i64>();
            got = acquired(&response);
        }
        // They would hold back the others.
        for (offsets, _) in got {
            member.acknowledge(offsets, ACCEPT).await;
        }
        (records, times)
    }
}
