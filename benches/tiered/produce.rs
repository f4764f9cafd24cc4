//! A producer at a fixed rate writes in turns to a tiered topic and to another one of the same broker. Both
//! keep as much on the disk.
//!
//! The CPU time is that of the broker's process, until all sealed segments have left the disk. It lacks that
//! of the S3 server, but has the writes into a folder. The S3 server stands for one on another machine, so it
//! runs only where a processor is idle.

use std::time::Duration;

use harness::{Bucket, process};

use crate::setup::{Plan, Setup};
use crate::table::Table;
use crate::topic::{RECORD_BYTES, Shape, Topic};
use crate::{MIB, Options};

/// 800 requests of 64 KiB a second.
const LOAD: &str = "--rate 800 --batch-bytes 65536";
const TITLE: &str = "produce at 52 MB/s";

pub async fn measure(options: &Options, table: &mut Table) {
    let shape = Shape::tiered(options.segment_bytes(32 * MIB));
    for subject in options.subjects() {
        let setup = Plan { uses_proxy: false, ..Plan::of(subject) }.start();
        setup.bucket.iter().for_each(lower_priority);
        let plain = Topic::create(&setup, "plain", Shape { is_tiered: false, ..shape }).await;
        let tiered = Topic::create(&setup, "tiered", shape).await;
        // A JVM compiles its code after thousands of requests.
        plain.perf(&format!("produce --batch-bytes 4096 --duration {:?}", options.seconds(3)));
        plain.until_evicted().await;
        run(&setup, &tiered, options.seconds(3)).await;
        for _ in 0..options.rounds {
            let off = run(&setup, &plain, options.seconds(5)).await;
            let on = run(&setup, &tiered, options.seconds(5)).await;
            let figures = [("p99", "us", "at most 1.2"), ("CPU", "CPU-s/GB", "at most 1.5")];
            for ((what, unit, aim), (off, on)) in figures.into_iter().zip(off.into_iter().zip(on)) {
                table.add(subject, &format!("{TITLE}: {what} with tiering off, {unit}"), off);
                table.add(subject, &format!("{TITLE}: {what} with tiering on, {unit}"), on);
                table.add_with_aim(subject, &format!("{TITLE}: {what}, on / off"), on / off, aim);
            }
        }
    }
}

fn lower_priority(bucket: &Bucket) {
    let pid = bucket.server().pid().to_string();
    let status = process::command("chrt").args(["--all-tasks", "--idle", "--pid", "0", &pid]).status();
    assert!(status.expect("chrt starts").success());
}

/// Returns the 99th percentile in microseconds, and the CPU seconds per GB.
async fn run(setup: &Setup, topic: &Topic, duration: Duration) -> [f64; 2] {
    setup.write_back();
    let before = setup.cpu_seconds();
    let report = topic.perf(&format!("produce {LOAD} --record-size {RECORD_BYTES} --duration {duration:?}"));
    topic.until_evicted().await;
    [report.number("/latency_us/p99"), (setup.cpu_seconds() - before) / (report.number("/bytes") / 1e9)]
}
