//! `ketcd mirror` between two brokers of ketcd. The system tests in `clients/mirror` use Apache Kafka as the
//! source.

mod copying;
mod faults;
mod groups;
mod promotion;

use harness::client::begin_transaction;
use harness::process::Process;
use harness::program::{self, CommandOutput};
use harness::{Broker, TIMEOUT, block_on, eventually_blocking};
use ketcd::operations::client::Cluster;
use ketcd::operations::group::committed;
use serde_json::Value;

use crate::broker::fixture::LONG_MS;

/// A source with the topic `orders`, and an empty target.
struct Pair {
    source: Broker,
    target: Broker,
}

impl Pair {
    fn start() -> Self {
        Self::with_source(Broker::start_ephemeral(&[]))
    }

    fn with_source(source: Broker) -> Self {
        run(&source, "topic create orders -p 1").ok();
        Self { source, target: Broker::start_ephemeral(&[]) }
    }

    /// Starts `ketcd mirror run` with more `options`.
    fn start_copy(&self, options: &[&str]) -> Process {
        start_copy(&self.source, &self.target, options)
    }

    /// Copies until `orders` is in sync, and then kills the command.
    fn copy_once(&self) {
        let _copy = self.start_copy(&[]);
        self.wait_for_state("in-sync");
    }

    /// Runs a command of `ketcd mirror` with the source's address.
    fn mirror(&self, words: &str) -> CommandOutput {
        run(&self.target, &format!("mirror {words} --from {}", self.source.bootstrap()))
    }

    fn status(&self) -> Value {
        self.mirror("status orders -o json").json()[0].take()
    }

    /// Waits until the mirror `orders` has this state, and returns its status.
    fn wait_for_state(&self, state: &str) -> Value {
        wait_for_state(&self.source, &self.target, "orders", state)
    }

    /// Waits until both brokers return the same records of `orders`, and returns these.
    fn wait_for_same_records(&self, options: &str) -> String {
        eventually_blocking("both sides have the same records", || {
            let [original, copy] =
                [&self.source, &self.target].map(|broker| records(broker, "orders", options));
            if original == copy { Ok(copy) } else { Err(format!("{original}\nand\n{copy}")) }
        })
    }
}

fn start_copy(source: &Broker, target: &Broker, options: &[&str]) -> Process {
    let addresses = ["mirror", "run", "--from", &source.bootstrap(), "-b", &target.bootstrap()];
    let mut copy = Process::new("mirror", program::path(), &[&addresses, options].concat());
    copy.spawn();
    copy
}

fn wait_for_state(source: &Broker, target: &Broker, topic: &str, state: &str) -> Value {
    eventually_blocking(&format!("{topic} is {state}"), || {
        let output = run(target, &format!("mirror status {topic} -o json --from {}", source.bootstrap()));
        let status = serde_json::from_str::<Value>(&output.stdout).unwrap_or_default()[0].clone();
        if status["state"] == state { Ok(status) } else { Err(format!("{output:?}")) }
    })
}

fn run(broker: &Broker, words: &str) -> CommandOutput {
    broker.run(&words.split_whitespace().collect::<Vec<_>>())
}

/// Writes a record for each word to partition 0. A word may be `KEY:VALUE`.
fn write(broker: &Broker, topic: &str, words: &str) {
    let keys: &[&str] = if words.contains(':') { &["-k", ":"] } else { &[] };
    let arguments = [&["topic", "produce", topic, "--partition", "0"], keys].concat();
    broker.run_with(&arguments, &words.replace(' ', "\n")).ok();
}

/// Returns `OFFSET=VALUE` for each record of partition 0, with blanks between them.
fn records(broker: &Broker, topic: &str, options: &str) -> String {
    let consume = format!(r"topic consume {topic} --partition 0 --from start -e -f %o=%s\n {options}");
    run(broker, &consume).stdout.trim_end().replace('\n', " ")
}

/// Writes a record to `orders` whose value is `id`, in a transaction that stays open.
fn open_transaction(broker: &Broker, id: &str) {
    block_on(async { begin_transaction(&mut broker.peer().await, "orders", id, LONG_MS).await });
}

fn seek(broker: &Broker, group: &str, offset: i64) {
    run(broker, &format!("group seek {group} --topic orders --partition 0 --to-offset {offset} --yes")).ok();
}

/// Makes a group that has read the first record of `orders`.
fn create_group(broker: &Broker, group: &str) {
    run(broker, &format!("topic consume orders --group {group} --from start -n 1")).ok();
}

async fn connect(broker: &Broker) -> Cluster {
    Cluster::connect(Default::default(), vec![broker.bootstrap()], TIMEOUT).await.unwrap()
}

/// The offset that a group has committed for partition 0 of `orders`.
fn committed(broker: &Broker, group: &str) -> Option<i64> {
    let mut offsets =
        block_on(async { committed::committed(&mut connect(broker).await, group).await.unwrap() });
    offsets.remove("orders")?.remove(&0)
}

#[track_caller]
fn assert_fails(output: CommandOutput, reason: &str) {
    assert!(output.code != 0 && output.stderr.contains(reason), "{output:?}");
}
