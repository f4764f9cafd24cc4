//! The transaction APIs with raw requests: both protocols of producers, errors, offsets, listings.

use harness::client::{build, fetch_partition, fetch_request, named, now_ms, produce_request, text};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ketcd::client::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use ketcd::client::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ketcd::client::messages::{
    AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest, EndTxnResponse,
    FindCoordinatorRequest, GroupId, InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest,
    OffsetFetchRequest, ProducerId, TransactionalId, TxnOffsetCommitRequest,
};
use ketcd::protocol::records::BatchBuilder;

use crate::broker::fixture::{LONG_MS, fresh_name, groups_are_served, peer, shared, topic, topic_with};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const INVALID_REQUEST: i16 = 42;
const INVALID_PRODUCER_EPOCH: i16 = 47;
const INVALID_TXN_STATE: i16 = 48;
const INVALID_TRANSACTION_TIMEOUT: i16 = 50;
const CONCURRENT_TRANSACTIONS: i16 = 51;
const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
const OPERATION_NOT_ATTEMPTED: i16 = 55;
const UNSTABLE_OFFSET_COMMIT: i16 = 88;
const PRODUCER_FENCED: i16 = 90;
const TRANSACTION_ABORTABLE: i16 = 120;

/// The Produce version from which on a batch adds its partition to the transaction.
const ADDS_PARTITIONS: i16 = 12;

/// Waits until the broker coordinates transactions: the first request creates their topic.
pub async fn are_served(peer: &mut BrokerConn) {
    for number in 0..12 {
        let id = format!("warm-{number}");
        eventually("the coordinator serves transactions", async || {
            let find =
                FindCoordinatorRequest::default().with_key_type(1).with_coordinator_keys(vec![text(&id)]);
            let found = peer.call_at(&find, 4).await.unwrap().coordinators.remove(0).error_code;
            let describe = DescribeTransactionsRequest::default()
                .with_transactional_ids(vec![TransactionalId(text(&id))]);
            let described = peer.call_at(&describe, 0).await.unwrap().transaction_states.remove(0).error_code;
            found == 0 && ![14, 15, 16].contains(&described)
        })
        .await;
    }
}

/// A transactional producer.
struct Producer {
    peer: BrokerConn,
    id: TransactionalId,
    producer: ProducerId,
    epoch: i16,
    sequence: i32,
}

async fn init(peer: &mut BrokerConn, id: &str, timeout_ms: i32, version: i16) -> InitProducerIdResponse {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(id))))
        .with_transaction_timeout_ms(timeout_ms);
    peer.call_at(&request, version).await.unwrap()
}

impl Producer {
    async fn new(id: &str) -> Self {
        let mut peer = peer().await;
        are_served(&mut peer).await;
        let response = eventually("a producer id", async || {
            let response = init(&mut peer, id, LONG_MS, 5).await;
            (response.error_code != CONCURRENT_TRANSACTIONS).then_some(response)
        })
        .await;
        assert_eq!(response.error_code, 0);
        let id = TransactionalId(text(id));
        Self { peer, id, producer: response.producer_id, epoch: response.producer_epoch, sequence: 0 }
    }

    /// Adds partitions as clients before KIP-890 do; returns their error codes.
    async fn add(&mut self, topic: &str, partitions: &[i32]) -> Vec<i16> {
        let topic =
            AddPartitionsToTxnTopic::default().with_name(named(topic)).with_partitions(partitions.to_vec());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.producer)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let response = self.peer.call_at(&request, 3).await.unwrap();
        let results = &response.results_by_topic_v3_and_below[0].results_by_partition;
        results.iter().map(|result| result.partition_error_code).collect()
    }

    async fn send(&mut self, topic: &str, value: &str, version: i16) -> i16 {
        let builder =
            BatchBuilder::new().producer(self.producer.0, self.epoch, self.sequence).attributes(0x10);
        let records = build(builder, &[(now_ms(), value)]);
        let request =
            produce_request(topic, 0, -1, Some(records)).with_transactional_id(Some(self.id.clone()));
        let response = self.peer.call_at(&request, version).await.unwrap();
        let code = response.responses[0].partition_responses[0].error_code;
        self.sequence += i32::from(code == 0);
        code
    }

    async fn end(&mut self, commits: bool, version: i16) -> EndTxnResponse {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.producer)
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        self.peer.call_at(&request, version).await.unwrap()
    }

    /// Ends the transaction as clients with KIP-890 do: the next one has another epoch.
    async fn end_and_continue(&mut self, commits: bool) {
        let response = self.end(commits, 5).await;
        assert_eq!(response.error_code, 0);
        self.producer = response.producer_id;
        self.epoch = response.producer_epoch;
        self.sequence = 0;
    }
}

/// Last stable offset and number of aborted transactions.
async fn stable(topic: &str) -> (i64, usize) {
    let request = fetch_request(topic, vec![fetch_partition(0, 0)]).with_isolation_level(1);
    let response = peer().await.call_at(&request, 12).await.unwrap().responses.remove(0).partitions.remove(0);
    (response.last_stable_offset, response.aborted_transactions.map_or(0, |aborted| aborted.len()))
}

#[tokio::test]
async fn batches_add_their_partition_and_each_transaction_has_its_own_epoch() {
    let topic = topic(&mut peer().await, "txn").await.name;
    let mut producer = Producer::new(&fresh_name("txn")).await;
    let first = producer.epoch;
    for (round, commits) in [(0, true), (1, false), (2, true)] {
        assert_eq!(producer.send(&topic, "a", ADDS_PARTITIONS).await, 0, "round {round}");
        assert_eq!(producer.send(&topic, "b", ADDS_PARTITIONS).await, 0);
        assert_eq!(stable(&topic).await.0, round * 3, "the transaction is open");
        producer.end_and_continue(commits).await;
        let end = (round + 1) * 3;
        eventually("the marker is written", async || stable(&topic).await.0 == end).await;
    }
    assert_eq!(producer.epoch, first + 3);
    assert_eq!(stable(&topic).await, (9, 1));
}

#[tokio::test]
async fn clients_before_kip_890_must_add_partitions_first() {
    groups_are_served(shared()).await;
    let topic = topic_with(&mut peer().await, "txn", 2, &[]).await.name;
    let mut producer = Producer::new(&fresh_name("txn")).await;
    assert_eq!(producer.send(&topic, "a", 10).await, INVALID_TXN_STATE, "these clients know no other code");
    assert_eq!(producer.send(&topic, "a", 11).await, TRANSACTION_ABORTABLE);
    let group = fresh_name("txn-group");
    assert_eq!(commit_offset(&mut producer, &group, &topic, 5, 3).await, INVALID_TXN_STATE);
    assert_eq!(commit_offset(&mut producer, &group, &topic, 5, 4).await, TRANSACTION_ABORTABLE);
    assert_eq!(producer.add(&topic, &[1, 7]).await, [OPERATION_NOT_ATTEMPTED, UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!(producer.add(&topic, &[0]).await, [0]);
    assert_eq!(producer.send(&topic, "a", 11).await, 0);
    assert_eq!(producer.end(true, 4).await.error_code, 0);
    assert_eq!(producer.end(true, 4).await.error_code, 0, "a repeated request");
    assert_eq!(producer.end(false, 4).await.error_code, INVALID_TXN_STATE);
    assert_eq!(producer.add(&topic, &[0]).await, [0]);
    assert_eq!(producer.send(&topic, "b", 11).await, 0, "the sequence continues");
    assert_eq!(producer.end(false, 4).await.error_code, 0);
    eventually("both markers are written", async || stable(&topic).await == (4, 1)).await;
}

/// EndTxn would write a marker into the log of a coordinator.
#[tokio::test]
async fn producer_cannot_add_partitions_of_internal_topics() {
    let mut producer = Producer::new(&fresh_name("txn")).await;
    for topic in ["__transaction_state", "__consumer_offsets"] {
        assert_eq!(producer.add(topic, &[0]).await, [TOPIC_AUTHORIZATION_FAILED], "{topic}");
    }
    assert_eq!(producer.end(true, 4).await.error_code, INVALID_TXN_STATE, "no transaction has begun");
}

#[tokio::test]
async fn invalid_requests_get_kafkas_errors() {
    let mut peer = peer().await;
    are_served(&mut peer).await;
    for version in 0..=5 {
        assert_eq!(init(&mut peer, "", LONG_MS, version).await.error_code, INVALID_REQUEST);
        for timeout in [0, -1, 900_001] {
            let response = init(&mut peer, "timeout", timeout, version).await;
            assert_eq!((response.error_code, response.producer_id.0), (INVALID_TRANSACTION_TIMEOUT, -1));
        }
    }
    let topic = topic(&mut peer, "txn").await.name;
    let mut producer = Producer::new(&fresh_name("txn")).await;
    assert_eq!(producer.end(true, 5).await.error_code, INVALID_TXN_STATE, "there is no transaction");
    let records = build(BatchBuilder::new().producer(5, 0, 0).attributes(0x10), &[(now_ms(), "x")]);
    let response = peer.call_at(&produce_request(&topic, 0, -1, Some(records)), 12).await.unwrap();
    let code = response.responses[0].partition_responses[0].error_code;
    assert_eq!(code, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "a transactional batch without an id");
}

#[tokio::test]
async fn old_instance_of_a_producer_is_fenced_in_every_api() {
    let topic = topic(&mut peer().await, "txn").await.name;
    let id = fresh_name("txn");
    let mut old = Producer::new(&id).await;
    assert_eq!(old.send(&topic, "old", ADDS_PARTITIONS).await, 0);
    let mut new = Producer::new(&id).await;
    assert_eq!(new.producer, old.producer);
    assert!(new.epoch > old.epoch);
    assert_eq!(old.send(&topic, "old", ADDS_PARTITIONS).await, INVALID_PRODUCER_EPOCH);
    assert_eq!(old.end(true, 5).await.error_code, PRODUCER_FENCED);
    assert_eq!(old.end(true, 1).await.error_code, INVALID_PRODUCER_EPOCH, "old clients do not know the code");
    assert_eq!(old.add(&topic, &[0]).await, [PRODUCER_FENCED]);
    assert_eq!(new.send(&topic, "new", ADDS_PARTITIONS).await, 0);
    new.end_and_continue(true).await;
    eventually("only the old record is aborted", async || stable(&topic).await == (4, 1)).await;
}

async fn commit_offset(producer: &mut Producer, group: &str, topic: &str, offset: i64, version: i16) -> i16 {
    let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic =
        TxnOffsetCommitRequestTopic::default().with_name(named(topic)).with_partitions(vec![partition]);
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(producer.id.clone())
        .with_group_id(GroupId(text(group)))
        .with_producer_id(producer.producer)
        .with_producer_epoch(producer.epoch)
        .with_topics(vec![topic]);
    producer.peer.call_at(&request, version).await.unwrap().topics[0].partitions[0].error_code
}

/// Error code and committed offset.
async fn committed(peer: &mut BrokerConn, group: &str, topic: &str, require_stable: bool) -> (i16, i64) {
    let topics = OffsetFetchRequestTopics::default().with_name(named(topic)).with_partition_indexes(vec![0]);
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(Some(vec![topics]));
    let request = OffsetFetchRequest::default().with_groups(vec![group]).with_require_stable(require_stable);
    let response = peer.call_at(&request, 8).await.unwrap();
    let partition = &response.groups[0].topics[0].partitions[0];
    (partition.error_code, partition.committed_offset)
}

#[tokio::test]
async fn offsets_count_when_their_transaction_is_committed() {
    groups_are_served(shared()).await;
    let mut peer = peer().await;
    let topic = topic(&mut peer, "txn").await.name;
    let group = fresh_name("txn-group");
    let mut producer = Producer::new(&group).await;
    assert_eq!(commit_offset(&mut producer, &group, &topic, 5, 5).await, 0);
    assert_eq!(committed(&mut peer, &group, &topic, true).await, (UNSTABLE_OFFSET_COMMIT, -1));
    assert_eq!(committed(&mut peer, &group, &topic, false).await, (0, -1));
    producer.end_and_continue(true).await;
    let known = async || (committed(&mut peer, &group, &topic, true).await == (0, 5)).then_some(());
    eventually("the offset counts", known).await;
    assert_eq!(commit_offset(&mut producer, &group, &topic, 9, 5).await, 0);
    producer.end_and_continue(false).await;
    let known = async || (committed(&mut peer, &group, &topic, true).await == (0, 5)).then_some(());
    eventually("the aborted offset does not count", known).await;
}

#[tokio::test]
async fn transactions_are_described_and_listed_with_filters() {
    let topic = topic(&mut peer().await, "txn").await.name;
    let id = fresh_name("txn-listed");
    let mut producer = Producer::new(&id).await;
    assert_eq!(producer.send(&topic, "a", ADDS_PARTITIONS).await, 0);
    let describe = DescribeTransactionsRequest::default().with_transactional_ids(vec![producer.id.clone()]);
    let state = producer.peer.call_at(&describe, 0).await.unwrap().transaction_states.remove(0);
    assert_eq!((state.error_code, state.transaction_state.as_str()), (0, "Ongoing"));
    assert_eq!((state.producer_id, state.producer_epoch), (producer.producer, producer.epoch));
    assert!(state.transaction_start_time_ms > 0 && state.transaction_timeout_ms == LONG_MS);
    assert_eq!((state.topics[0].topic.as_str(), &state.topics[0].partitions), (topic.as_str(), &vec![0]));
    let all = ListTransactionsRequest::default().with_duration_filter(-1);
    let state = |name: &str| all.clone().with_state_filters(vec![text(name)]);
    let of = |id: i64| all.clone().with_producer_id_filters(vec![ProducerId(id)]);
    let pattern = |pattern: &str| all.clone().with_transactional_id_pattern(Some(text(pattern)));
    for (request, is_listed) in [
        (all.clone(), true),
        (state("Ongoing"), true),
        (state("Empty"), false),
        (of(producer.producer.0), true),
        (of(producer.producer.0 + 1), false),
        (all.clone().with_duration_filter(3_600_000), false),
        (pattern("txn-listed-.*"), true),
        (pattern("listed"), false),
    ] {
        let response = producer.peer.call_at(&request, 2).await.unwrap();
        let found = response.transaction_states.iter().any(|state| state.transactional_id == producer.id);
        assert_eq!((response.error_code, found), (0, is_listed), "{request:?}");
    }
    let unknown = producer.peer.call_at(&state("Frozen"), 2).await.unwrap();
    assert_eq!(unknown.unknown_state_filters, [text("Frozen")]);
    producer.end_and_continue(false).await;
}

#[tokio::test]
async fn transaction_is_aborted_after_its_timeout() {
    const TIMEOUT_MS: i32 = 500;
    // The transaction begins before its record is written. If it has ended in between, the test needs another
    // one.
    let (topic, id, mut producer) = eventually("a record is written within the timeout", async || {
        let topic = topic(&mut peer().await, "txn").await.name;
        let id = fresh_name("txn");
        let mut producer = Producer::new(&id).await;
        let response = init(&mut producer.peer, &id, TIMEOUT_MS, 5).await;
        producer.producer = response.producer_id;
        producer.epoch = response.producer_epoch;
        let begun_ms = now_ms();
        let error = producer.send(&topic, "late", ADDS_PARTITIONS).await;
        assert!(error == 0 || now_ms() - begun_ms >= i64::from(TIMEOUT_MS), "error {error}");
        (error == 0).then_some((topic, id, producer))
    })
    .await;
    eventually("the transaction is aborted", async || stable(&topic).await == (2, 1)).await;
    // As Kafka 4.3: the producer can still abort it, and continue.
    assert_eq!(producer.end(true, 5).await.error_code, INVALID_TXN_STATE);
    producer.end_and_continue(false).await;
    let mut next = Producer::new(&id).await;
    assert_eq!(next.send(&topic, "next", ADDS_PARTITIONS).await, 0);
    next.end_and_continue(true).await;
    eventually("the next one is committed", async || stable(&topic).await == (4, 1)).await;
}
