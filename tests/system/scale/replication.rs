//! The threads and the connections of followers.

use std::time::Duration;

use harness::client::{self, UniformTopic, assigned_topic, new_topic};

use super::node::{LARGE_RECORD, Node};
use super::run::{at_two_sizes, joined};

#[test]
fn replication_is_spread_over_threads() {
    at_two_sizes(10, "MB on three brokers with 16 data threads", async |run| {
        let brokers = [1, 2, 3].map(|id| run.broker(id, &["data.threads=16"]));
        client::create_on(&joined(&brokers).await, new_topic("even", 48, 3, &[])).await;

        let load = format!(
            "perf produce --topic even --acks all --connections 48 --batch-bytes 65536 --warmup 0s \
             --records {}",
            run.size * 1000
        );
        let before = brokers[0].cpu_times_of_threads();
        brokers[0].run(&load.split(' ').collect::<Vec<_>>()).ok();

        let mut times = brokers[0].cpu_times_of_threads();
        times.iter_mut().for_each(|(thread, time)| *time -= before.get(thread).copied().unwrap_or_default());
        let (busiest, most) = times.iter().max_by_key(|(_, time)| **time).unwrap();
        let percent = 100.0 * most.div_duration_f64(times.values().sum::<Duration>());
        println!("    the busiest thread, {busiest}, has {percent:.1} % of the CPU time");

        let working =
            times.iter().filter(|(thread, time)| thread.ends_with("fetcher") && !time.is_zero()).count();
        run.count("threads without work, of the 8 that should fetch", 8 - working, 4);
    });
}

#[test]
fn copies_that_wait_for_the_disk_do_not_delay_other_writes() {
    const WRITES: usize = 20;

    at_two_sizes(2, "partitions that are copied", async |run| {
        let mut leader = Node::start(run, &["replica.lag.time.max.ms=600000"]);
        let mut old = leader.create("old", run.size, LARGE_RECORD, &[]).await;
        old.append(2).await;
        leader.restart_cold(&old).await;
        // This opens the logs, so that only their records are left to read.
        old.append(1).await;
        leader.evict();

        let follower = run.broker(2, &["replica.socket.timeout.ms=600000"]);
        let both = [leader.broker.bootstrap(), follower.bootstrap()];
        client::until_all(&both, "old", "each broker shows the other", |view| view.brokers.len() == 2).await;
        client::create_on(&both, assigned_topic("live", &[&[1, 2]])).await;
        let mut live = UniformTopic::open(&both[0], "live", 1, 1).await;
        live.append(1).await;

        leader.volume.forget_calls();
        let hold = leader.volume.hold("read");
        follower.run(&["topic", "reassign", "old", "-r", "2"]).ok();
        leader.wait_until_held("read");
        live.append(WRITES).await;
        run.count("replicas that have left the ISR", 2 - client::in_sync(&both[0], "live", 0).await.len(), 0);
        run.count("connections that were given up", follower.lines_with(0, "a leader does not respond"), 0);

        drop(hold);
        client::until_in_sync(&both, "old").await;
        old.append(1).await;
    });
}
