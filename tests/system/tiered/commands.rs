//! The commands and the web UI with tiered topics.

use std::time::Duration;

use harness::cluster::Options;
use harness::{Bucket, Cluster, eventually_blocking};
use serde_json::Value;

use super::fixture::{Tiered, run};
use super::partition::{START, value};

#[test]
fn local_records_are_shown_without_a_manifest() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.bucket.refuse();
        tiered.restart(1).await;
        partition.until_unreadable(0).await;
        tiered.command("topic list --size").ok();
        assert_eq!(tiered.command("topic consume t --from end -e").ok(), "");
        for from in ["6", "-1"] {
            assert_eq!(tiered.command(&format!("topic consume t --from {from} -e")).ok(), value(6) + "\n");
        }
        assert!(tiered.command("topic consume t --from start -e").stderr.contains("bucket"));
        let described = tiered.command("topic describe t -o json");
        assert_eq!(described.code, 75, "{}", described.stderr);
        let topics: Value = serde_json::from_str(&described.stdout).unwrap();
        let tiers = &topics[0]["partitions"][0]["tiers"];
        assert!(tiers["local_start"] == 6 && tiers["remote"].is_null(), "{tiers}");
    });
}

#[test]
fn download_is_not_taken_for_the_end() {
    run(1, &["admin.records.open=true"], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        tiered.command("group seek g --topic t --to-earliest --yes").ok();
        let behind =
            || tiered.command("group lag g -o json").json()[0]["partitions"][0]["behind_ms"].as_i64();
        tiered.bucket.hang();
        assert_eq!(behind(), None);
        tiered.bucket.heal();
        assert!(eventually_blocking("the lag has a time", behind) > 0);

        tiered.restart(1).await;
        partition.until_offset(START, 0).await;
        // This is longer than a fetch waits.
        tiered.bucket.set_latency(Duration::from_millis(600));
        let (_, found) = tiered.cluster.brokers[&1].admin("/api/records?topic=t&from=4");
        assert!(found.contains(&value(4)), "{found}");
        assert_eq!(tiered.command("topic consume t --from 2 -e").ok().lines().count(), 5);
    });
}

#[test]
fn apply_that_is_refused_changes_nothing_of_the_topic() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let settings = || tiered.command("config describe --topic t").ok();
        let before = settings();

        for spec in [
            "{config: {retention.ms: 1}}",
            "{replicas: 9, config: {remote.storage.enable: true, retention.ms: 1}}",
            "{partitions: 2, config: {remote.storage.enable: false}}",
        ] {
            let file = format!("kind: KafkaTopic\nmetadata: {{name: t}}\nspec: {spec}");
            let applied = tiered.cluster.brokers[&1].run_with(&["apply", "-f", "-", "--yes"], &file);
            assert!(applied.code == 1 && applied.stderr.contains("held back"), "{applied:?}");
        }
        assert_eq!(settings(), before);
        assert_eq!(tiered.cluster.view("t").await.partitions.len(), 1);
        partition.assert_has(0..7).await;
    });
}

#[test]
fn apply_without_permissions_on_the_cluster_leaves_the_retention_of_the_topic() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    run(2, &[authorizer, "etcd.insecure=true", "allow.everyone.if.no.acl.found=true"], async |tiered| {
        tiered.command("topic create t -p 1 -r 1 -c retention.ms=365d").ok();
        tiered
            .command("acl add --user * --cluster --operation alter,describe,describe-configs,cluster-action")
            .ok();
        tiered.command("acl add --user * --cluster --operation alter --deny").ok();

        for rest in [
            "{partitions: 2, replicas: 2, config: {}}",
            "{config: {}}\n---\nkind: ClusterSettings\nspec: {config: {log.retention.ms: 365d}}",
        ] {
            let file = format!("kind: KafkaTopic\nmetadata: {{name: t}}\nspec: {rest}");
            let applied = tiered.cluster.brokers[&1].run_with(&["apply", "-f", "-"], &file);
            assert!(applied.code == 1 && applied.stderr.contains("held back"), "{applied:?}");
        }
        assert!(tiered.command("config describe --topic t -o json").ok().contains("31536000000"));
        assert_eq!(tiered.cluster.view("t").await.partitions.len(), 1);
    });
}

#[test]
fn health_stays_good_while_a_rolling_restart_adds_the_bucket() {
    harness::block_on(async {
        let cluster = Cluster::start(Options { brokers: 2, ..Options::default() }).await;
        let mut tiered = match cluster.and_then(|cluster| Ok(Tiered { cluster, bucket: Bucket::start()? })) {
            Ok(tiered) => tiered,
            Err(why) => return harness::skip(&why),
        };

        tiered.cluster.at(1).add_settings(&tiered.bucket.settings());
        tiered.restart(1).await;
        tiered.until_warning("remote_storage_setup").ok();

        tiered.cluster.at(2).add_settings(&tiered.bucket.settings());
        tiered.restart(2).await;
        eventually_blocking("the warning ends", || {
            !tiered.command("cluster health -o json").stdout.contains("remote_storage")
        });
    });
}
