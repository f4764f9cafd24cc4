//! A broker does not start on the directories of one adoption with the etcd of another.

use std::fs;
use std::path::{Path, PathBuf};

use harness::disk::checksums;
use harness::etcd::Release;
use harness::program::{ketcd, run};
use harness::{Broker, Etcd, directory, eventually_blocking};
use ketcd::log::format::file_names::RUN_MARKER;
use tempfile::TempDir;

use crate::process::or_skip;

const REFUSAL: &str = "was not made from these log directories";

/// A stopped broker whose topic `t` has the record `old`, and an etcd for its adoptions.
struct Attempts {
    old: Broker,
    etcd: Etcd,
    home: TempDir,
}

impl Attempts {
    async fn new() -> Option<Self> {
        let etcd = or_skip(Etcd::start(Release::Current).await)?;
        let home = directory();
        let mut old = Broker::dev(&home.path().join("old"), &[]).started();
        old.run(&["topic", "create", "t"]).ok();
        old.run_with(&["topic", "produce", "t"], "old\n").ok();
        assert!(old.stop().success());
        Some(Self { old, etcd, home })
    }

    fn adopt(&self, name: &str) -> PathBuf {
        let new = self.home.path().join(name);
        run(&["adopt", text(self.old.data()), "--data", text(&new), "--yes"]).ok();
        new
    }

    /// Runs `ketcd meta copy`, and returns its exit code and its output.
    fn copy(&self, new: &Path, cluster: &str) -> (i32, String) {
        ketcd(&["meta", "copy", "--data", text(new), "--etcd", &self.etcd.endpoint(), "--cluster", cluster])
    }

    /// Adopts the old broker into the directory `name`, and copies its metadata to the cluster `prod`.
    fn adopt_into_etcd(&self, name: &str) -> PathBuf {
        let new = self.adopt(name);
        assert_eq!(self.copy(&new, "prod").0, 0);
        new
    }

    fn broker(&self, data: &Path, cluster: &str) -> Broker {
        Broker::on_etcd(data, &self.etcd.endpoint(), &[&format!("cluster.name={cluster}")])
    }

    async fn forget_last_registration(&self) {
        let deleted = self.etcd.client().await.delete("/ketcd/prod/brokers/last/0", None).await.unwrap();
        assert_eq!(deleted.deleted(), 1);
    }

    async fn assert_refused_without_a_change(&self, data: &Path) {
        let files = checksums(data);
        let keys = self.etcd.keys("/").await;

        let output = self.broker(data, "prod").fails_to_start(78);
        assert!(output.contains(REFUSAL) && output.contains("ketcd meta copy"), "{output}");
        assert_eq!(checksums(data), files);
        assert_eq!(self.etcd.keys("/").await, keys);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Waits until `topic` has a leader, and returns its records.
fn records(broker: &Broker, topic: &str) -> String {
    eventually_blocking("the topic is read", || {
        let read = broker.run(&["topic", "consume", topic, "--from", "start", "--exit-at-end"]);
        if read.code == 0 { Ok(read.stdout) } else { Err(read.stderr) }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_adoption_is_refused_until_it_has_a_cluster_of_its_own() {
    let Some(mut attempts) = Attempts::new().await else { return };
    attempts.adopt_into_etcd("first");
    attempts.old.start();
    attempts.old.run(&["topic", "create", "later"]).ok();
    attempts.old.run_with(&["topic", "produce", "later"], "new\n").ok();
    assert!(attempts.old.stop().success());

    let second = attempts.adopt("second");
    let (code, output) = attempts.copy(&second, "prod");
    assert!(code == 1 && output.contains("name an empty etcd"), "{output}");
    attempts.assert_refused_without_a_change(&second).await;

    // A start before the copy must not use up the check.
    assert!(attempts.broker(&second, "again").fails_to_start(78).contains("has no cluster of this name"));
    attempts.assert_refused_without_a_change(&second).await;

    assert_eq!(attempts.copy(&second, "again").0, 0);
    let broker = attempts.broker(&second, "again").started();
    assert_eq!(records(&broker, "later"), "new\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_adoption_of_unchanged_logs_is_refused_after_the_first_was_served() {
    let Some(attempts) = Attempts::new().await else { return };
    let mut first = attempts.broker(&attempts.adopt_into_etcd("first"), "prod").started();
    first.run_with(&["topic", "produce", "t"], "only here\n").ok();
    assert!(first.stop().success());

    attempts.assert_refused_without_a_change(&attempts.adopt("second")).await;

    first.start();
    assert_eq!(records(&first, "t"), "old\nonly here\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_start_that_was_killed_after_its_registration_can_be_repeated() {
    let Some(attempts) = Attempts::new().await else { return };
    let new = attempts.adopt_into_etcd("new");
    let marker = fs::read(new.join(RUN_MARKER)).unwrap();
    let mut broker = attempts.broker(&new, "prod").started();
    broker.kill();

    // A broker that also has an empty directory keeps the adoption's marker until it has registered.
    fs::write(new.join(RUN_MARKER), marker).unwrap();
    fs::remove_file(new.join("ketcd-metadata")).ok();
    broker.start();
    assert_eq!(records(&broker, "t"), "old\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_that_the_adoption_has_left_out_starts_only_without_logs() {
    let Some(attempts) = Attempts::new().await else { return };
    let new = attempts.adopt_into_etcd("new");
    attempts.forget_last_registration().await;
    attempts.assert_refused_without_a_change(&new).await;

    fs::remove_dir_all(new.join("t-0")).unwrap();
    attempts.broker(&new, "prod").start();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_start_works_after_a_restore_that_lacks_the_last_registration() {
    let Some(mut attempts) = Attempts::new().await else { return };
    let new = attempts.adopt_into_etcd("new");
    attempts.forget_last_registration().await;
    let backup = attempts.home.path().join("backup");
    let endpoint = attempts.etcd.endpoint();
    run(&["meta", "backup", text(&backup), "--etcd", &endpoint, "--cluster", "prod"]).ok();

    attempts.etcd.restart_empty().await;
    run(&["meta", "restore", text(&backup), "--etcd", &endpoint, "--cluster", "prod", "--yes"]).ok();
    assert_eq!(records(&attempts.broker(&new, "prod").started(), "t"), "old\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_can_accept_the_directory_after_a_start_on_a_wrong_one() {
    let Some(attempts) = Attempts::new().await else { return };
    let new = attempts.adopt_into_etcd("new");
    let mut mistake = attempts.broker(&attempts.home.path().join("empty"), "prod");
    mistake.add_settings(&["node.id=0"]);
    assert!(mistake.started().stop().success());

    let mut broker = attempts.broker(&new, "prod");
    assert!(broker.fails_to_start(78).contains("log.dirs.accept.moved=true"));
    broker.add_settings(&["log.dirs.accept.moved=true"]);
    assert!(broker.started().stop().success());
    assert_eq!(records(&attempts.broker(&new, "prod").started(), "t"), "old\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_starts_for_the_first_time_after_another_has_served_and_restarted() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let endpoint = etcd.endpoint();
    let home = directory();
    let mut old = [1, 2].map(|id| {
        let data = home.path().join(format!("old-{id}"));
        Broker::on_etcd(&data, &endpoint, &[&format!("node.id={id}"), "cluster.name=lost"]).started()
    });
    old[0].run(&["topic", "create", "t", "--replication-factor", "2"]).ok();
    old[0].run_with(&["topic", "produce", "t"], "old\n").ok();
    for broker in &mut old {
        assert!(broker.stop().success());
    }

    let new = home.path().join("new");
    run(&["adopt", text(old[0].data()), text(old[1].data()), "--data", text(&new), "--yes"]).ok();
    run(&["meta", "copy", "--data", text(&new), "--etcd", &endpoint, "--cluster", "prod"]).ok();
    let adopted = |name| Broker::on_etcd(&new.join(name), &endpoint, &["cluster.name=prod"]);
    let mut early = adopted("node-1").started();
    assert!(early.stop().success());
    early.start();

    assert_eq!(records(&adopted("node-2").started(), "t"), "old\n");
}
