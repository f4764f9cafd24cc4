//! The heap and the page tables.

use harness::client::{build, now_ms};
use harness::eventually;
use ketcd::protocol::records::BatchBuilder;

use super::node::{INDEX_EACH_BATCH, LARGE_RECORD, Node};
use super::run::{at_two_sizes, extrapolate};
use super::{KIB, MIB, reference};

const HEAP: &str = "RssAnon";
const PAGE_TABLES: &str = "VmPTE";

const OPEN_LOG_BYTES: usize = 16 * KIB;
const SEALED_SEGMENT_BYTES: usize = KIB;
/// Linux reports only the sum of all page tables, and the stacks and buffers of a read need some too.
const OTHER_PAGE_TABLES: usize = 192 * KIB;
/// The time that the broker has to free memory.
const FREED_WITHIN_SECONDS: usize = 30;

/// A figure of the broker's memory before the work that is measured.
struct Baseline {
    figure: &'static str,
    bytes: usize,
}

impl Baseline {
    fn take(node: &Node, figure: &'static str) -> Self {
        node.broker.wait_until_asleep();
        Self { figure, bytes: node.broker.memory_bytes(figure) }
    }

    /// The growth since then, as soon as it is within the budget, or else after [`FREED_WITHIN_SECONDS`].
    async fn lasting_growth(&self, node: &Node, budget: usize, mut meanwhile: impl AsyncFnMut()) -> usize {
        let last = node.seconds() + FREED_WITHIN_SECONDS;
        eventually("housekeeping goes on", async || {
            meanwhile().await;
            let is_late = node.seconds() > last;
            let growth = node.broker.memory_bytes(self.figure).saturating_sub(self.bytes);
            (growth <= budget || is_late).then_some(growth)
        })
        .await
    }
}

#[test]
fn heap_does_not_grow_with_active_segments() {
    const LOGS: usize = 100;
    const BUDGET: usize = LOGS * OPEN_LOG_BYTES;

    at_two_sizes(250, "index entries in each of 100 logs", async |run| {
        let mut node = Node::start(run, &[]);
        let mut topic = node.create("active", LOGS, 1, &[INDEX_EACH_BATCH]).await;
        topic.append(10).await;
        let baseline = Baseline::take(&node, HEAP);

        topic.append(run.size).await;
        let written = baseline.lasting_growth(&node, BUDGET, async || ()).await;
        run.count_bytes("more heap after the writes", written, BUDGET);

        node.broker.kill();
        node.broker.start();
        topic.until_served().await;
        let recovered = baseline.lasting_growth(&node, BUDGET, async || ()).await;
        run.count_bytes("more heap after a kill and a start", recovered, BUDGET);

        let bytes = extrapolate(written.max(recovered), BUDGET, run.size, reference::SEGMENT_ENTRIES / 2);
        run.print_reference(&format!("{} MiB for active segments", bytes / LOGS * reference::LOGS / MIB));
    });
}

#[test]
fn heap_does_not_grow_with_the_indexes_of_sealed_segments() {
    const LOGS: usize = 50;
    const ENTRIES: usize = 250;

    at_two_sizes(2, "sealed segments in each of 50 logs", async |run| {
        let node = Node::start(run, &[]);
        let mut topic = node.create_rolling("sealed", LOGS, ENTRIES).await;
        // The first rolls start threads, whose memory is not that of segments.
        topic.append(ENTRIES + ENTRIES / 2).await;
        node.pass_seconds(1).await;
        let baseline = Baseline::take(&node, HEAP);

        topic.append(run.size * ENTRIES).await;
        let segments = run.size * LOGS;
        assert!(node.files(&topic, ".log").len() > segments);

        let budget = LOGS * OPEN_LOG_BYTES + segments * SEALED_SEGMENT_BYTES;
        let growth = baseline.lasting_growth(&node, budget, async || ()).await;
        run.count_bytes("more heap after the writes", growth, budget);

        let bytes = extrapolate(growth, budget, ENTRIES, reference::SEGMENT_ENTRIES);
        run.print_reference(&format!(
            "{} MiB for sealed segments",
            bytes / segments * reference::SEGMENTS / MIB
        ));
    });
}

#[test]
fn page_tables_of_what_was_read_are_freed() {
    at_two_sizes(30, "MiB read", async |run| {
        let mut node = Node::start(run, &[]);
        let mut topic = node.create("read", 1, LARGE_RECORD, &[]).await;
        topic.append_bytes(run.size * MIB).await;
        node.restart_cold(&topic).await;

        // A consumer at the end keeps the log and its map in use.
        let read_last = async || topic.read_from(topic.end - 1).await;
        read_last().await;
        let baseline = Baseline::take(&node, PAGE_TABLES);

        topic.read_from(0).await;
        let growth = baseline.lasting_growth(&node, OTHER_PAGE_TABLES, read_last).await;
        run.count_bytes("more page tables that stay", growth, OTHER_PAGE_TABLES);

        let bytes = extrapolate(growth, OTHER_PAGE_TABLES, run.size * MIB, reference::BYTES);
        run.print_reference(&format!("{} MiB after all was read", bytes / MIB));
    });
}

#[test]
fn short_lived_producers_take_little_memory_and_are_counted() {
    const PARTITIONS: usize = 30;
    const STATE_BYTES: usize = 200;
    /// An eighth of the memory of a [`Node`].
    const WARNING_BYTES: usize = 32 * MIB;

    at_two_sizes(600, "producers on 30 partitions", async |run| {
        let node = Node::start(run, &["producer.id.expiration.check.interval.ms=100"]);
        let mut topic = node.create("short", PARTITIONS, 1, &[]).await;
        topic.append(100).await;
        let baseline = Baseline::take(&node, HEAP);

        let mut peer = node.broker.peer().await;
        let mut request = topic.next_produce();
        for id in 0..run.size {
            let batch = build(BatchBuilder::new().producer(id as i64, 0, 0), &[(now_ms(), "v")]);
            request.topic_data[0]
                .partition_data
                .iter_mut()
                .for_each(|data| data.records = Some(batch.clone()));
            peer.call_at(&request, 12).await.unwrap();
        }

        let states = run.size * PARTITIONS;
        let heap = baseline.lasting_growth(&node, states * STATE_BYTES, async || {}).await;
        run.count("bytes of a producer in a partition", heap / states, STATE_BYTES);

        let metric = |name| node.broker.metric(name) as usize;
        assert_eq!(metric("ketcd_log_producer_states"), states);
        let is_much = node.has_memory_limit() && metric("ketcd_log_producer_state_bytes") > WARNING_BYTES;
        assert_eq!(metric("ketcd_warnings{kind=\"producers_many\"}"), usize::from(is_much));

        node.broker.run(&["config", "set", "producer.id.expiration.ms=1"]).ok();
        eventually("all have expired", async || metric("ketcd_log_producer_state_bytes") == 0).await;
    });
}
