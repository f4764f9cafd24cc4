//! Transfers between accounts as transactions, while the test injects faults.
//!
//! Two programs run, because their libraries use different transaction protocols: Apache Kafka's client
//! (`Bank.java`: a new epoch for each transaction, KIP-890) and librdkafka (`bank.py`). Each has
//! - several producers. One transaction has 1 to 250 transfers; a transfer is two records, one takes an
//!   amount from an account and one adds it to an account in another partition. Some transactions are
//!   aborted, some are left open while a new producer takes over the transactional id. The last one of each
//!   producer stays open at the end.
//! - a copier: it reads all accounts with `read_committed` and writes receipts for what it read, in one
//!   transaction with its offsets.
//! - a reader with `read_committed`.
//!
//! Both programs have the arguments `bank BOOTSTRAP TOPIC PARTITIONS FIRST_PRODUCER PRODUCERS PER_SECOND
//! TIMEOUT_MS RECEIPTS`: the partitions with accounts, the number of the first producer, the records per
//! second of each producer, the transaction timeout, and the partition for receipts. A transfer is
//! `producer/transaction/number/amount`, where the number counts the records of the transaction in its
//! partition. A receipt is `partition/from/to/count`.
//!
//! On standard input: `stop` ends the producers, `settle {"0": 17, ...}` the copier as soon as it copied
//! everything below these offsets, `drain {...}` the reader. `reread {...}`, only in `bank.py`, reads
//! everything once more with a new reader. The end of the input ends everything. A line `{"done": ...}`
//! answers each.

mod checker;
mod checker_tests;
mod open;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use checker::Report;
use harness::load::agent::{Agent, Family};
use harness::load::history::{History, Op};
use harness::load::leaders::Leaders;
use harness::load::tiers;
use harness::{Cluster, TIMEOUT, Wait, skip};

/// The topic with the accounts and the receipts.
pub const TOPIC: &str = "bank";
/// The partitions with accounts. Each program has one more for its receipts.
const PARTITIONS: i32 = 6;
const FAMILIES: [Family; 2] = [Family::Java, Family::Librdkafka];
/// `transaction.timeout.ms` of all producers.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a broker may take to answer before the next one is asked.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The amount of work of each program.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    pub producers: i64,
    /// Records per second of each producer.
    pub per_second: u32,
    /// The settings of the topic.
    pub configs: &'static [(&'static str, &'static str)],
}

/// The running programs.
pub struct Bank {
    history: Arc<History>,
    leaders: Arc<Leaders>,
    agents: Vec<Agent>,
    bootstraps: Vec<String>,
    work: Workload,
}

impl Bank {
    /// Creates the topic, starts the programs and waits until every producer has committed. `None` if a
    /// program is missing.
    pub async fn start(cluster: &Cluster, work: Workload) -> Option<Self> {
        let partitions = PARTITIONS + FAMILIES.len() as i32;
        cluster.create_topic(TOPIC, partitions, 3, work.configs).await;
        cluster.until_in_sync(TOPIC).await;
        let history = History::new();
        let leaders = Leaders::new(&cluster.bootstraps(), TOPIC, REQUEST_TIMEOUT, &history);
        let mut agents = Vec::new();
        for (receipts, family) in (PARTITIONS..).zip(FAMILIES) {
            let arguments = [
                "bank".to_owned(),
                cluster.bootstraps().join(","),
                TOPIC.to_owned(),
                PARTITIONS.to_string(),
                family.first_producer().to_string(),
                work.producers.to_string(),
                work.per_second.to_string(),
                TRANSACTION_TIMEOUT.as_millis().to_string(),
                receipts.to_string(),
            ];
            match Agent::start(family, &arguments.each_ref().map(String::as_str), &history) {
                Ok(agent) => agents.push(agent),
                Err(why) => {
                    skip(&format!("transactions of {family:?}: {why}"));
                    return None;
                }
            }
        }
        let bank = Self { history, leaders, agents, bootstraps: cluster.bootstraps(), work };
        // On a busy machine, the start of Java alone can take longer than one wait.
        bank.progress_within(FAMILIES.len() * work.producers as usize, "start of the transactions", 4).await;
        Some(bank)
    }

    /// The records of committed transactions so far.
    pub fn committed_records(&self) -> u64 {
        self.history.committed().values().map(|(_, records)| records).sum()
    }

    /// A transactional id that is in use.
    pub fn a_transactional_id() -> String {
        format!("bank-{}", FAMILIES[0].first_producer())
    }

    /// Waits until every producer has committed two more transactions: the second one began after this call.
    pub async fn progress(&self, name: &str) {
        self.progress_of(FAMILIES.len() * self.work.producers as usize, name).await;
    }

    /// As [`Bank::progress`], for that many producers.
    pub async fn progress_of(&self, producers: usize, name: &str) {
        self.progress_within(producers, name, 1).await;
    }

    async fn progress_within(&self, producers: usize, name: &str, timeouts: u32) {
        let before = self.history.committed();
        let wait = Wait::until(name).times(timeouts + 1);
        let of = |all: &BTreeMap<i64, (u64, u64)>, producer: i64| all.get(&producer).map_or(0, |done| done.0);
        loop {
            let now = self.history.committed();
            let waiting: Vec<i64> = FAMILIES
                .into_iter()
                .flat_map(|family| family.first_producer()..family.first_producer() + self.work.producers)
                .filter(|&producer| of(&now, producer) < of(&before, producer) + 2)
                .collect();
            if waiting.len() + producers <= FAMILIES.len() * self.work.producers as usize {
                eprintln!("{name}: {producers} producers commit after {:?}", wait.elapsed());
                return;
            }
            let errors = self.history.errors();
            // This ends before the wait does, to show the coordinators and to keep the history.
            if wait.elapsed() > TIMEOUT * timeouts || !errors.is_empty() {
                let mut states = Vec::new();
                for bootstrap in &self.bootstraps {
                    states.extend(open::at_coordinator(bootstrap, &[]).await);
                }
                panic!(
                    "{name}: no commits of the producers {waiting:?} in {:?}: {errors:?}\n{states:#?}\n{}",
                    wait.elapsed(),
                    self.history.keep()
                );
            }
            wait.again("").await;
        }
    }

    /// Ends the transactions after the last fault, waits until none is open, reads everything and checks the
    /// history.
    pub async fn finish(mut self, cluster: &mut Cluster) -> Report {
        cluster.heal();
        self.progress("after the last fault").await;
        let is_tiered = tiers::is_enabled(self.work.configs);
        if is_tiered {
            tiers::until_more_are_evicted(&self.bootstraps, TOPIC, PARTITIONS).await;
        }
        self.all_do("stop").await;
        let open = open::until_none(cluster, &self.leaders).await;
        let open =
            open.unwrap_or_else(|open| panic!("open after the timeout: {open}{}", self.history.keep()));
        let mut ends = self.leaders.ends().await;
        ends.retain(|&partition, _| partition < PARTITIONS);
        self.all_do(&format!("settle {}", serde_json::to_string(&ends).unwrap())).await;
        let ends = self.leaders.ends().await;
        self.all_do(&format!("drain {}", serde_json::to_string(&ends).unwrap())).await;
        if is_tiered {
            self.reread(&ends).await;
        }
        let entries = self.history.entries();
        let report =
            tokio::task::spawn_blocking(move || checker::check(&entries)).await.expect("the checker");
        println!("{report}no transaction open {open:?} after the end of the producers");
        if report.readers != self.agents.len() + usize::from(is_tiered) || !report.violations.is_empty() {
            panic!("{report}{}", self.history.keep());
        }
        report
    }

    /// Reads the topic from its start, which is in the bucket by now. The other readers got most records from
    /// the disks.
    async fn reread(&mut self, ends: &BTreeMap<i32, i64>) {
        let agent = self.agents.iter_mut().find(|agent| matches!(agent.family, Family::Librdkafka)).unwrap();
        agent.tell(&format!("reread {}", serde_json::to_string(ends).unwrap()));

        // The amount grows with the length of the run, so only a reader that stands still fails.
        let is_read = |op: &Op| matches!(op, Op::Transfers { .. } | Op::Receipts { .. });
        loop {
            let before = self.history.count(is_read);
            if agent.done("reread", TIMEOUT).await {
                return;
            }
            let goes_on = self.history.count(is_read) > before;
            assert!(goes_on, "the bucket is not read: {:?}{}", self.history.errors(), self.history.keep());
        }
    }

    /// Sends a command to both programs and waits until they have done it.
    async fn all_do(&mut self, command: &str) {
        for agent in &mut self.agents {
            agent.tell(command);
        }
        let what = command.split(' ').next().expect("a command");
        for number in 0..self.agents.len() {
            let done = self.agents[number].done(what, TIMEOUT * 3).await;
            let family = self.agents[number].family;
            let errors = self.history.errors();
            assert!(done, "{family:?} does not {command}: {errors:?}{}", self.history.keep());
        }
    }
}
