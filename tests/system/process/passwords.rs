//! The users of `scram.initial.users` are deleted, and their passwords change in their files, as they do with
//! a Secret of Kubernetes.

use std::path::Path;

use harness::cluster::Options;
use harness::{Broker, Cluster, directory, eventually_blocking, program};

use crate::process::or_skip;

/// Brokers that each read the password of both users from a file of their own.
async fn start(brokers: i32, folder: &Path, setting: &str) -> Option<Cluster> {
    let mut cluster = or_skip(Cluster::start(Options { brokers, ..Options::default() }).await)?;
    for id in cluster.ids() {
        write_password(folder, id, "old");
    }

    let password = format!("${{file:{}/{{id}}}}", folder.display());
    let users = format!("scram.initial.users=broker={password},admin={password}");
    let login =
        format!("sasl.jaas.config=ScramLoginModule required username=\"broker\" password=\"{password}\";");
    cluster.restart_with_sasl(&[&users, &login, setting]).await;
    Some(cluster)
}

fn write_password(folder: &Path, id: i32, password: &str) {
    std::fs::write(folder.join(id.to_string()), password).unwrap();
}

fn accepts(broker: &Broker, password: &str) -> bool {
    let command = format!(
        "topic list -b {} -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X \
         sasl.username=admin -X sasl.password={password}",
        broker.sasl_address()
    );
    program::run(&command.split(' ').collect::<Vec<_>>()).code == 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_brokers_replicate_from_one_that_has_restarted_with_a_new_password() {
    let folder = directory();
    let Some(mut cluster) = start(3, folder.path(), "scram.initial.users.update=true").await else { return };

    cluster.stop(3);
    write_password(folder.path(), 3, "new");
    cluster.restart(3).await;
    eventually_blocking("the new password works", || accepts(cluster.at(1), "new"));
    assert!(!accepts(cluster.at(1), "old"));

    for id in [1, 2] {
        write_password(folder.path(), id, "new");
    }
    cluster.create_topic("orders", 3, 3, &[("min.insync.replicas", "3")]).await;
    for partition in ["0", "1", "2"] {
        cluster.at(1).run_with(&["topic", "produce", "orders", "--partition", partition], "record\n").ok();
    }
    assert_eq!(cluster.at(1).lines_with(0, "changed the password"), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_password_is_reported_and_a_corrected_one_needs_no_restart() {
    let folder = directory();
    let Some(mut cluster) = start(1, folder.path(), "scram.initial.users.update=true").await else { return };
    let broker = cluster.at(1);
    let warns = || broker.run(&["cluster", "health"]).stdout.contains("NAME=PASSWORD");

    write_password(folder.path(), 1, "");
    eventually_blocking("health names the cause", warns);
    assert!(accepts(broker, "old"));

    write_password(folder.path(), 1, "new");
    eventually_blocking("the new password works", || accepts(broker, "new"));
    eventually_blocking("the warning is gone", || !warns());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn existing_user_keeps_its_password_without_updates() {
    let folder = directory();
    let Some(mut cluster) = start(1, folder.path(), "scram.initial.users.update=false").await else { return };

    write_password(folder.path(), 1, "new");
    cluster.stop(1);
    cluster.restart(1).await;
    assert!(accepts(cluster.at(1), "old"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_user_stays_deleted_after_a_restart_and_after_a_new_password() {
    let folder = directory();
    let Some(mut cluster) = start(2, folder.path(), "scram.initial.users.update=true").await else { return };
    // The broker that deletes the user does not have it in its setting, and the one that has it is down.
    cluster.stop(1);
    cluster.at(1).add_settings(&["scram.initial.users=broker=old"]);
    cluster.restart(1).await;
    cluster.stop(2);
    cluster.at(1).run(&["user", "delete", "admin", "--yes"]).ok();

    cluster.restart(2).await;
    cluster.at(2).wait_for_line(0, "a deleted user is still in scram.initial.users");
    assert!(!accepts(cluster.at(2), "old"));
    let from = cluster.at(2).line_count();
    write_password(folder.path(), 2, "new");
    cluster.at(2).wait_for_line(from, "a deleted user is still in scram.initial.users");
    assert!(!cluster.at(2).run(&["user", "list"]).ok().contains("admin"));

    cluster.at(2).run_with(&["user", "add", "admin", "--password-file", "-"], "again").ok();
    assert!(accepts(cluster.at(2), "again"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_user_of_the_brokers_cannot_be_deleted() {
    let folder = directory();
    let Some(mut cluster) = start(1, folder.path(), "scram.initial.users.update=false").await else { return };

    let before = cluster.at(1).run(&["user", "list"]).ok();

    let refused = cluster.at(1).run(&["user", "delete", "broker", "--yes"]);
    assert!(
        refused.code != 0 && refused.stderr.contains("brokers log in to each other as broker"),
        "{}",
        refused.stderr
    );
    assert_eq!(cluster.at(1).run(&["user", "list"]).ok(), before, "the user keeps both mechanisms");
}
