//! A proxy delivers a marker after its coordinator has abandoned it and has written it through a third
//! broker (rule T7).

use harness::client::{self, build, code, connect, fetch_partition, fetch_request, named, now_ms, text};
use harness::cluster::{Options, SESSION_TTL};
use harness::{Cluster, eventually, scenario};
use ketcd::client::BrokerConn;
use ketcd::client::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ketcd::client::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    InitProducerIdResponse, TransactionalId,
};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;

use super::cluster;

const TOPIC: &str = "orders";
const COORDINATOR: i32 = 1;
const LEADER: i32 = 2;
const MARKER_REQUESTS: &str = r#"ketcd_server_request_duration_seconds_count{api="WriteTxnMarkers"}"#;

/// A producer of the protocol before KIP-890, whose transactions share an epoch.
struct Producer {
    coordinator: BrokerConn,
    leader: BrokerConn,
    id: TransactionalId,
    started: InitProducerIdResponse,
    sequence: i32,
}

impl Producer {
    async fn start(cluster: &Cluster) -> Self {
        let address = |id| cluster.brokers[&id].bootstrap();
        let mut coordinator = connect(&address(COORDINATOR)).await;
        let ids = (0..50).map(|number| text(&format!("shop-{number}"))).collect();
        let find = FindCoordinatorRequest::default().with_key_type(1).with_coordinator_keys(ids);
        let id = eventually("an id of this coordinator", async || {
            let found = coordinator.call(&find).await.unwrap().coordinators;
            found.into_iter().find(|one| one.node_id.0 == COORDINATOR).map(|one| TransactionalId(one.key))
        })
        .await;

        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(900_000);
        let started = eventually("a producer id", async || {
            Some(coordinator.call_at(&init, 4).await.unwrap()).filter(|response| response.error_code == 0)
        })
        .await;
        Self { coordinator, leader: connect(&address(LEADER)).await, id, started, sequence: 0 }
    }

    /// Begins a transaction with one record, as soon as the transaction before it is complete.
    async fn begin(&mut self) {
        let topic = AddPartitionsToTxnTopic::default().with_name(named(TOPIC)).with_partitions(vec![0]);
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.started.producer_id)
            .with_v3_and_below_producer_epoch(self.started.producer_epoch)
            .with_v3_and_below_topics(vec![topic]);
        eventually("the partition is added", async || {
            let topics = self.coordinator.call_at(&add, 3).await.unwrap().results_by_topic_v3_and_below;
            topics[0].results_by_partition[0].partition_error_code == 0
        })
        .await;

        let builder = BatchBuilder::new().producer(
            self.started.producer_id.0,
            self.started.producer_epoch,
            self.sequence,
        );
        let records = build(builder.attributes(ATTRIBUTE_TRANSACTIONAL), &[(now_ms(), "order")]);
        let produce = client::produce_request(TOPIC, 0, -1, Some(records));
        let produce = produce.with_transactional_id(Some(self.id.clone()));
        eventually("the record is written", async || {
            self.leader.call_at(&produce, 10).await.unwrap().responses[0].partition_responses[0].error_code
                == 0
        })
        .await;
        self.sequence += 1;
    }

    async fn end(&mut self, commits: bool) {
        let end = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.started.producer_id)
            .with_producer_epoch(self.started.producer_epoch)
            .with_committed(commits);
        assert_eq!(code(self.coordinator.call_at(&end, 3).await.unwrap().error_code), ErrorCode::None);
    }

    /// The last stable offset, and the first offsets of the aborted transactions.
    async fn outcomes(&mut self) -> (i64, Vec<i64>) {
        let fetch = fetch_request(TOPIC, vec![fetch_partition(0, 0)]).with_isolation_level(1);
        let fetched = self.leader.call_at(&fetch, 12).await.unwrap().responses.remove(0).partitions.remove(0);
        let aborted = fetched.aborted_transactions.into_iter().flatten();
        (fetched.last_stable_offset, aborted.map(|one| one.first_offset).collect())
    }
}

#[test]
fn marker_that_a_proxy_delivers_late_does_not_end_the_next_transaction() {
    scenario::run_in_network(|network| async {
        let options = Options {
            network: Some(network),
            proxies: vec![(1, 2), (2, 1)],
            session_ttl: SESSION_TTL,
            settings: ["replication.factor", "min.isr"]
                .map(|key| format!("transaction.state.log.{key}=1"))
                .to_vec(),
            ..Options::default()
        };
        let Some(mut cluster) = cluster(options).await else { return };
        let topic = client::assigned_topic(TOPIC, &[&[LEADER]]);
        client::create_on(&cluster.answering(), topic).await;
        let mut producer = Producer::start(&cluster).await;

        // The first marker opens the connection on which the second one is delayed.
        producer.begin().await;
        producer.end(true).await;
        producer.begin().await;
        cluster.network.as_mut().unwrap().stall_proxies();
        producer.end(true).await;
        producer.begin().await;
        assert_eq!(producer.outcomes().await, (4, vec![]));

        let markers = |cluster: &Cluster| cluster.brokers[&LEADER].metric(MARKER_REQUESTS);
        let before = markers(&cluster);
        cluster.heal();
        eventually("the abandoned marker arrives", async || markers(&cluster) > before).await;
        assert_eq!(producer.outcomes().await, (4, vec![]), "the third transaction is still open");

        producer.end(false).await;
        eventually("its record is aborted", async || producer.outcomes().await == (6, vec![4])).await;
    });
}
