//! `ketcd perf transactions`: producers that write transactions one after another. A transaction writes to every partition of the topic, then
//! commits. Uses the protocol with a new epoch for each transaction (KIP-890), so Kafka 4 or ketcd is needed.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};

use super::run::Run;
use super::setup::{self, RunArgs};
use crate::cli::client::by_leader;
use crate::cli::client::coordinators::Kind;
use crate::cli::client::records::{produce_request, producer_id_request, version_max};
use crate::cli::prelude::*;
use crate::cli::terminal::input::Acks;
use crate::client::BrokerConn;
use crate::protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;
use crate::protocol::records::{BatchBuilder, NewRecord};
use crate::types::Clock;

/// The version of EndTxn that returns the epoch of the next transaction.
const END_VERSION: i16 = 5;

/// Options of `ketcd perf transactions`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The latency is that of the commit. Requests are transactions.

Examples:
  ketcd perf transactions -p 4
  ketcd perf transactions -p 4 --producers 16 --pid $(pidof ketcd) -o json")]
pub struct TransactionsArgs {
    /// Number of concurrent producers
    #[arg(long, value_name = "N", default_value_t = 1)]
    producers: u32,
    /// Records in a transaction, spread over the partitions
    #[arg(long, value_name = "N", default_value_t = 100)]
    records: usize,
    /// Bytes per record value
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    record_size: usize,
    #[command(flatten)]
    run: RunArgs,
}

/// Runs the command.
pub async fn run(args: TransactionsArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.run.connect).await?;
    let topic = setup::topic(&mut cluster, &args.run).await?;
    let value = vec![b'x'; args.record_size];
    let per_partition = args.records.div_ceil(topic.partitions.len().max(1));
    let mut producers = Vec::new();
    for number in 0..args.producers {
        let id = format!("ketcd-perf-{}-{number}", std::process::id());
        producers.push(Producer::open(&mut cluster, &topic, &id, &value, per_partition).await?);
    }
    let run = Run::new(None);
    let connections = try_join_all(producers.into_iter().map(|producer| producer.repeat(&run)));
    let settings = json!({
        "producers": args.producers,
        "records": per_partition * topic.partitions.len(),
        "record_size": args.record_size,
        "partitions": topic.partitions.len(),
    });
    run.measure("transactions", settings, &mut cluster, &args.run, connections).await
}

/// A producer with its own connections.
struct Producer<'a> {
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
    async fn open(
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

    async fn repeat(mut self, run: &Run) -> Outcome {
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
    }

    /// The batch for each partition in this transaction.
    fn batch(&self) -> Outcome<Bytes> {
        let builder = BatchBuilder::new().producer(self.producer.0, self.epoch, 0);
        let mut builder = builder.attributes(ATTRIBUTE_TRANSACTIONAL);
        let timestamp = Clock::system().now_ms();
        for _ in 0..self.records {
            let record = NewRecord { timestamp, key: None, value: Some(self.value), headers: &[] };
            builder.push(record).map_err(|full| CliError::usage(full.to_string()))?;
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
            (self.producer, self.epoch) = (response.producer_id, response.producer_epoch);
            return Ok(());
        }
    }
}

impl Leader<'_> {
    /// Writes the batch to every partition of this leader. Partitions whose earlier transaction is not complete are tried again.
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
