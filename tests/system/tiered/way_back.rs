//! The feature level that keeps earlier versions out, and the way back to them.
//! `tests/manual/upgrades/tiered.rs` runs those versions.

use harness::cluster::PREFIX;
use harness::eventually_blocking;
use ketcd::protocol::error::ErrorCode;
use serde_json::Value;

use super::fixture::run;
use super::partition::{START, bytes_of};

const LOWER: &str = "cluster features tiered.version=0";

#[test]
fn earlier_version_is_refused() {
    run(1, &[], async |tiered| {
        tiered.command(LOWER).ok();
        // The registration of a broker that does not know the feature.
        let mut etcd = tiered.cluster.etcd.client().await;
        let earlier = format!("{PREFIX}brokers/live/2");
        let own = etcd.get(format!("{PREFIX}brokers/live/1"), None).await.unwrap();
        let mut registration: Value = serde_json::from_slice(own.kvs()[0].value()).unwrap();
        registration["features"].as_object_mut().unwrap().remove("tiered.version").unwrap();
        etcd.put(&*earlier, registration.to_string(), None).await.unwrap();
        tiered.cluster.until("none", "broker 2 is shown", |view| view.brokers.len() == 2).await;
        let raise = || tiered.command("cluster features tiered.version=1");
        assert_ne!(raise().code, 0);
        let refused = tiered.command("topic create t -c remote.storage.enable=true");
        assert!(refused.stderr.contains("tiered.version=1"), "{refused:?}");

        etcd.delete(earlier, None).await.unwrap();
        eventually_blocking("the level is raised", || raise().code == 0);
        tiered.create(&[1], &[]).await;
        let refused = tiered.command(LOWER);
        assert!(refused.code != 0 && refused.stderr.contains("Topic t is tiered"), "{refused:?}");
    });
}

#[test]
fn level_is_lowered_after_retention_has_emptied_the_bucket() {
    run(1, &[], async |tiered| {
        let partition = tiered.create_evicted(&[1]).await;
        let retention = ("retention.bytes", &*bytes_of(7));
        partition
            .configure(&[("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2"), retention])
            .await;
        partition.assert_has(0..7).await;
        partition.write(7..13).await;
        partition.until_offset(START, 6).await;
        assert_ne!(tiered.command(LOWER).code, 0);

        partition.disable_tiering().await;
        eventually_blocking("the level is lowered", || tiered.command(LOWER).code == 0);
        assert_eq!(tiered.objects(), [""; 0]);
        tiered.restart(1).await;
        partition.assert_has(6..13).await;
        assert_ne!(partition.try_configure(&[("remote.storage.enable", "true")]).await, ErrorCode::None);
        tiered.until_healthy();
    });
}
