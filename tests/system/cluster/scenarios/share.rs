//! Share groups while leaders, group coordinators and share coordinators fail.

use harness::client::share_member::{ACCEPT, ShareMember, acquired, from_earliest, lags};
use harness::client::{self, connect, produce_values};
use harness::cluster::Options;
use harness::load::faults::{self, InjectedFaults};
use harness::load::{Load, Workload};
use harness::program::run;
use harness::share_workers::SMALL_POLLS;
use harness::{Broker, Cluster, eventually, scenario};
use ketcd::client::messages::create_topics_request::CreatableReplicaAssignment;
use ketcd::client::messages::{BrokerId, FindCoordinatorRequest};
use ketcd::protocol::error::ErrorCode;
use ketcd::types::ids::encode_uuid;

use super::cluster;
use crate::cluster::share_consumers::{self, LeaderFaults, ShareConsumers};

/// Creates the topic `jobs` with the same replicas for each partition, and lets the group `workers` begin
/// with its oldest records.
async fn create_jobs(cluster: &Cluster, partitions: i32, replicas: &[i32]) {
    let replicas: Vec<_> = replicas.iter().copied().map(BrokerId).collect();
    let each = |index| {
        CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(replicas.clone())
    };
    let topic = client::new_topic("jobs", -1, -1, &[("min.insync.replicas", "1")]);
    client::create_on(&cluster.answering(), topic.with_assignments((0..partitions).map(each).collect()))
        .await;
    cluster.until_in_sync("jobs").await;
    from_earliest(&cluster.bootstraps()[0], "workers").await;
}

async fn write(cluster: &Cluster, index: i32, records: usize) {
    let leader = client::elected(&cluster.answering(), "jobs", index).await;
    produce_values(&mut connect(&leader).await, "jobs", index, &vec!["job"; records]).await;
}

async fn member(cluster: &Cluster) -> ShareMember {
    ShareMember::join(&cluster.answering()[0], "workers", "m", "jobs").await
}

#[test]
fn share_groups_get_every_record_and_no_acknowledged_one_again() {
    scenario::run(async {
        let settings = vec![share_consumers::SETTING.to_owned()];
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        let work = Workload { partitions: 3, clients: 0, ..Workload::default() };
        let mut load = Load::start(&cluster, work).await;
        let Some(queues) = ShareConsumers::start(&cluster, SMALL_POLLS).await else { return };
        queues.go_on(3).await;
        for id in cluster.ids() {
            faults::kill(&mut cluster, &load, id, &mut InjectedFaults::default()).await;
            queues.until_in_sync(&cluster).await;
            queues.go_on(3).await;
        }
        queues.finish(&cluster, &mut load, LeaderFaults::Killed).await;
        load.finish(&mut cluster).await;
    });
}

/// Loses what broker 2 has written to a topic since broker 3 was stopped.
async fn elect_uncleanly(cluster: &mut Cluster, topic: &str) {
    cluster.stop(2);
    cluster.restart(3).await;
    run(&["cluster", "elect", topic, "--unclean", "--yes", "-b", &cluster.answering().join(",")]).ok();
    cluster.restart(2).await;
    cluster.until_in_sync(topic).await;
}

fn seek(cluster: &Cluster, to: &str) {
    run(&["group", "seek", "workers", "--topic", "jobs", to, "--yes", "-b", &cluster.answering().join(",")])
        .ok();
}

/// The group has passed 11 records, of which an unclean election keeps one. Then the new leader gets
/// `records`, while no member fetches.
fn records_after_an_unclean_election_are_delivered(records: usize, passes_by_seek: bool) {
    scenario::run(async {
        let settings = vec![share_consumers::SETTING.to_owned()];
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        create_jobs(&cluster, 1, &[2, 3]).await;
        write(&cluster, 0, 1).await;
        member(&cluster).await.leave().await;
        cluster.stop(3);
        write(&cluster, 0, 10).await;
        if passes_by_seek {
            seek(&cluster, "--to-latest");
        } else {
            let mut before = member(&cluster).await;
            assert_eq!(before.wait().await, [(0..11, 1)]);
            assert_eq!(before.acknowledge(0..11, ACCEPT).await, ErrorCode::None);
            before.close().await;
        }
        elect_uncleanly(&mut cluster, "jobs").await;
        write(&cluster, 0, records).await;
        let mut after = member(&cluster).await;
        let count = records as i64;
        eventually("the lag counts them", async || {
            lags(&mut after.coordinator, "workers").await == [(1, count)]
        })
        .await;
        assert_eq!(after.wait().await, [(1..1 + count, 1)]);
    });
}

#[test]
fn records_below_the_stored_start_offset_are_delivered_after_an_unclean_election() {
    records_after_an_unclean_election_are_delivered(4, false);
}

#[test]
fn records_below_a_seek_are_delivered_after_an_unclean_election_although_the_log_has_grown_again() {
    records_after_an_unclean_election_are_delivered(30, true);
}

#[test]
fn state_that_an_unclean_election_has_lost_is_in_health_until_a_seek() {
    scenario::run(async {
        const STATES: &str = "__share_group_state";
        let settings = ["num.partitions", "min.isr"]
            .map(|key| format!("share.coordinator.state.topic.{key}=1"))
            .to_vec();
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        create_jobs(&cluster, 1, &[1]).await;
        ShareMember::join(&cluster.answering()[0], "creates-the-topic", "m", "jobs").await.leave().await;
        run(&["topic", "reassign", STATES, "0=2,3", "--wait", "-b", &cluster.answering().join(",")]).ok();
        cluster.stop(3);
        member(&cluster).await.leave().await;
        write(&cluster, 0, 1).await;
        elect_uncleanly(&mut cluster, STATES).await;
        let is_named = || {
            let names_it = |broker: &Broker| {
                broker
                    .admin("/readyz?verbose")
                    .1
                    .contains("jobs-0 of group workers). Such a partition delivers nothing. Stop")
            };
            cluster.brokers.values().any(names_it)
        };
        eventually("health names the partition", async || is_named()).await;
        seek(&cluster, "--to-earliest");
        assert_eq!(member(&cluster).await.wait().await, [(0..1, 1)]);
        eventually("health does not name it", async || !is_named()).await;
    });
}

#[test]
fn seek_of_a_topic_fails_while_one_of_its_partitions_has_no_leader() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options::default()).await else { return };
        cluster.create_topic("jobs", 3, 1, &[]).await;
        cluster.stop(3);
        let brokers = cluster.answering().join(",");
        let seek =
            || run(&["group", "seek", "g", "--topic", "jobs", "--to-earliest", "--dry-run", "-b", &brokers]);
        eventually("the seek names the partition", async || seek().stderr.contains("has no leader now"))
            .await;
    });
}

#[test]
fn partitions_load_over_few_connections_and_those_without_a_coordinator_do_not_stop_the_others() {
    scenario::run(async {
        const PARTITIONS: i32 = 200;
        let settings = [share_consumers::SETTING, "share.coordinator.state.topic.replication.factor=1"]
            .map(str::to_owned)
            .to_vec();
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        create_jobs(&cluster, PARTITIONS, &[1]).await;
        let mut member = member(&cluster).await;
        member.add_partitions(member.topic, PARTITIONS).await;
        let connections = cluster.brokers[&3].metric("ketcd_server_connections_open");
        assert!(connections < 30.0, "{connections}");

        let keys = (0..PARTITIONS)
            .map(|index| client::text(&format!("workers:{}:{index}", encode_uuid(member.topic.uuid()))));
        let find = FindCoordinatorRequest::default().with_key_type(2).with_coordinator_keys(keys.collect());
        let found = member.peer.call(&find).await.unwrap().coordinators;
        let [healthy, stalled] =
            [2, 3].map(|id| found.iter().position(|it| it.node_id.0 == id).unwrap() as i32);
        write(&cluster, stalled, 1).await;
        assert_eq!(member.wait().await, [(0..1, 1)]);
        cluster.kill(3);
        member.index = stalled;
        let request = member.request(Some(0..1), ACCEPT);
        let response = member.peer.call(&request).await.unwrap();
        assert_eq!(response.topics[0].1[0].acknowledge_error, ErrorCode::NotLeaderOrFollower);
        write(&cluster, stalled, 1).await;
        member.index = healthy;
        for offset in 0..50 {
            write(&cluster, healthy, 1).await;
            let response = member.fetch_with(|request| request.max_wait_ms = 300_000).await;
            assert_eq!(acquired(&response), [(offset..offset + 1, 1)]);
            assert_eq!(member.acknowledge(offset..offset + 1, ACCEPT).await, ErrorCode::None);
        }
        let names_it =
            async || cluster.brokers[&1].admin("/readyz?verbose").1.contains("cannot be loaded or stored");
        eventually("health names the partition", names_it).await;
        cluster.restart(3).await;
        assert_eq!(member.wait().await, [(1..2, 1)], "the acknowledgement is stored late");
    });
}

/// The frozen broker stays in the ISR of the state's partition for longer than the test may take.
#[test]
fn records_are_delivered_while_acknowledgements_wait_for_a_frozen_follower() {
    scenario::run(async {
        const STATES: &str = "__share_group_state";
        let settings = ["state.topic.num.partitions=1", "write.timeout.ms=600000"]
            .map(|setting| format!("share.coordinator.{setting}"))
            .to_vec();
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        create_jobs(&cluster, 1, &[1]).await;
        write(&cluster, 0, 1).await;
        let mut member = member(&cluster).await;
        assert_eq!(member.wait().await, [(0..1, 1)]);
        write(&cluster, 0, 1).await;

        let coordinator = cluster.view(STATES).await.partitions[&0].leader;
        let follower = if coordinator == 2 { 3 } else { 2 };
        cluster.freeze(follower);
        let request = member.request(Some(0..1), ACCEPT);
        let response = member.peer.call(&request).await.unwrap();
        assert_eq!(response.topics[0].1[0].acknowledge_error, ErrorCode::NotLeaderOrFollower);
        assert_eq!(acquired(&response), [(1..2, 1)]);

        cluster.thaw(follower);
        assert_eq!(member.acknowledge(1..2, ACCEPT).await, ErrorCode::None);
    });
}
