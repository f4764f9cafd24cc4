//! Transactions over many partitions.

use futures_util::future::join_all;
use harness::client::{self, build, new_topic, now_ms, produce_request, text};
use harness::{Broker, eventually};
use ketcd::client::BrokerConn;
use ketcd::client::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, InitProducerIdResponse, TransactionalId,
};
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;

use super::run::{at_two_sizes, joined};

const TOPIC: &str = "wide";
const PRODUCERS: usize = 12;
const ROUNDS: usize = 5;
const CONNECTIONS: &str = "ketcd_server_connections_accepted_total";
const CHECKS: &str = "ketcd_server_request_duration_seconds_count{api=\"AddPartitionsToTxn\"}";

/// It sends one Produce request to each leader, as the Java client does.
struct Producer {
    name: TransactionalId,
    ids: InitProducerIdResponse,
    coordinator: BrokerConn,
    leaders: Vec<(BrokerConn, Vec<i32>)>,
    /// The Produce requests that it has sent.
    requests: usize,
}

impl Producer {
    async fn start(addresses: &[String], number: usize) -> Self {
        let view = client::view(addresses, TOPIC).await;
        let mut leaders = Vec::new();
        for (id, address) in (1..).zip(addresses) {
            leaders.push((client::connect(address).await, view.led_by(id)));
        }

        let name = TransactionalId(text(&format!("application-{number}")));
        let find = FindCoordinatorRequest::default().with_key_type(1).with_key(name.0.clone());
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(name.clone()))
            .with_transaction_timeout_ms(600_000);
        let (coordinator, ids) = eventually("a producer id", async || {
            let found = leaders[0].0.call_at(&find, 3).await.unwrap().node_id.0;
            let mut coordinator = client::connect(addresses.get(usize::try_from(found - 1).ok()?)?).await;
            let ids = coordinator.call_at(&init, 4).await.unwrap();
            (ids.error_code == 0).then_some((coordinator, ids))
        })
        .await;
        Self { name, ids, coordinator, leaders, requests: 0 }
    }

    async fn commit_one(&mut self) {
        let builder = BatchBuilder::new().producer(self.ids.producer_id.0, self.ids.producer_epoch, 0);
        let batch = build(builder.attributes(ATTRIBUTE_TRANSACTIONAL), &[(now_ms(), "v")]);
        let mut request =
            produce_request(TOPIC, 0, -1, Some(batch)).with_transactional_id(Some(self.name.clone()));
        let data = request.topic_data[0].partition_data.remove(0);

        for (leader, partitions) in &mut self.leaders {
            request.topic_data[0].partition_data =
                partitions.iter().map(|index| data.clone().with_index(*index)).collect();
            eventually("all partitions take the batch", async || {
                self.requests += 1;
                let response = leader.call_at(&request, 12).await.unwrap();
                response.responses[0].partition_responses.iter().all(|one| one.error_code == 0)
            })
            .await;
        }

        let end = EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.ids.producer_id)
            .with_producer_epoch(self.ids.producer_epoch)
            .with_committed(true);
        let ended = self.coordinator.call_at(&end, 5).await.unwrap();
        assert_eq!(ended.error_code, 0);
        self.ids.producer_epoch = ended.producer_epoch;
    }
}

fn total(brokers: &[Broker], metric: &str) -> usize {
    brokers.iter().map(|broker| broker.metric(metric) as usize).sum()
}

#[test]
fn requests_between_brokers_do_not_grow_with_the_partitions_of_a_transaction() {
    at_two_sizes(12, "partitions in each transaction of 12 producers", async |run| {
        let brokers = [1, 2, 3].map(|id| run.broker(id, &["transaction.state.log.num.partitions=3"]));
        let addresses = joined(&brokers).await;
        client::create_on(&addresses, new_topic(TOPIC, run.size as i32, 3, &[])).await;

        let mut producers = join_all((0..PRODUCERS).map(|number| Producer::start(&addresses, number))).await;
        join_all(producers.iter_mut().map(Producer::commit_one)).await;
        let [connections, checks] = [CONNECTIONS, CHECKS].map(|metric| total(&brokers, metric));

        let requests = join_all(producers.iter_mut().map(|producer| async {
            producer.requests = 0;
            for _ in 0..ROUNDS {
                producer.commit_one().await;
            }
            producer.requests
        }))
        .await;

        // A producer can need one from each of the two data threads of two leaders, and two for its markers.
        run.count(
            "connections that 60 transactions open",
            total(&brokers, CONNECTIONS) - connections,
            6 * PRODUCERS,
        );
        run.count(
            "requests to other coordinators",
            total(&brokers, CHECKS) - checks,
            3 * requests.iter().sum::<usize>(),
        );
    });
}
