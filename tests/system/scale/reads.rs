//! Reads of what is not in the page cache.

use std::time::{Duration, Instant};

use harness::client::list_offset;
use harness::page_cache::cached_bytes;
use harness::pause;

use super::node::{INDEXED_RECORD, LARGE_RECORD, Node};
use super::run::{at_two_sizes, extrapolate, print_time};
use super::{KIB, MIB, reference};

#[test]
fn data_threads_do_not_read_recent_records_from_the_disk() {
    const DATA_THREADS: &str = "ketcd-data";

    at_two_sizes(2, "MiB in each of 4 logs", async |run| {
        let node = Node::start(run, &[]);
        let mut topic = node.create("recent", 4, LARGE_RECORD, &[]).await;
        topic.append_bytes(run.size * MIB).await;
        // The pages of the program would count too, if a data thread were the first to need them.
        std::fs::read(format!("/proc/{}/exe", node.broker.pid())).unwrap();

        // The broker takes for granted that the writes of the last second are in memory.
        node.pass_seconds(2).await;
        node.evict();
        assert!(node.cached_records(&topic) < run.size * MIB, "the records were not evicted");

        let before = node.broker.read_bytes_of_threads(DATA_THREADS);
        let begun = Instant::now();
        topic.read_from(0).await;
        print_time("reading all", begun.elapsed());
        run.count_bytes("read by data threads", node.broker.read_bytes_of_threads(DATA_THREADS) - before, 0);
    });
}

#[test]
fn first_lookup_by_time_reads_at_most_a_page_of_each_skipped_segment() {
    const ENTRIES: usize = 1000;

    at_two_sizes(2, "skipped segments", async |run| {
        let mut node = Node::start(run, &[]);
        let mut topic = node.create_rolling("timed", 1, ENTRIES).await;
        topic.append(run.size * ENTRIES + ENTRIES / 2).await;
        node.restart_cold(&topic).await;

        let last = topic.end - 1;
        let mut peer = node.broker.peer().await;
        let begun = Instant::now();
        let (_, _, found, _) = list_offset(&mut peer, &topic.name, 0, topic.timestamp_of(last)).await;
        print_time("the lookup", begun.elapsed());
        assert_eq!(found, last);

        let mut read = 0;
        for suffix in [".log", ".index", ".timeindex"] {
            read +=
                node.files(&topic, suffix)[..run.size].iter().map(|file| cached_bytes(file)).sum::<usize>();
        }
        let budget = run.size * 4 * KIB;
        run.count_bytes("read of their files", read, budget);

        let each = extrapolate(read, budget, ENTRIES, reference::SEGMENT_ENTRIES) / run.size;
        run.print_reference(&format!("{} for all logs", reference::time_to_read(each * reference::SEGMENTS)));
    });
}

/// A new replica fetches its cold partitions together with the live ones, whose writes wait for each
/// response.
#[test]
fn fetch_of_many_cold_partitions_does_not_wait_for_each() {
    /// This is longer than the 50 ms for which a response waits for cold partitions.
    const READ_TIME: Duration = Duration::from_millis(60);
    /// The first partition uses that time up. It needs one read to find its batch, and one for the records.
    const BUDGET: usize = 2;

    at_two_sizes(6, "cold partitions", async |run| {
        let mut node = Node::start(run, &[]);
        let mut topic = node.create("cold", run.size, INDEXED_RECORD, &[]).await;
        topic.append(3).await;
        node.restart_cold(&topic).await;
        // This opens the logs, so that only their records are left to read.
        topic.append(1).await;
        node.evict();

        node.volume.forget_calls();
        let mut hold = node.volume.hold("read");
        let fetch = node.send(&topic.fetch_at(0).with_max_wait_ms(500));

        let mut reads = 0;
        while !node.answers_before(&fetch, "read") {
            pause(READ_TIME).await;
            node.volume.forget_calls();
            hold.complete_waiting();
            reads += 1;
        }
        assert!(reads > 0, "the response has not waited for a read");
        run.count("reads in a row that the response waits for", reads, BUDGET);
    });
}
