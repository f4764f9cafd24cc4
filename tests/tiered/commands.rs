//! The commands and the web UI while the store is slow or away.

use std::time::Duration;

use harness::eventually_blocking;
use serde_json::Value;

use super::fixture::run;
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
