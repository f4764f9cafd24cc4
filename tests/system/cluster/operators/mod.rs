//! A seeded random operator works on real brokers and a real etcd under load, and restores backups and
//! snapshots in each documented way. It says yes only to what the commands show, and repairs what health
//! names. Some topics are tiered, and their store goes away. Between the restores, the power fails, clocks
//! jump, and leaders are elected uncleanly.
//!
//! Read first: [`history`], then `records` (what must stay readable).

mod accident_cases;
mod accidents;
mod cases;
mod changes;
mod expiry_cases;
mod records;
mod repairs;
mod restores;
mod tiers;

use std::collections::BTreeSet;

use harness::bucket::Bucket;
use harness::cluster::Options;
use harness::program::{self, CommandOutput};
use harness::{Cluster, Random, Weight, block_on, directory, seed, skip};
use records::Records;
use restores::SavedMetadata;
use tempfile::TempDir;

/// Histories in `make test-all`. `KETCD_HISTORIES` sets another number.
const HISTORIES: u64 = 3;
/// Histories that run side by side: they mostly wait.
const CONCURRENT_HISTORIES: u64 = 3;

struct Operator {
    cluster: Cluster,
    bucket: Option<Bucket>,
    random: Random,
    records: Records,
    /// Backups and snapshots.
    saved: Vec<SavedMetadata>,
    files: TempDir,
    /// The users whose ACL is there, and those whose ACL was removed and must stay so.
    allowed: BTreeSet<String>,
    revoked: BTreeSet<String>,
    producer_ids: BTreeSet<i64>,
    /// The values of the records that brokers have set aside.
    set_aside: BTreeSet<String>,
    has_had_wrong_clock: bool,
    /// No name is used twice.
    names: u32,
}

/// Two rounds of changes, each followed by an accident and by a restore of any backup or snapshot so far.
async fn history(seed: u64) {
    let Some(mut operator) = Operator::start_tiered(seed).await else { return };
    operator.create_any_topic().await;
    operator.create_any_topic().await;
    operator.create_fixed_topics().await;
    operator.allow();
    for _ in 0..2 {
        let changes = operator.random.between(3, 7);
        let saves_before = operator.random.below(changes);
        for number in 0..changes {
            if number == saves_before {
                operator.save();
            }
            operator.change().await;
        }
        operator.any_accident().await;

        let restore = operator.any_restore().await;
        operator.until_evicted().await;
        operator.store_may_go_away();
        operator.restore(restore).await;
        operator.store_returns();
        operator.request_vanished_topics().await;
        operator.repair().await;
        operator.check().await;
    }
}

impl Operator {
    /// Starts four brokers with this seeded bug; `None` if the test is skipped.
    async fn start(seed: u64, bug: Option<&'static str>) -> Option<Self> {
        Self::start_with(seed, bug, None).await
    }

    /// Starts four brokers with a store.
    async fn start_tiered(seed: u64) -> Option<Self> {
        let bucket = Bucket::start().inspect_err(|why| skip(why)).ok()?;
        Self::start_with(seed, None, Some(bucket)).await
    }

    async fn start_with(seed: u64, bug: Option<&'static str>, bucket: Option<Bucket>) -> Option<Self> {
        let settings = [
            "delete.undo.ms=86400000",
            "log.retention.check.interval.ms=200",
            "log.segment.delete.delay.ms=0",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
            "etcd.insecure=true",
            tiers::FREQUENT_ROUNDS,
        ];
        let settings =
            settings.map(str::to_owned).into_iter().chain(bucket.iter().flat_map(Bucket::settings)).collect();
        // To see what an earlier version loses.
        let program = std::env::var("KETCD_OPERATORS_BROKER").ok();
        let options = Options { brokers: 4, settings, bug, program, ..Options::default() };
        let cluster = Cluster::start(options).await.inspect_err(|why| skip(why)).ok()?;
        Some(Self {
            records: Records::start(cluster.bootstraps()),
            cluster,
            bucket,
            random: Random::new(seed),
            saved: Vec::new(),
            files: directory(),
            allowed: BTreeSet::new(),
            revoked: BTreeSet::new(),
            producer_ids: BTreeSet::new(),
            set_aside: BTreeSet::new(),
            has_had_wrong_clock: false,
            names: 0,
        })
    }

    /// Runs a command line against the running brokers, or against etcd.
    fn attempt(&self, line: &str) -> CommandOutput {
        let etcd = self.cluster.etcd.endpoint();
        let brokers = self.cluster.answering().join(",");
        let target = if line.starts_with("meta") {
            vec!["--etcd", &etcd, "--cluster", "ketcd"]
        } else {
            vec!["-b", &brokers]
        };
        program::run(&[line.split(' ').collect(), target].concat())
    }

    /// Runs a command that must succeed, and returns all that it has printed.
    fn run(&self, line: &str) -> String {
        let CommandOutput { code, stdout, stderr } = harness::eventually_blocking("etcd responds", || {
            let output = self.attempt(line);
            // On a busy machine etcd may stall for longer than a request waits. The operator then does what
            // the error advises.
            if output.stderr.contains("nothing was changed, retry when it is back") {
                Err(output.stderr)
            } else {
                Ok(output)
            }
        });
        println!("$ ketcd {line}\n{stdout}{stderr}");
        assert_eq!(code, 0, "{line}: {stdout}{stderr}");
        stdout + &stderr
    }

    fn new_name(&mut self, kind: &str) -> String {
        self.names += 1;
        format!("{kind}{}", self.names)
    }
}

#[test]
fn random_operator_loses_only_what_it_has_given_up() {
    let count = std::env::var("KETCD_HISTORIES").map_or(HISTORIES, |count| count.parse().unwrap());
    let _permit = Weight::Heavy.take();
    let first = seed();
    let failed = |seed: u64| {
        let thread = std::thread::Builder::new().name(format!("history {seed}"));
        let panic = thread.spawn(move || block_on(history(seed))).unwrap().join().err()?;
        Some(format!(
            "KETCD_SEED={seed} KETCD_HISTORIES=1: {}",
            panic.downcast_ref::<String>().map_or("", String::as_str)
        ))
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let lane = |lane: u64| {
            scope.spawn(move || {
                (lane..count).step_by(CONCURRENT_HISTORIES as usize).find_map(|number| failed(first + number))
            })
        };
        let lanes: Vec<_> = (0..CONCURRENT_HISTORIES).map(lane).collect();
        lanes.into_iter().filter_map(|lane| lane.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
