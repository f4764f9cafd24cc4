//! Share groups while leaders, group coordinators and share coordinators fail.

use harness::client::share_member::{ACCEPT, ShareMember, acquired, from_earliest, lags};
use harness::client::{self, connect, produce_values};
use harness::cluster::Options;
use harness::load::faults::{self, Count};
use harness::load::{Load, Work};
use harness::program::run;
use harness::{Cluster, eventually, scenario};
use ketcd::client::messages::create_topics_request::CreatableReplicaAssignment;
use ketcd::client::messages::{BrokerId, FindCoordinatorRequest};
use ketcd::protocol::error::ErrorCode;
use ketcd::types::ids::encode_uuid;

use super::cluster;
use crate::cluster::queues::{self, Queues};

/// Creates the topic `jobs` with the same replicas for each partition, and lets the group `workers` begin with its oldest records.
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
        let settings = vec![queues::SETTING.to_owned()];
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        let work = Work { partitions: 3, clients: 0, ..Work::default() };
        let mut load = Load::start(&cluster, work).await;
        let Some(queues) = Queues::start(&cluster).await else { return };
        queues.go_on(3).await;
        for id in cluster.ids() {
            faults::kill(&mut cluster, &load, id, &mut Count::default()).await;
            queues.until_in_sync(&cluster).await;
            queues.go_on(3).await;
        }
        queues.finish(&cluster, &mut load).await;
        load.finish(&mut cluster).await;
    });
}

/// The group has finished 11 records, of which an unclean election keeps one. Then the new leader gets `records`.
fn records_after_an_unclean_election_are_delivered(records: usize) {
    scenario::run(async {
        let settings = vec![queues::SETTING.to_owned()];
        let Some(mut cluster) = cluster(Options { settings, ..Options::default() }).await else { return };
        create_jobs(&cluster, 1, &[2, 3]).await;
        write(&cluster, 0, 1).await;
        member(&cluster).await.leave().await;
        cluster.stop(3);
        write(&cluster, 0, 10).await;
        let mut before = member(&cluster).await;
        assert_eq!(before.wait().await, [(0..11, 1)]);
        assert_eq!(before.acknowledge(0..11, ACCEPT).await, ErrorCode::None);
        before.close().await;
        cluster.stop(2);
        cluster.restart(3).await;
        run(&["cluster", "elect", "jobs", "--unclean", "--yes", "-b", &cluster.answering().join(",")]).ok();
        cluster.restart(2).await;
        cluster.until_in_sync("jobs").await;
        write(&cluster, 0, records).await;
        let (mut after, count) = (member(&cluster).await, records as i64);
        if count < 10 {
            eventually("the lag counts them", async || {
                lags(&mut after.coordinator, "workers").await == [(1, count)]
            })
            .await;
        }
        assert_eq!(after.wait().await, [(1..1 + count, 1)]);
    });
}

#[test]
fn records_below_the_stored_start_offset_are_delivered_after_an_unclean_election() {
    records_after_an_unclean_election_are_delivered(4);
}

#[test]
fn records_are_delivered_after_an_unclean_election_although_the_log_has_grown_beyond_the_stored_start_offset()
{
    records_after_an_unclean_election_are_delivered(30);
}

#[test]
fn partitions_load_over_few_connections_and_those_without_a_coordinator_do_not_stop_the_others() {
    scenario::run(async {
        const PARTITIONS: i32 = 200;
        let settings = [queues::SETTING, "share.coordinator.state.topic.replication.factor=1"]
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
        let answer = member.peer.call(&request).await.unwrap();
        assert_eq!(answer.topics[0].1[0].acknowledge_error, ErrorCode::NotLeaderOrFollower);
        write(&cluster, stalled, 1).await;
        member.index = healthy;
        for offset in 0..50 {
            write(&cluster, healthy, 1).await;
            let answer = member.fetch_with(|request| request.max_wait_ms = 300_000).await;
            assert_eq!(acquired(&answer), [(offset..offset + 1, 1)]);
            assert_eq!(member.acknowledge(offset..offset + 1, ACCEPT).await, ErrorCode::None);
        }
        let names_it = async || {
            cluster.brokers[&1].admin("/readyz?verbose").1.contains("their state cannot be loaded or stored")
        };
        eventually("health names the partition", names_it).await;
        cluster.restart(3).await;
        assert_eq!(member.wait().await, [(1..2, 1)], "the acknowledgement is stored late");
    });
}
