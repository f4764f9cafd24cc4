//! Sends batches to partition leaders and retries retriable errors.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ketcd_operations::client::records::{Acks, produce_request, producer_id_request, version_max};
use ketcd_operations::client::{by_leader, no_leader};
use ketcd_operations::prelude::*;
use ketcd_protocol::records::BatchBuilder;

/// The records that this run wrote to one partition. The offsets belong to the run's first and last record,
/// and are `None` with acks=0.
#[derive(Debug, Clone, Serialize)]
pub struct Written {
    pub partition: i32,
    pub records: u64,
    pub first_offset: Option<i64>,
    pub last_offset: Option<i64>,
}

/// An encoded batch, which retries send unchanged.
struct EncodedBatch {
    records: i32,
    bytes: Bytes,
}

/// A producer for one topic.
pub struct Sender {
    pub cluster: Cluster,
    topic: MetadataResponseTopic,
    name: String,
    acks: Acks,
    /// The id and the epoch of an idempotent producer.
    producer: Option<(i64, i16)>,
    sequences: BTreeMap<i32, i32>,
    written: BTreeMap<i32, Written>,
}

impl Sender {
    /// Finds the topic (a broker with automatic topic creation may create it now), and with `idempotent`
    /// requests a producer id.
    pub async fn open(mut cluster: Cluster, name: &str, acks: Acks, idempotent: bool) -> Outcome<Self> {
        let topic = find_or_create(&mut cluster, name).await?;
        let producer = if idempotent { Some(producer_id(&mut cluster).await?) } else { None };
        let sequences = BTreeMap::new();
        let written = BTreeMap::new();
        Ok(Self { cluster, topic, name: name.to_owned(), acks, producer, sequences, written })
    }

    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.topic.partitions.len()).unwrap_or(i32::MAX)
    }

    /// The partitions that have a leader.
    pub fn available(&self) -> Vec<i32> {
        by_leader(&self.topic).into_values().flatten().collect()
    }

    /// The records written so far.
    pub fn written(&self) -> Vec<Written> {
        self.written.values().cloned().collect()
    }

    /// Sends one batch to each partition and waits until all are acknowledged. If a broker refuses one, the
    /// others are written.
    pub async fn send(&mut self, batches: BTreeMap<i32, BatchBuilder>) -> Outcome {
        let mut left: BTreeMap<i32, EncodedBatch> = batches
            .into_iter()
            .map(|(partition, batch)| (partition, self.encode(partition, batch)))
            .collect();
        let mut refused = Ok(());
        let mut is_first = true;
        let sent = retry_with_failover(self.cluster.timeout, async || {
            if !std::mem::take(&mut is_first)
                && let Ok(topic) = self.cluster.topic(&self.name).await
            {
                self.topic = topic;
            }
            self.send_once(&mut left, &mut refused).await
        });
        let sent = sent.await;
        refused.and(sent)
    }

    fn encode(&mut self, partition: i32, mut batch: BatchBuilder) -> EncodedBatch {
        let records = batch.record_count();
        if let Some((id, epoch)) = self.producer {
            let next = self.sequences.entry(partition).or_insert(0);
            batch = batch.producer(id, epoch, *next);
            // Sequence numbers wrap to 0 after the maximum, as in DefaultRecordBatch.incrementSequence.
            *next = next.checked_add(records).unwrap_or_else(|| records - (i32::MAX - *next) - 1);
        }
        EncodedBatch { records, bytes: batch.build() }
    }

    /// Sends the batches once. Those that are written or refused leave `left`; fails if others remain.
    async fn send_once(&mut self, left: &mut BTreeMap<i32, EncodedBatch>, refused: &mut Outcome) -> Outcome {
        let mut requests = Vec::new();
        for (leader, mut partitions) in by_leader(&self.topic) {
            partitions.retain(|partition| left.contains_key(partition));
            let batches = partitions.iter().filter_map(|it| Some((*it, left.get(it)?.bytes.clone())));
            let request = produce_request(&self.topic, self.acks, self.cluster.timeout_ms(), batches);
            if self.acks != Acks::None && !partitions.is_empty() {
                requests.push((leader, request));
            } else if !partitions.is_empty() {
                // There is no response: a batch counts as written when it is sent.
                self.cluster.tell(leader, &request).await?;
                partitions.iter().for_each(|partition| self.note(*partition, left.remove(partition), None));
            }
        }
        let mut last = None;
        for (_, response) in self.cluster.call_brokers(requests, version_max(&self.topic)).await {
            let response = match response {
                Err(error) if error.kind == ErrorKind::Unreachable => {
                    last = Some(error);
                    continue;
                }
                response => response?,
            };
            for result in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
                match self.check(result) {
                    Ok(()) => self.note(result.index, left.remove(&result.index), Some(result.base_offset)),
                    Err(error)
                        if ErrorCode::from_code(result.error_code).is_some_and(ErrorCode::retriable) =>
                    {
                        // Also an unknown topic: the leader may not have seen a new one yet.
                        last = Some(Error { kind: ErrorKind::Temporary, ..error });
                    }

                    Err(error) => {
                        left.remove(&result.index);
                        *refused = std::mem::replace(refused, Ok(())).and(Err(error));
                    }
                }
            }
        }
        let Some((partition, _)) = left.first_key_value() else { return Ok(()) };
        Err(last.unwrap_or_else(|| no_leader(&self.name, *partition)))
    }

    fn check(&self, result: &produce_response::PartitionProduceResponse) -> Outcome {
        // An earlier attempt has written the batch already.
        if result.error_code == ErrorCode::DuplicateSequenceNumber.code() {
            return Ok(());
        }
        let what = format_args!("{}-{} refused the records", self.name, result.index);
        let checked = self.cluster.check(what, result.error_code, &result.error_message);
        checked.map_err(|error| error.of_produce(&self.name, result.error_code))
    }

    /// Counts the records of a batch that was written from the offset `first` on.
    fn note(&mut self, partition: i32, batch: Option<EncodedBatch>, first: Option<i64>) {
        let Some(EncodedBatch { records, .. }) = batch else { return };
        let first_offset = first.filter(|offset| *offset >= 0);
        let new = Written { partition, records: 0, first_offset, last_offset: None };
        let written = self.written.entry(partition).or_insert(new);
        written.records += u64::try_from(records).unwrap_or_default();
        written.last_offset = first_offset.map(|first| first + i64::from(records) - 1);
    }
}

/// The topic. Waits a moment for the leaders of a topic that was just created.
async fn find_or_create(cluster: &mut Cluster, name: &str) -> Outcome<MetadataResponseTopic> {
    let mut asked = 0;
    retry(Some(cluster.timeout.min(Duration::from_secs(5))), async || {
        cluster.refresh(Some(&[name]), true).await?;
        asked += 1;
        // A broker that creates the topic first returns "unknown"; a broker that does not, always returns it.
        let may_come = |error| if asked < 5 { Error { kind: ErrorKind::Temporary, ..error } } else { error };
        cluster.known_topic(name).map_err(may_come)
    })
    .await
}

/// A new producer id. A broker without a prefetched block of ids returns a retriable error.
async fn producer_id(cluster: &mut Cluster) -> Outcome<(i64, i16)> {
    let request = producer_id_request(None, i32::MAX);
    retry(Some(cluster.timeout), async || {
        let response = cluster.ask(&request).await?;
        cluster.check("no producer id", response.error_code, &None)?;
        Ok((response.producer_id.0, response.producer_epoch))
    })
    .await
}
