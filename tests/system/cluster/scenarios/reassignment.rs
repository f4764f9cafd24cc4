//! Reassignment of replicas under load.

use harness::client::{self, code, named};
use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::{Load, TOPIC, Workload};
use harness::{Cluster, TIMEOUT, eventually, scenario};
use ketcd::client::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ketcd::client::messages::{AlterPartitionReassignmentsRequest, BrokerId};
use ketcd::protocol::error::ErrorCode;

use super::cluster;

#[test]
fn reassignment_under_load_completes_despite_a_killed_broker() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options { brokers: 4, ..Options::default() }).await else { return };
        let load = Load::start(&cluster, Workload { partitions: 4, ..Workload::default() }).await;
        let before = cluster.view(TOPIC).await;
        // Each partition moves from its leader to the broker without a replica of it.
        let targets: Vec<(i32, Vec<i32>)> = before
            .partitions
            .iter()
            .map(|(&partition, known)| {
                let newcomer =
                    cluster.ids().into_iter().find(|id| !known.replicas.contains(id)).expect("four");
                let stay = known.replicas.iter().copied().filter(|&id| id != known.leader);
                (partition, stay.chain([newcomer]).collect())
            })
            .collect();
        let window = load.window("while replicas move");
        reassign(&cluster, &targets).await;
        let (victim, _) = faults::a_follower(&cluster).await;
        cluster.kill(victim);
        cluster.restart(victim).await;
        let there = |view: &client::View| {
            targets.iter().all(|(partition, wanted)| {
                let known = &view.partitions[partition];
                let sorted = |ids: &[i32]| {
                    let mut ids = ids.to_vec();
                    ids.sort_unstable();
                    ids
                };
                sorted(&known.replicas) == sorted(wanted) && sorted(&known.isr) == sorted(wanted)
            })
        };
        cluster.until(TOPIC, "all replicas moved", there).await;
        load.progress(&window).await;
        // The logs of the old replicas are deleted.
        for (partition, wanted) in &targets {
            for id in cluster.ids().into_iter().filter(|id| !wanted.contains(id)) {
                let log = cluster.data_of(id).join(format!("{TOPIC}-{partition}"));
                eventually(&format!("{} is deleted", log.display()), async || !log.exists()).await;
            }
        }
        faults::kill(&mut cluster, &load, victim, &mut InjectedFaults::default()).await;
        load.finish(&mut cluster).await;
    });
}

/// Sends AlterPartitionReassignments to any broker.
async fn reassign(cluster: &Cluster, targets: &[(i32, Vec<i32>)]) {
    let partitions = targets.iter().map(|(partition, replicas)| {
        ReassignablePartition::default()
            .with_partition_index(*partition)
            .with_replicas(Some(replicas.iter().map(|&id| BrokerId(id)).collect()))
    });
    let topic = ReassignableTopic::default().with_name(named(TOPIC)).with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(TIMEOUT.as_millis() as i32)
        .with_topics(vec![topic]);
    let response = cluster.brokers[&1].peer().await.call(&request).await.unwrap();
    assert_eq!(code(response.error_code), ErrorCode::None, "{response:?}");
    for partition in &response.responses[0].partitions {
        assert_eq!(code(partition.error_code), ErrorCode::None, "{response:?}");
    }
}
