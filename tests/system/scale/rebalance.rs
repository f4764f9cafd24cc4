//! Rebalances and drains on disks that are nearly full.

use std::path::Path;

use harness::client::{self, UniformTopic, assigned_topic};
use harness::disk::MemoryDisk;
use harness::{eventually, skip};

use super::MIB;
use super::run::{at_two_sizes, joined};

const PERCENT_MAX: usize = 60;

async fn fill(addresses: &[String], id: i32, name: &str, partitions: usize, bytes: usize) {
    client::create_on(addresses, assigned_topic(name, &vec![&[id][..]; partitions])).await;
    let mut topic = UniformTopic::open(&addresses[id as usize - 1], name, partitions as i32, 20_000).await;
    topic.append_bytes(bytes / partitions).await;
}

fn used_percent(disk: &Path) -> usize {
    let space = rustix::fs::statvfs(disk).unwrap();
    (100 - space.f_bavail * 100 / space.f_blocks) as usize
}

#[test]
fn rebalance_and_drain_fill_no_disk() {
    at_two_sizes(4, "small partitions", async |run| {
        let Ok(first) = MemoryDisk::mount("200m") else {
            return skip("small disks need root");
        };
        let second = MemoryDisk::mount("200m").unwrap();
        let settings = [
            &format!("replica.replacement.disk.percent={PERCENT_MAX}"),
            "delete.undo.ms=0",
            "log.segment.delete.delay.ms=0",
        ];
        let brokers =
            [(1, &first), (2, &second)].map(|(id, disk)| run.broker_in(disk.path(), id, &settings).started());
        let addresses = joined(&brokers).await;
        fill(&addresses, 1, "large", 1, 110 * MIB).await;
        fill(&addresses, 2, "small", run.size, 50 * MIB).await;

        let rebalanced = brokers[0].run(&["cluster", "rebalance", "--wait"]).ok();
        for part in ["stay uneven", "BEFORE", "no disk has room for", "small"] {
            assert!(rebalanced.contains(part), "{rebalanced}");
        }

        let drain = ["cluster", "drain", "2", "--replicas", "--wait"];
        let failed = brokers[0].run(&drain);
        assert!(failed.code == 1 && failed.stderr.contains("such as small-"), "{}", failed.stderr);
        run.count("percent of the fuller disk", used_percent(first.path()), PERCENT_MAX);
        eventually("health names the drain", async || brokers[0].run(&["cluster", "health"]).code != 0).await;

        brokers[0].run(&["topic", "delete", "large", "--yes"]).ok();
        eventually("the drain continues when there is room", async || brokers[0].run(&drain).code == 0).await;
    });
}
