//! Sends the same batch repeatedly.

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, try_join};
use ketcd_base::types::Moment;
use ketcd_client::{Decodable as _, HeaderVersion as _, RequestWriter, ResponseReader, encode_frame};
use ketcd_operations::client::records::{Acks, produce_request, version_max};
use ketcd_operations::client::{CLIENT_ID, leader};
use ketcd_operations::prelude::*;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::batch::Batch;
use super::pace::{Pacer, Schedule};
use super::run::Run;

/// A connection that writes one batch repeatedly to one partition.
pub struct PerfProducer {
    reader: ResponseReader,
    writer: RequestWriter,
    pacer: Pacer,
    target: Target,
    batch: Batch,
    /// The request with `batch`, encoded once.
    frame: Bytes,
}

/// What a Produce request has beside its batch.
struct Target {
    topic: MetadataResponseTopic,
    partition: i32,
    acks: Acks,
    timeout_ms: i32,
    version: i16,
}

impl Target {
    fn encode(&self, batch: &Batch) -> Outcome<Bytes> {
        let batches = [(self.partition, batch.bytes.clone())];
        let request = produce_request(&self.topic, self.acks, self.timeout_ms, batches);
        Ok(encode_frame(&request, self.version, 0, CLIENT_ID)?)
    }
}

/// A request that waits for its response.
struct InFlight {
    /// The intended time, or the time of sending.
    since: Moment,
    records: u64,
    bytes: u64,
}

impl PerfProducer {
    /// Connects to the leader of the partition.
    pub async fn connect(
        cluster: &Cluster,
        topic: &MetadataResponseTopic,
        partition: i32,
        acks: Acks,
        batch: &Batch,
    ) -> Outcome<Self> {
        let peer = cluster.open(leader(topic, partition)?).await?;
        let version = peer.version_of::<ProduceRequest>()?.min(version_max(topic));
        let target =
            Target { topic: topic.clone(), partition, acks, timeout_ms: cluster.timeout_ms(), version };
        let frame = target.encode(batch)?;
        let (reader, writer) = peer.into_halves();
        Ok(Self { reader, writer, pacer: Pacer::new()?, target, batch: batch.clone(), frame })
    }

    /// Sends until the run has its records or the future is dropped, with at most `inflight` requests in
    /// flight. Responses are read concurrently, so that a full socket does not delay the measurement.
    pub fn drive(
        mut self,
        run: &Run,
        inflight: u32,
        schedule: Option<Schedule>,
    ) -> LocalBoxFuture<'_, Outcome> {
        Box::pin(async move {
            let window = Semaphore::new(usize::try_from(inflight).unwrap_or(1));
            let sent: RefCell<VecDeque<InFlight>> = RefCell::default();
            let done = |request: InFlight| {
                run.latency(&run.latencies, request.since);
                run.count(request.records, request.bytes);
            };
            let sending = async {
                for index in 0.. {
                    let intended = schedule.map(|schedule| schedule.moment(index));
                    if let Some(moment) = intended {
                        self.pacer.until(moment).await?;
                    }
                    let has_response = self.target.acks != Acks::None;
                    if has_response {
                        // The semaphore is never closed.
                        let _ = window.acquire().await.map(SemaphorePermit::forget);
                    }

                    let records = run.admit(self.batch.records);
                    if records == 0 {
                        break;
                    } else if records < self.batch.records {
                        self.batch = self.batch.shortened(records)?;
                        self.frame = self.target.encode(&self.batch)?;
                    }

                    let since = intended.unwrap_or_else(|| run.now());
                    let request = InFlight { since, records, bytes: self.batch.bytes.len() as u64 };
                    if has_response {
                        sent.borrow_mut().push_back(request);
                        self.writer.send(&self.frame).await?;
                    } else {
                        self.writer.send(&self.frame).await?;
                        done(request);
                        // Nothing is awaited here, so yield to the other connections and the clock.
                        tokio::task::yield_now().await;
                    }
                }
                Ok(())
            };
            let receiving = async {
                loop {
                    check_response(self.reader.recv().await?, self.target.version)?;
                    if let Some(request) = sent.borrow_mut().pop_front() {
                        done(request);
                    }
                    window.add_permits(1);
                }
            };
            let both: Outcome<((), ())> = try_join(sending, receiving).await;
            both.map(|_| ())
        })
    }
}

/// Fails if the records were not written.
fn check_response(mut response: Bytes, version: i16) -> Outcome {
    let decoded = ResponseHeader::decode(&mut response, ProduceResponse::header_version(version))
        .and_then(|_| ProduceResponse::decode(&mut response, version));
    let response =
        decoded.map_err(|error| Error::failure(format!("a Produce response cannot be decoded: {error}")))?;
    let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    results.try_for_each(|result| check("produce", result.error_code, None))
}
