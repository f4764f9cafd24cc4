//! Chosen histories in which retention leaves a gap between the bucket and the log, and restored metadata
//! does not know that (rule R7).

use std::path::PathBuf;

use harness::bucket::Bucket;
use harness::load::tiers;
use harness::{client, eventually, eventually_blocking, scenario};

use super::Operator;
use super::cases::under_running_brokers;
use super::records::SHORT_MS;
use super::restores::{Restore, RestoreMethod};
use super::tiers::ENABLE;

/// Waits until the log begins after its present end. That leaves a gap if no manifest is written meanwhile.
async fn until_later_records_expire(operator: &Operator, topic: &str) {
    let brokers = operator.cluster.answering();
    let end = eventually("the leader names its end", async || {
        let mut leader = client::connect(&client::elected(&brokers, topic, 0).await).await;
        let (error, _, end, _) = client::list_offset(&mut leader, topic, 0, -1).await;
        (error == 0).then_some(end)
    })
    .await;

    tiers::until_evicted(&brokers, topic, 0, end + 1).await;
}

fn until_health_names_a_gap(operator: &Operator) {
    eventually_blocking("health names the gap", || {
        operator.attempt("cluster health -o json").stdout.contains("they expired in an outage")
    });
}

/// Backs up the metadata, lets retention delete records during an outage of the remote store, and restores
/// that backup. Returns the topic.
async fn restore_to_before_an_expiry(operator: &mut Operator, way: fn(PathBuf) -> RestoreMethod) -> String {
    let topic = operator.create_topic(1, 1, false).await;
    operator.enable_tiering(&topic).await;
    operator.until_evicted().await;
    operator.set_retention(&topic, SHORT_MS).await;
    let backup = operator.backup();

    operator.bucket.iter().for_each(Bucket::refuse);
    until_later_records_expire(operator, &topic).await;

    let stopped = operator.cluster.ids();
    operator.restore(Restore { way: way(backup), stopped, new_disk: None }).await;
    operator.store_returns();
    topic
}

#[test]
fn replaced_metadata_still_knows_what_has_expired_in_an_outage() {
    scenario::run(async {
        let Some(mut operator) = Operator::start_tiered().await else { return };
        let topic = restore_to_before_an_expiry(&mut operator, RestoreMethod::Replace).await;

        // Only a leader that has taken over the manifest removes records.
        tiers::until_more_are_evicted(&operator.cluster.answering(), &topic, 1).await;
        operator.check().await;
    });
}

#[test]
fn expiry_that_only_a_lost_etcd_knew_waits_for_the_command_that_health_names() {
    scenario::run(async {
        let Some(mut operator) = Operator::start_tiered().await else { return };
        restore_to_before_an_expiry(&mut operator, |backup| RestoreMethod::Lost(Some(backup))).await;

        until_health_names_a_gap(&operator);
        operator.repair().await;
        operator.check().await;
    });
}

#[test]
fn expiry_while_a_restore_has_turned_tiering_off_waits_for_the_command_that_health_names() {
    scenario::run(async {
        let Some(mut operator) = Operator::start_tiered().await else { return };
        let topic = operator.create_topic(1, 1, true).await;
        let backup = operator.backup();
        operator.enable_tiering(&topic).await;
        until_later_records_expire(&operator, &topic).await;

        // The brokers keep the topic tiered until the operator accepts the restored setting.
        operator.restore(under_running_brokers(RestoreMethod::Lost(Some(backup)))).await;
        until_later_records_expire(&operator, &topic).await;
        operator.confirm("meta restore --accept");
        for broker in operator.cluster.brokers.values() {
            eventually_blocking("tiering is off", || {
                let described = broker.run(&["topic", "describe", &topic, "-o", "json"]);
                described.code == 0 && !described.stdout.contains(ENABLE)
            });
        }
        until_later_records_expire(&operator, &topic).await;

        operator.enable_tiering(&topic).await;
        until_health_names_a_gap(&operator);
        operator.repair().await;
        operator.check().await;
    });
}
