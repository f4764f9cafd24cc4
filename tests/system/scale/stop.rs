//! The clean stop.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use harness::client::UniformTopic;
use harness::slow_volume::SYNC_TIME;
use rustix::process::Signal;

use super::node::{INDEXED_RECORD, Node};
use super::reference;
use super::run::{Run, at_two_sizes, print_time};

const TOPIC: &str = "stopped";
const LOG_SYNC: &str = "sync /stopped-";
/// How long the syncs of the reference broker may take.
const STOP_TIME: Duration = Duration::from_secs(15);
/// The checkpoints and markers of a log directory need some syncs, whatever the number of logs.
const DIRECTORY_SYNCS: usize = 32;

#[test]
fn clean_stop_syncs_changed_logs_side_by_side_and_leaves_the_others_alone() {
    at_two_sizes(32, "logs", async |run| {
        let mut node = Node::start(run, &[]);
        let mut topic = node.create(TOPIC, run.size, INDEXED_RECORD, &[]).await;
        topic.append(3).await;
        node.until_no_syncs().await;
        stop_with_changed_logs(run, &mut node);

        let before = times_of_change(&node, &topic);
        node.volume.forget_calls();
        node.broker.start();
        topic.until_served().await;
        topic.read_from(0).await;
        node.stop();

        let after = times_of_change(&node, &topic);
        let written = after.iter().filter(|(file, time)| before.get(*file) != Some(time)).count();
        run.count("syncs of logs that were only read", node.volume.calls(LOG_SYNC).len(), 0);
        run.count("files of those logs that were written", written, 0);
    });
}

fn stop_with_changed_logs(run: &mut Run, node: &mut Node) {
    let hold = node.volume.hold(LOG_SYNC);
    let begun = Instant::now();
    node.broker.signal(Signal::TERM);
    node.wait_until_held(LOG_SYNC);
    let at_once = node.volume.calls(LOG_SYNC).len();

    drop(hold);
    assert!(node.broker.wait().success());
    let of_logs = node.volume.calls(LOG_SYNC).len();
    let others = node.syncs() - of_logs;
    print_time(&format!("the stop, with {of_logs} syncs of logs, {at_once} at once"), begun.elapsed());

    let rounds = (of_logs * reference::LOGS).div_ceil(run.size * at_once) + others;
    run.count("syncs of other files", others, DIRECTORY_SYNCS);
    run.count(
        "rounds of syncs for 4,000 such logs",
        rounds,
        (STOP_TIME.as_millis() / SYNC_TIME.as_millis()) as usize,
    );
    run.print_reference(&format!("{} and the dirty pages", reference::time_to_sync(rounds)));
}

fn times_of_change(node: &Node, topic: &UniformTopic) -> BTreeMap<PathBuf, SystemTime> {
    let with_time = |file: &PathBuf| (file.clone(), file.metadata().unwrap().modified().unwrap());
    node.files(topic, "").iter().map(with_time).collect()
}
