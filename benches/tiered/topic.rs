//! A topic with one replica, which `ketcd perf` writes and reads.

use std::time::Duration;

use harness::client::{self, list_offset};
use harness::load::tiers::EARLIEST_LOCAL;
use harness::{Wait, measure, process};
use serde_json::Value;

use crate::setup::Setup;

pub const RECORD_BYTES: u64 = 1000;
/// What ListOffsets takes in the place of a time.
const LATEST: i64 = -1;

#[derive(Clone, Copy)]
pub struct Shape {
    pub is_tiered: bool,
    pub partitions: i32,
    pub segment_bytes: u64,
    /// What a partition keeps on the disk; `None`: everything. Without tiering, the rest is deleted.
    pub local_bytes: Option<u64>,
}

impl Shape {
    /// One partition, of which only the active segment stays on the disk.
    pub const fn tiered(segment_bytes: u64) -> Self {
        Self { is_tiered: true, partitions: 1, segment_bytes, local_bytes: Some(1) }
    }
}

pub struct Topic {
    pub name: &'static str,
    shape: Shape,
    brokers: [String; 1],
}

/// The output of `ketcd perf`.
pub struct Report(Value);

impl Report {
    pub fn number(&self, path: &str) -> f64 {
        self.0.pointer(path).and_then(Value::as_f64).expect("a number of ketcd perf")
    }
}

impl Topic {
    pub async fn create(setup: &Setup, name: &'static str, shape: Shape) -> Self {
        let local_bytes = shape.local_bytes.map_or("-1".to_owned(), |bytes| bytes.to_string());
        let configs = [
            ("remote.storage.enable", &*shape.is_tiered.to_string()),
            ("segment.bytes", &shape.segment_bytes.to_string()),
            (if shape.is_tiered { "local.retention.bytes" } else { "retention.bytes" }, &local_bytes),
        ];
        let brokers = [setup.broker().bootstrap()];
        client::create_on(&brokers, client::new_topic(name, shape.partitions, 1, &configs)).await;
        Self { name, shape, brokers }
    }

    /// Runs `ketcd perf` on this topic.
    pub fn perf(&self, arguments: &str) -> Report {
        let mut command = process::command(measure::program());
        command.arg("perf").args(arguments.split_whitespace());
        command.args([
            "--topic",
            self.name,
            "-b",
            &self.brokers[0],
            "-o",
            "json",
            "--warmup",
            "0s",
            "--timeout",
            "60s",
        ]);
        let output = command.output().expect("ketcd starts");
        assert!(output.status.success(), "{command:?} failed:\n{}", String::from_utf8_lossy(&output.stderr));
        Report(serde_json::from_slice(&output.stdout).expect("a report of ketcd perf"))
    }

    /// Writes about so many bytes to each partition. Returns [`Topic::until_evicted`].
    pub async fn fill(&self, bytes: u64) -> Vec<i64> {
        let partitions = self.shape.partitions;
        let records = bytes / RECORD_BYTES * partitions as u64;
        // With one request in flight, no partition gets far ahead of the others.
        let inflight = if partitions > 1 { 1 } else { 5 };
        self.perf(&format!(
            "produce --record-size {RECORD_BYTES} --records {records} --connections {partitions} --inflight \
             {inflight}"
        ));
        self.until_evicted().await
    }

    /// Waits until the disk has only what the topic keeps there. Returns the first local offset of each
    /// partition.
    pub async fn until_evicted(&self) -> Vec<i64> {
        let kept =
            self.shape.local_bytes.map_or(u64::MAX, |bytes| bytes + self.shape.segment_bytes) / RECORD_BYTES;
        let wait = Wait::until(&format!("{} leaves the disk", self.name)).times(5);
        let mut starts = Vec::new();
        for partition in 0..self.shape.partitions {
            let mut leader =
                client::connect(&client::elected(&self.brokers, self.name, partition).await).await;
            loop {
                let (_, _, start, _) = list_offset(&mut leader, self.name, partition, EARLIEST_LOCAL).await;
                let (_, _, end, _) = list_offset(&mut leader, self.name, partition, LATEST).await;
                if start >= 0 && (start..=start + kept.cast_signed()).contains(&end) {
                    starts.push(start);
                    break;
                }
                wait.again(format!("partition {partition} has {start} to {end}")).await;
                // These requests count for the broker's CPU time.
                harness::pause(Duration::from_millis(50)).await;
            }
        }
        starts
    }
}
