//! Backups and snapshots, and the ways to restore them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_client::{DeleteOptions, Txn, TxnOp, TxnOpResponse};
use harness::{eventually_blocking, pause};

use super::Operator;
use super::records::SHORT_MS;
use super::tiers::ENABLE;

/// How long a broker starts after another: long enough for an election that does not wait for it.
const START_DELAY: Duration = Duration::from_millis(700);
/// Other clients of etcd may take its revision beyond the one that brokers have seen.
const OTHER_WRITES: u32 = 400;
/// What a broker logs if it does not follow etcd, at its start or later.
pub const REFUSALS: [&str; 2] = ["the start waits for an operator", "refused the state of etcd"];

/// How the metadata goes back.
#[derive(Debug, Clone)]
pub enum RestoreMethod {
    /// `ketcd meta restore --replace` undoes a mistake.
    Replace(PathBuf),
    /// etcd is lost, and gets this backup, or else the copies of the brokers.
    Lost(Option<PathBuf>),
    /// etcd is restored from its own snapshot.
    Snapshot { path: PathBuf, raises_revision: bool },
    /// etcd's data directory goes back, and other clients may raise its revision.
    Volume { path: PathBuf, catches_up: bool },
    /// The cluster's keys are deleted by mistake, and restored from the copies of the brokers.
    DeletedKeys,
}

#[derive(Debug, Clone)]
pub struct Restore {
    pub way: RestoreMethod,
    /// The brokers that do not run meanwhile, in the order of their starts.
    pub stopped: Vec<i32>,
    pub new_disk: Option<i32>,
}

impl Operator {
    pub(super) fn backup(&mut self) -> PathBuf {
        let name = self.new_name("backup");
        let path = self.files.path().join(name);
        self.run(&format!("meta backup {}", path.display()));
        path
    }

    pub(super) fn snapshot(&mut self) -> PathBuf {
        let name = self.new_name("snapshot");
        println!("etcd saves {name}");
        let path = self.files.path().join(name);
        self.cluster.etcd.save_snapshot(&path);
        path
    }

    pub(super) fn volume(&mut self) -> PathBuf {
        let name = self.new_name("volume");
        println!("etcd's directory is copied to {name}");
        let path = self.files.path().join(name);
        self.cluster.etcd.save_volume(&path);
        path
    }

    /// Stops these brokers at once.
    pub(super) fn stop(&mut self, brokers: &[i32]) {
        brokers.iter().for_each(|id| self.cluster.at(*id).signal(rustix::process::Signal::TERM));
        for id in brokers {
            self.cluster.at(*id).wait();
        }
    }

    /// Returns when all brokers follow the restored metadata.
    pub(super) async fn restore(&mut self, restore: Restore) {
        println!("{restore:?}");
        let Restore { way, stopped, new_disk } = restore;
        self.stop(&stopped);
        new_disk.into_iter().for_each(|id| self.empty_disk(id));
        // The operator has given these up. One that comes back may have any setting of its past.
        self.records.topics().retain(|_, topic| !topic.is_deleted);
        for topic in self.records.topics().values_mut() {
            topic.may_have_unknown_expiry |= !matches!(way, RestoreMethod::Replace(_));
        }

        let mut refusals = self.refusals();
        let is_snapshot = matches!(way, RestoreMethod::Snapshot { .. } | RestoreMethod::Volume { .. });
        match way {
            RestoreMethod::Replace(path) => {
                self.confirm(&format!("meta restore {} --replace", path.display()))
            }
            RestoreMethod::Lost(path) => {
                self.cluster.etcd.restart_empty().await;
                self.restore_into_empty_etcd(path);
            }
            RestoreMethod::DeletedKeys => {
                self.delete_keys(&[""]).await;
                self.restore_into_empty_etcd(None);
            }
            RestoreMethod::Volume { path, catches_up } => self.restore_volume(&path, catches_up).await,
            RestoreMethod::Snapshot { path, raises_revision } => {
                self.restore_snapshot(&path, raises_revision).await
            }
        }
        for id in stopped {
            let from = self.cluster.at(id).line_count();
            self.cluster.at(id).spawn();
            let broker = &self.cluster.brokers[&id];
            eventually_blocking("the broker serves or waits", || {
                broker.lines_with(from, "broker serves") + broker.lines_with(from, REFUSALS[0]) > 0
            });
            pause(START_DELAY).await;
            if is_snapshot && self.random.chance(30) {
                self.decide_if_refused(&mut refusals);
            }
        }
        self.until_restored(is_snapshot.then_some(refusals)).await;
    }

    /// Deletes the keys of the cluster that begin with `prefix`.
    pub(super) async fn delete_keys(&self, prefixes: &[&str]) {
        let delete = |prefix| {
            TxnOp::delete(
                format!("{}{prefix}", harness::cluster::PREFIX),
                Some(DeleteOptions::new().with_prefix()),
            )
        };
        let deletions: Vec<_> = prefixes.iter().map(delete).collect();

        let response = self.cluster.etcd.client().await.txn(Txn::new().and_then(deletions)).await.unwrap();
        for deletion in response.op_responses() {
            assert!(matches!(deletion, TxnOpResponse::Delete(keys) if keys.deleted() > 0));
        }
    }

    /// Waits until the copy of broker 1 has the topics and settings of etcd.
    pub(super) fn until_copy_is_current(&self) {
        let compare = format!("meta restore {} --replace", self.cluster.data_of(1).display());
        eventually_blocking("the copy is current", || {
            self.attempt(&compare).stderr.contains("has the same topics")
        });
    }

    /// Without a backup, it takes the copies of the brokers.
    fn restore_into_empty_etcd(&mut self, backup: Option<PathBuf>) {
        let from = backup.map(|path| path.display().to_string()).or_else(|| self.copies());
        let take_over = if self.bucket.is_some() { " --take-over" } else { "" };
        self.confirm(&format!("meta restore {}{take_over}", from.expect("a broker has a copy")));
    }

    pub(super) async fn restore_volume(&mut self, volume: &Path, catches_up: bool) {
        let running = self.cluster.running();
        running.iter().for_each(|id| self.cluster.freeze(*id));
        let sessions = self.registrations().await;

        self.cluster.etcd.restore_volume(volume).await;
        self.end_sessions_except(&sessions).await;
        if catches_up {
            self.write_as_other_clients().await;
        }
        running.iter().for_each(|id| self.cluster.thaw(*id));
    }

    /// The leases of ended sessions would expire.
    pub(super) async fn end_sessions_except(&self, sessions: &[(String, i64)]) {
        for (key, lease) in self.registrations().await {
            if !sessions.contains(&(key.clone(), lease)) {
                self.cluster.etcd.revoke_lease_of(&key).await;
            }
        }
    }

    async fn restore_snapshot(&mut self, snapshot: &Path, raises_revision: bool) {
        let running = self.cluster.running();
        running.iter().for_each(|id| self.cluster.freeze(*id));
        let sessions = self.registrations().await;
        // As etcd's guide recommends. The revision must rise above that of an earlier restore too.
        let bump = (1_000_000 * u64::from(self.names)).to_string();
        let bump = ["--bump-revision", &bump, "--mark-compacted"];
        self.cluster.etcd.restore_snapshot_with(snapshot, if raises_revision { &bump } else { &[] }).await;
        self.end_sessions_except(&sessions).await;
        if self.random.chance(50) {
            self.write_as_other_clients().await;
        }
        running.iter().for_each(|id| self.cluster.thaw(*id));
    }

    pub(super) async fn write_as_other_clients(&self) {
        let mut client = self.cluster.etcd.client().await;
        for _ in 0..OTHER_WRITES {
            client.put("another", "key", None).await.unwrap();
        }
    }

    /// The keys of the registered brokers, with their leases.
    pub(super) async fn registrations(&self) -> Vec<(String, i64)> {
        self.cluster.etcd.keys(&format!("{}brokers/live/", harness::cluster::PREFIX)).await
    }

    /// The directories of the brokers that have a copy of the metadata.
    pub(super) fn copies(&self) -> Option<String> {
        let directories = self.cluster.ids().into_iter().map(|id| self.cluster.data_of(id));
        let with_copy = directories.filter(|directory| directory.join("ketcd-metadata").exists());
        let copies: Vec<_> = with_copy.map(|directory| directory.display().to_string()).collect();
        if copies.is_empty() {
            return None;
        }

        // A wrong clock can make an outdated copy look like the last one. The error then names the one to
        // take.
        let mut arguments = vec!["meta", "restore"];
        arguments.extend(copies.iter().map(String::as_str));
        let said = harness::program::run(&arguments).stderr;
        if self.has_had_wrong_clock && said.contains("if a clock was wrong") {
            return said.lines().find_map(|line| line.strip_prefix("  --> ")).map(str::to_owned);
        }
        Some(copies.join(" "))
    }

    pub(super) fn refusals(&self) -> usize {
        let brokers = self.cluster.brokers.values();
        brokers.flat_map(|broker| REFUSALS.map(|line| broker.lines_with(0, line))).sum()
    }

    /// Takes one of the two ways that a refusal names, if there are more than `before`. No broker may ask
    /// again.
    pub(super) fn decide_if_refused(&mut self, before: &mut usize) {
        if self.refusals() > *before {
            *before = usize::MAX;
            match self.copies() {
                Some(copies) if self.random.chance(40) => {
                    self.confirm(&format!("meta restore {copies} --replace"))
                }
                _ => self.confirm("meta restore --accept"),
            }
        }
    }

    /// Runs a restore, and gives up what it has printed.
    pub(super) fn confirm(&mut self, line: &str) {
        let said = self.run(&format!("{line} --yes"));
        for (name, topic) in self.records.topics().iter_mut() {
            if said.contains(&format!("topic {name}: {ENABLE} the default instead")) {
                topic.may_have_lost_tiering = true;
                topic.may_have_unknown_expiry = true;
            }
            if said.contains(&format!("topic {name}: retention.ms {SHORT_MS} instead")) {
                topic.is_short = true;
                topic.give_up();
            }
        }
        let comes_back = |user: &String| said.contains(&format!("User:{user} from * comes back"));
        self.allowed.extend(self.revoked.extract_if(.., comes_back));
    }
}
