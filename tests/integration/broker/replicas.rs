//! Several brokers with one store: replica placement, reassignments, elections, brokers that are down, topic
//! deletion.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use harness::client::{
    View, ask_on, connect, fetch, named, produce_values, request_topic, until_all, values_of,
};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ketcd::client::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use ketcd::client::messages::delete_topics_request::DeleteTopicState;
use ketcd::client::messages::describe_log_dirs_request::DescribableLogDirTopic;
use ketcd::client::messages::describe_producers_request::TopicRequest;
use ketcd::client::messages::elect_leaders_request::TopicPartitions;
use ketcd::client::messages::list_partition_reassignments_response::OngoingPartitionReassignment;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::metadata_response::MetadataResponsePartition;
use ketcd::client::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ketcd::client::messages::{
    AlterPartitionReassignmentsRequest, DeleteTopicsRequest, DescribeClusterRequest, DescribeLogDirsRequest,
    DescribeProducersRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest, MetadataRequest,
    OffsetForLeaderEpochRequest, UnregisterBrokerRequest,
};
use ketcd::metadata::inspect::StoredCluster;
use ketcd::metadata::{ConnectionOptions, keys::Keys};
use tempfile::TempDir;

use crate::broker::fixture::{LONG_MS, OwnBroker, fresh_name};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const INVALID_REPLICATION_FACTOR: i16 = 38;
const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
const INVALID_REQUEST: i16 = 42;
const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;
const ELIGIBLE_LEADERS_NOT_AVAILABLE: i16 = 83;
const ELECTION_NOT_NEEDED: i16 = 84;
const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
const BROKER_ID_NOT_REGISTERED: i16 = 102;

/// Brokers 0, 1 and 2; broker 0 runs the embedded etcd.
pub struct ThreeBrokers {
    pub brokers: Vec<Option<OwnBroker>>,
    data: Vec<TempDir>,
    etcd: String,
    keys: Vec<String>,
}

impl ThreeBrokers {
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Starts the brokers with further keys, in which `{id}` is replaced by the broker's id.
    pub async fn start_with(keys: &[&str]) -> Self {
        let keys = keys.iter().map(ToString::to_string).collect();
        let data: Vec<TempDir> = (0..3).map(|_| harness::directory()).collect();
        let mut trio = Self { brokers: vec![None, None, None], data, etcd: String::new(), keys };
        for id in 0..3 {
            trio.run(id).await;
        }
        trio.know_each_other().await;
        trio
    }

    /// Waits until the metadata of every running broker has exactly the running ones, and a controller.
    async fn know_each_other(&self) {
        let running: Vec<_> = self.brokers.iter().flatten().map(|broker| broker.address.clone()).collect();
        let is_complete = |view: &View| view.brokers.len() == running.len() && view.controller >= 0;
        until_all(&running, "any", "the brokers know each other", is_complete).await;
    }

    async fn run(&mut self, id: usize) {
        let node = format!("node.id={id}");
        let endpoints = format!("etcd.endpoints={}", self.etcd);
        let own: Vec<String> = self.keys.iter().map(|key| key.replace("{id}", &id.to_string())).collect();
        let mut keys: Vec<&str> = own.iter().map(String::as_str).collect();
        keys.push(&node);
        if id > 0 {
            keys.push(&endpoints);
        }
        let broker = OwnBroker::start(self.data[id].path(), &keys).await;
        if id == 0 {
            self.etcd = broker.etcd();
        }
        self.brokers[id] = Some(broker);
    }

    pub async fn peer(&self, id: usize) -> BrokerConn {
        connect(&self.brokers[id].as_ref().unwrap().address).await
    }

    pub async fn stop_one(&mut self, id: usize) {
        self.brokers[id].take().unwrap().stop().await;
        self.know_each_other().await;
    }

    pub async fn stop(mut self) {
        for id in (0..3).rev() {
            if let Some(broker) = self.brokers[id].take() {
                broker.stop().await;
            }
        }
    }
}

/// The codes and the first message of DeleteRecords, OffsetForLeaderEpoch and DescribeProducers.
async fn answers(peer: &mut BrokerConn, topic: &str, index: i32) -> ([i16; 3], Option<String>) {
    let (deleted, _) = crate::broker::delete_records::delete(peer, topic, index, 0).await;
    let partition = OffsetForLeaderPartition::default().with_partition(index).with_leader_epoch(0);
    let asked = OffsetForLeaderTopic::default().with_topic(named(topic)).with_partitions(vec![partition]);
    let epochs = OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(vec![asked]);
    let epochs = peer.call(&epochs).await.unwrap().topics.remove(0).partitions.remove(0);
    let asked = TopicRequest::default().with_name(named(topic)).with_partition_indexes(vec![index]);
    let producers = DescribeProducersRequest::default().with_topics(vec![asked]);
    let producers = peer.call(&producers).await.unwrap().topics.remove(0).partitions.remove(0);
    let message = producers.error_message.map(|message| message.to_string());
    ([deleted, epochs.error_code, producers.error_code], message)
}

#[tokio::test]
async fn clients_are_referred_to_the_leader_by_brokers_without_a_replica() {
    let trio = ThreeBrokers::start().await;
    let (topic, code) = create(&mut trio.peer(0).await, &[&[0, 1]]).await;
    assert_eq!(code, 0);
    let no = NOT_LEADER_OR_FOLLOWER;
    let unknown = UNKNOWN_TOPIC_OR_PARTITION;
    // Followers know the producers too.
    for (id, codes) in [(0, [0, 0, 0]), (1, [no, no, 0]), (2, [no, no, no])] {
        let mut peer = trio.peer(id).await;
        let message = eventually("the broker knows the topic", async || {
            let (answered, message) = answers(&mut peer, &topic, 0).await;
            (answered == codes).then_some(message)
        })
        .await;
        let expected = format!("this broker does not lead {topic}-0; the leader is broker 0 in epoch 0");
        assert_eq!(message, (id == 2).then_some(expected));
        assert_eq!(answers(&mut peer, &topic, 1).await.0, [unknown; 3]);
    }
    trio.stop().await;
}

/// A topic with the given replicas of each partition.
pub async fn create(peer: &mut BrokerConn, assignment: &[&[i32]]) -> (String, i16) {
    let name = fresh_name("replicas");
    let one = |(index, ids): (usize, &&[i32])| {
        CreatableReplicaAssignment::default()
            .with_partition_index(i32::try_from(index).unwrap())
            .with_broker_ids(ids.iter().map(|id| (*id).into()).collect())
    };
    let topic = CreatableTopic::default()
        .with_name(named(&name))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(assignment.iter().enumerate().map(one).collect());
    (name, create_topic(peer, topic).await)
}

/// Returns the error code, or 0 when every running broker has the topic in its metadata.
async fn create_topic(peer: &mut BrokerConn, topic: CreatableTopic) -> i16 {
    let made = request_topic(peer, topic).await.unwrap();
    if made.error_code == 0 {
        let brokers: Vec<_> = ask_on(peer, &made.name).await.unwrap().brokers.into_values().collect();
        let has_topic = |view: &View| view.partitions.len() == usize::try_from(made.num_partitions).unwrap();
        until_all(&brokers, &made.name, "every broker has the topic", has_topic).await;
    }
    made.error_code
}

async fn partitions(peer: &mut BrokerConn, topic: &str) -> Vec<MetadataResponsePartition> {
    let asked = MetadataRequestTopic::default().with_name(Some(named(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![asked]));
    peer.call_at(&request, 12).await.unwrap().topics.remove(0).partitions
}

pub async fn partition(peer: &mut BrokerConn, topic: &str) -> MetadataResponsePartition {
    partitions(peer, topic).await.remove(0)
}

pub fn ids<T: Copy + Into<i32>>(ids: &[T]) -> Vec<i32> {
    ids.iter().map(|id| (*id).into()).collect()
}

pub async fn reassign(peer: &mut BrokerConn, topic: &str, target: Option<&[i32]>) -> i16 {
    let target = target.map(|ids| ids.iter().map(|id| (*id).into()).collect());
    let partition = ReassignablePartition::default().with_partition_index(0).with_replicas(target);
    let topic = ReassignableTopic::default().with_name(named(topic)).with_partitions(vec![partition]);
    let request =
        AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS);
    peer.call_at(&request, 1).await.unwrap().responses[0].partitions[0].error_code
}

async fn moving(peer: &mut BrokerConn) -> Vec<OngoingPartitionReassignment> {
    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    let response = peer.call_at(&request, 0).await.unwrap();
    response.topics.into_iter().flat_map(|topic| topic.partitions).collect()
}

/// The error codes of an election for one partition, or of an election for all partitions.
async fn elect(peer: &mut BrokerConn, kind: i8, topic: Option<&str>) -> Vec<i16> {
    let topics =
        topic.map(|name| vec![TopicPartitions::default().with_topic(named(name)).with_partitions(vec![0])]);
    let request = ElectLeadersRequest::default()
        .with_election_type(kind)
        .with_topic_partitions(topics)
        .with_timeout_ms(LONG_MS);
    let response = peer.call_at(&request, 2).await.unwrap();
    assert_eq!(response.error_code, 0);
    let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
    results.map(|result| result.error_code).collect()
}

pub async fn in_sync(peer: &mut BrokerConn, topic: &str, count: usize) {
    eventually("all replicas are in sync", async || partition(peer, topic).await.isr_nodes.len() == count)
        .await;
}

/// Whether a broker has a log of the topic.
async fn has_log(peer: &mut BrokerConn, topic: &str) -> bool {
    let asked = DescribableLogDirTopic::default().with_topic(named(topic)).with_partitions(vec![0]);
    let request = DescribeLogDirsRequest::default().with_topics(Some(vec![asked]));
    let response = peer.call_at(&request, 4).await.unwrap();
    response.results.iter().any(|directory| !directory.topics.is_empty())
}

#[tokio::test]
async fn replicas_are_spread_over_brokers_and_invalid_placements_are_refused() {
    let trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(1).await;
    let spread = fresh_name("spread");
    let topic =
        CreatableTopic::default().with_name(named(&spread)).with_num_partitions(6).with_replication_factor(3);
    assert_eq!(create_topic(&mut peer, topic.clone()).await, 0);
    let made = partitions(&mut peer, &spread).await;
    assert!(made.iter().all(|one| ids(&one.replica_nodes).into_iter().collect::<BTreeSet<_>>().len() == 3));
    let mut leaders: Vec<i32> = made.iter().map(|one| one.leader_id.0).collect();
    leaders.sort_unstable();
    assert_eq!(leaders, [0, 0, 1, 1, 2, 2]);
    let too_many = topic.with_name(named("too-many")).with_replication_factor(4);
    assert_eq!(create_topic(&mut peer, too_many).await, INVALID_REPLICATION_FACTOR);
    for wrong in [&[&[0, 9][..]][..], &[&[1, 1]], &[&[]], &[&[0, 1], &[2]]] {
        assert_eq!(create(&mut peer, wrong).await.1, INVALID_REPLICA_ASSIGNMENT, "{wrong:?}");
    }
    let (name, code) = create(&mut peer, &[&[2, 0], &[0, 1]]).await;
    assert_eq!(code, 0);
    let made = partitions(&mut peer, &name).await;
    assert_eq!((ids(&made[0].replica_nodes), made[0].leader_id.0), (vec![2, 0], 2));
    trio.stop().await;
}

#[tokio::test]
async fn reassignment_moves_records_leadership_and_log() {
    let trio = ThreeBrokers::start().await;
    let mut first = trio.peer(0).await;
    let mut second = trio.peer(1).await;
    let mut third = trio.peer(2).await;
    let (name, code) = create(&mut first, &[&[0]]).await;
    assert_eq!(code, 0);
    produce_values(&mut first, &name, 0, &["a", "b"]).await;
    assert!(has_log(&mut first, &name).await && !has_log(&mut second, &name).await);
    // Any broker accepts the request.
    assert_eq!(reassign(&mut third, &name, Some(&[1, 2])).await, 0);
    eventually("the reassignment is complete", async || {
        let state = partition(&mut third, &name).await;
        ids(&state.replica_nodes) == [1, 2] && state.leader_id.0 == 1
    })
    .await;
    assert!(moving(&mut third).await.is_empty());
    eventually("the old log is deleted", async || !has_log(&mut first, &name).await).await;
    let read = eventually("the new leader serves", async || {
        let read = fetch(&mut second, &name, 0, 0).await;
        (read.error_code == 0).then_some(read)
    })
    .await;
    assert_eq!(values_of(read.records.as_ref()), ["a", "b"]);
    assert!(has_log(&mut third, &name).await);
    trio.stop().await;
}

#[tokio::test]
async fn reassignment_to_a_stopped_broker_waits_and_can_be_cancelled() {
    let mut trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (name, code) = create(&mut peer, &[&[0, 1]]).await;
    assert_eq!(code, 0);
    trio.stop_one(2).await;
    assert_eq!(reassign(&mut peer, &name, Some(&[2, 0])).await, 0);
    let state = moving(&mut peer).await.remove(0);
    assert_eq!(ids(&state.replicas), [2, 0, 1]);
    assert_eq!((ids(&state.adding_replicas), ids(&state.removing_replicas)), (vec![2], vec![1]));
    assert_eq!(
        partition(&mut peer, &name).await.offline_replicas.iter().map(|id| id.0).collect::<Vec<_>>(),
        [2]
    );
    assert_eq!(reassign(&mut peer, &name, None).await, 0);
    assert!(moving(&mut peer).await.is_empty());
    let state = partition(&mut peer, &name).await;
    assert_eq!(ids(&state.replica_nodes).into_iter().collect::<BTreeSet<_>>(), BTreeSet::from([0, 1]));
    assert_eq!(reassign(&mut peer, &name, None).await, NO_REASSIGNMENT_IN_PROGRESS);
    for wrong in [&[][..], &[0, 0], &[7]] {
        assert_eq!(reassign(&mut peer, &name, Some(wrong)).await, INVALID_REPLICA_ASSIGNMENT, "{wrong:?}");
    }
    assert_eq!(reassign(&mut peer, "not-there", Some(&[0])).await, 3);
    trio.stop().await;
}

#[tokio::test]
async fn replication_factor_changes_only_if_the_request_allows_it() {
    let trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (name, _) = create(&mut peer, &[&[0, 1]]).await;
    let partition =
        ReassignablePartition::default().with_partition_index(0).with_replicas(Some(vec![0.into()]));
    let topic = ReassignableTopic::default().with_name(named(&name)).with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_topics(vec![topic])
        .with_allow_replication_factor_change(false)
        .with_timeout_ms(LONG_MS);
    let response = peer.call_at(&request, 1).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, INVALID_REPLICATION_FACTOR);
    trio.stop().await;
}

#[tokio::test]
async fn preferred_replica_is_elected_on_request_if_in_sync() {
    let mut trio = ThreeBrokers::start_with(&["auto.leader.rebalance.enable=false"]).await;
    let mut peer = trio.peer(0).await;
    let (name, code) = create(&mut peer, &[&[0, 1, 2]]).await;
    assert_eq!(code, 0);
    in_sync(&mut peer, &name, 3).await;
    assert_eq!(elect(&mut peer, 0, Some(&name)).await, [ELECTION_NOT_NEEDED]);
    assert_eq!(reassign(&mut peer, &name, Some(&[1, 0, 2])).await, 0);
    assert_eq!(
        partition(&mut peer, &name).await.leader_id.0,
        0,
        "a new replica order alone causes no election"
    );
    let epoch = partition(&mut peer, &name).await.leader_epoch;
    assert_eq!(
        elect(&mut peer, 0, None).await,
        [0],
        "an election for all partitions omits those that need none"
    );
    let state = partition(&mut peer, &name).await;
    assert_eq!((state.leader_id.0, state.leader_epoch), (1, epoch + 1));
    assert!(elect(&mut peer, 0, None).await.is_empty());
    assert_eq!(elect(&mut peer, 1, Some(&name)).await, [ELECTION_NOT_NEEDED]);
    assert_eq!(reassign(&mut peer, &name, Some(&[2, 1, 0])).await, 0);
    trio.stop_one(2).await;
    eventually("the stopped broker has left the ISR", async || {
        partition(&mut peer, &name).await.isr_nodes.len() == 2
    })
    .await;
    assert_eq!(elect(&mut peer, 0, Some(&name)).await, [PREFERRED_LEADER_NOT_AVAILABLE]);
    assert_eq!(elect(&mut peer, 0, Some("not-there")).await, [3]);
    trio.stop().await;
}

#[tokio::test]
async fn controller_moves_leadership_back_to_the_preferred_replica() {
    let trio = ThreeBrokers::start_with(&["leader.imbalance.check.interval.seconds=1"]).await;
    let mut peer = trio.peer(0).await;
    let (name, _) = create(&mut peer, &[&[0, 1, 2]]).await;
    in_sync(&mut peer, &name, 3).await;
    assert_eq!(reassign(&mut peer, &name, Some(&[2, 0, 1])).await, 0);
    eventually("the preferred replica leads", async || partition(&mut peer, &name).await.leader_id.0 == 2)
        .await;
    trio.stop().await;
}

#[tokio::test]
async fn stopped_broker_is_listed_as_fenced_until_unregistered() {
    let mut trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (name, _) = create(&mut peer, &[&[2]]).await;
    let unregister = UnregisterBrokerRequest::default().with_broker_id(2.into());
    let refused = peer.call_at(&unregister, 0).await.unwrap();
    assert_eq!(refused.error_code, INVALID_REQUEST, "{refused:?}");
    let address = trio.brokers[2].as_ref().unwrap().address.clone();
    trio.stop_one(2).await;
    let describe = DescribeClusterRequest::default().with_endpoint_type(1);
    let fenced = eventually("the broker is fenced", async || {
        let all = describe.clone().with_include_fenced_brokers(true);
        let response = peer.call_at(&all, 2).await.unwrap();
        response.brokers.into_iter().find(|broker| broker.is_fenced)
    })
    .await;
    assert_eq!((fenced.broker_id.0, format!("{}:{}", fenced.host, fenced.port)), (2, address));
    let live = peer.call_at(&describe, 2).await.unwrap();
    assert_eq!(live.brokers.iter().map(|broker| broker.broker_id.0).collect::<Vec<_>>(), [0, 1]);

    let state = partition(&mut peer, &name).await;
    assert_eq!((state.error_code, state.leader_id.0), (5, -1), "the partition has no leader");
    assert_eq!(ids(&state.offline_replicas), [2]);
    assert_eq!(elect(&mut peer, 1, Some(&name)).await, [ELIGIBLE_LEADERS_NOT_AVAILABLE]);

    assert_eq!(peer.call_at(&unregister, 0).await.unwrap().error_code, 0);
    let all = describe.with_include_fenced_brokers(true);
    assert_eq!(peer.call_at(&all, 2).await.unwrap().brokers.len(), 2);
    assert_eq!(peer.call_at(&unregister, 0).await.unwrap().error_code, BROKER_ID_NOT_REGISTERED);
    trio.stop().await;
}

#[tokio::test]
async fn deleted_topic_is_removed_from_all_brokers_including_a_stopped_one() {
    let mut trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (name, code) = create(&mut peer, &[&[0, 1, 2]]).await;
    assert_eq!(code, 0);
    in_sync(&mut peer, &name, 3).await;
    produce_values(&mut peer, &name, 0, &["a"]).await;
    let on_disk = trio.data[2].path().join(format!("{name}-0"));
    eventually("the log of the last broker is written", async || on_disk.exists().then_some(())).await;
    trio.stop_one(2).await;
    let topic = DeleteTopicState::default().with_name(Some(named(&name)));
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call_at(&request, 6).await.unwrap().responses[0].error_code, 0);
    let keys = Keys::of_cluster("dev");
    let stored = StoredCluster::new(ConnectionOptions::new(vec![trio.etcd.clone()]), keys).unwrap();
    let remaining = async || {
        let (image, _) = stored.read_state().await.unwrap();
        let value = image.topic_values.values().find(|value| value.name.as_str() == name);
        value.map(|value| value.remaining.iter().map(|id| id.get()).collect::<Vec<_>>())
    };
    eventually("the running brokers have deleted their logs", async || remaining().await == Some(vec![2]))
        .await;
    assert!(on_disk.exists(), "the log of the stopped broker");
    trio.run(2).await;
    eventually("the last key of the topic is deleted", async || remaining().await.is_none().then_some(()))
        .await;
    assert!(!on_disk.exists());
    trio.stop().await;
}

#[tokio::test]
async fn leadership_moves_while_deletion_of_many_partitions_is_blocked() {
    let mut trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (moving, code) = create(&mut peer, &[&[1, 0]]).await;
    assert_eq!(code, 0);
    in_sync(&mut peer, &moving, 2).await;
    let (deleted, code) = create(&mut peer, &[&[0_i32][..]; 50]).await;
    assert_eq!(code, 0);
    for partition in 0..50 {
        produce_values(&mut peer, &deleted, partition, &["old"]).await;
    }
    let log_dirs = Arc::clone(&trio.brokers[0].as_ref().unwrap().node().broker().cx.log_dirs);
    let disk = log_dirs.faults(0).unwrap();
    disk.set_hold_renames(true);
    let topic = DeleteTopicState::default().with_name(Some(named(&deleted)));
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call_at(&request, 6).await.unwrap().responses[0].error_code, 0);

    trio.stop_one(1).await;
    eventually("broker 0 leads", async || partition(&mut peer, &moving).await.leader_id.0 == 0).await;
    produce_values(&mut peer, &moving, 0, &["after"]).await;
    let old = trio.data[0].path().join(format!("{deleted}-0"));
    assert!(old.exists(), "the deletion is still blocked");

    // The name can be used for a new topic, whose records wait until the old files are deleted.
    let again = CreatableTopic::default()
        .with_name(named(&deleted))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_assignments(vec![]);
    assert_eq!(create_topic(&mut peer, again).await, 0);
    disk.set_hold_renames(false);
    let leader = partition(&mut peer, &deleted).await.leader_id.0;
    let mut leader = trio.peer(usize::try_from(leader).unwrap()).await;
    assert_eq!(produce_values(&mut leader, &deleted, 0, &["new"]).await, 0);
    assert_eq!(values_of(fetch(&mut leader, &deleted, 0, 0).await.records.as_ref()), ["new"]);
    trio.stop().await;
}

/// Flips one bit in a sealed segment of the leader. The other replicas have the record, from which the leader
/// restores it.
#[tokio::test]
async fn damaged_records_that_were_found_are_not_served_and_are_restored_from_another_replica() {
    let keys =
        ["log.segment.bytes=1048576", "auto.leader.rebalance.enable=false", "log.scrub.interval.ms=100"];
    let trio = ThreeBrokers::start_with(&keys).await;
    let mut peer = trio.peer(0).await;
    let (name, code) = create(&mut peer, &[&[0, 1, 2]]).await;
    assert_eq!(code, 0);
    in_sync(&mut peer, &name, 3).await;
    let value = |offset: i64| format!("{offset:05}").repeat(50_000);
    for offset in 0..12 {
        assert_eq!(produce_values(&mut peer, &name, 0, &[&value(offset)]).await, offset);
    }
    let path = trio.data[0].path().join(format!("{name}-0/{:020}.log", 0));
    let good = std::fs::read(&path).unwrap();
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    file.write_all_at(&[good[300_000] ^ 1], 300_000).unwrap();
    // Only the first read of a sealed segment checks it, and a follower may have made that one. The scrub
    // finds the damage in either case.
    eventually("the damaged broker gives up the leadership", async || {
        partition(&mut peer, &name).await.leader_id.0 != 0
    })
    .await;
    // A consumer reads from the current leader, and gets either the correct value or an error.
    let mut next = 0;
    eventually("all records are read", async || {
        let leader = partition(&mut peer, &name).await.leader_id.0;
        let mut leader = trio.peer(usize::try_from(leader).ok()?).await;
        let read = fetch(&mut leader, &name, 0, next).await;
        if read.error_code != 0 {
            return None;
        }
        for read in &values_of(read.records.as_ref()) {
            if *read == value(next) {
                next += 1;
            } else {
                assert!((0..next).any(|earlier| *read == value(earlier)), "a wrong value at {next}");
            }
        }
        (next == 12).then_some(())
    })
    .await;
    eventually("the segment is fetched again", async || std::fs::read(&path).unwrap() == good).await;
    in_sync(&mut peer, &name, 3).await;
    assert_eq!(trio.brokers[0].as_ref().unwrap().node().broker().cx.log_dirs.damaged().len(), 0);
    trio.stop().await;
}
