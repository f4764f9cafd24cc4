//! An operator works on real brokers and a real etcd under load, and restores backups and snapshots in each
//! documented way. The operator confirms only what the commands show, and repairs what the health report
//! names. Each test is a chosen history. `tests/simulation` has the random ones.
//!
//! Read first: `cases`, then `records` (what must stay readable).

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
use harness::{Cluster, Random, directory, skip};
use records::Records;
use tempfile::TempDir;

struct Operator {
    cluster: Cluster,
    bucket: Option<Bucket>,
    random: Random,
    records: Records,
    /// The folder for backups and snapshots.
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

impl Operator {
    /// Starts four brokers with this seeded bug; `None` if the test is skipped.
    async fn start(bug: Option<&'static str>) -> Option<Self> {
        Self::start_with(bug, None).await
    }

    /// Starts four brokers with a store.
    async fn start_tiered() -> Option<Self> {
        let bucket = Bucket::start().inspect_err(|why| skip(why)).ok()?;
        Self::start_with(None, Some(bucket)).await
    }

    async fn start_with(bug: Option<&'static str>, bucket: Option<Bucket>) -> Option<Self> {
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
            random: Random::new(1),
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
