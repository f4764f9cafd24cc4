//! A producer that writes transactions one after another, each with a new epoch (KIP-890).

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use ketcd_base::types::Clock;
use ketcd_client::BrokerConn;
use ketcd_operations::client::by_leader;
use ketcd_operations::client::coordinators::Kind;
use ketcd_operations::client::records::{Acks, produce_request, producer_id_request, version_max};
use ketcd_operations::prelude::*;
use ketcd_protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;
use ketcd_protocol::records::{BatchBuilder, NewRecord};

use super::run::Run;

/// The version of EndTxn that returns the epoch of the next transaction.
const END_VERSION: i16 = 5;

/// A producer with its own connections.
pub struct Producer<'a> {
    id: TransactionalId,
    producer: ProducerId,
    epoch: i16,
    coordinator: BrokerConn,
    leaders: Vec<Leader<'a>>,
    value: &'a [u8],
    records: usize,
}

/// A broker that leads some of the partitions.
struct Leader<'a> {
    peer: BrokerConn,
    topic: &'a MetadataResponseTopic,
    partitions: Vec<i32>,
}

impl<'a> Producer<'a> {
    pub async fn open(
        cluster: &mut Cluster,
        topic: &'a MetadataResponseTopic,
        id: &str,
        value: &'a [u8],
        records: usize,
    ) -> Outcome<Self> {
        let init = |_| producer_id_request(Some(id), 60_000);
        let response =
            cluster.call_coordinator(Kind::Transaction, id, init, |response| response.error_code).await?;
        cluster.check("init", response.error_code, &None)?;
        let mut leaders = Vec::new();
        for (leader, partitions) in by_leader(topic) {
            leaders.push(Leader { peer: cluster.open(leader).await?, topic, partitions });
        }
        let coordinator = cluster.coordinator(Kind::Transaction, id).await?;
        Ok(Self {
            id: TransactionalId(text(id)),
            producer: response.producer_id,
            epoch: response.producer_epoch,
            coordinator: cluster.open(coordinator).await?,
            leaders,
            value,
            records,
        })
    }

    /// Writes transactions until the future is dropped.
    pub fn repeat(mut self, run: &'a Run) -> LocalBoxFuture<'a, Outcome> {
        Box::pin(async move {
            let partitions: usize = self.leaders.iter().map(|leader| leader.partitions.len()).sum();
            let records = u64::try_from(partitions * self.records).unwrap_or(u64::MAX);
            let bytes = records * u64::try_from(self.value.len()).unwrap_or(u64::MAX);
            loop {
                let batch = self.batch()?;
                let id = &self.id;
                let written = self.leaders.iter_mut().map(|leader| leader.write(id, &batch));
                join_all(written).await.into_iter().collect::<Outcome<Vec<()>>>()?;
                let since = run.now();
                self.commit().await?;
                run.latency(&run.latencies, since);
                run.count(records, bytes);
            }
        })
    }

    /// The batch for each partition in this transaction.
    fn batch(&self) -> Outcome<Bytes> {
        let builder = BatchBuilder::new().producer(self.producer.0, self.epoch, 0);
        let mut builder = builder.attributes(ATTRIBUTE_TRANSACTIONAL);
        let timestamp = Clock::system().now_ms();
        for _ in 0..self.records {
            let record = NewRecord { timestamp, key: None, value: Some(self.value), headers: &[] };
            builder.push(record).map_err(|full| Error::invalid(full.to_string()))?;
        }
        Ok(builder.build())
    }

    async fn commit(&mut self) -> Outcome {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.producer)
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        loop {
            let response = self.coordinator.call_at(&request, END_VERSION).await?;
            if must_wait(response.error_code) {
                continue;
            }
            check("commit", response.error_code, None)?;
            self.producer = response.producer_id;
            self.epoch = response.producer_epoch;
            return Ok(());
        }
    }
}

impl Leader<'_> {
    /// Writes the batch to every partition of this leader. Partitions whose earlier transaction is not
    /// complete are tried again.
    async fn write(&mut self, id: &TransactionalId, batch: &Bytes) -> Outcome {
        let mut missing = self.partitions.clone();
        while !missing.is_empty() {
            let batches = missing.iter().map(|partition| (*partition, batch.clone()));
            let request = produce_request(self.topic, Acks::All, 30_000, batches);
            let request = request.with_transactional_id(Some(id.clone()));
            let version = self.peer.version_of::<ProduceRequest>()?.min(version_max(self.topic));
            let response = self.peer.call_at(&request, version).await?;
            let results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
            let codes: BTreeMap<i32, i16> = results.map(|result| (result.index, result.error_code)).collect();
            missing.retain(|partition| codes.get(partition).is_some_and(|code| must_wait(*code)));
            codes
                .values()
                .filter(|code| !must_wait(**code))
                .try_for_each(|code| check("produce", *code, None))?;
        }
        Ok(())
    }
}

/// The transaction before is not complete yet. Kafka returns NOT_ENOUGH_REPLICAS for that too.
fn must_wait(code: i16) -> bool {
    matches!(
        ErrorCode::from_code(code),
        Some(ErrorCode::ConcurrentTransactions | ErrorCode::NotEnoughReplicas)
    )
}
