//! Sends the same batch repeatedly.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, try_join};
use ketcd_admin::client::records::{Acks, produce_request, version_max};
use ketcd_admin::client::{CLIENT_ID, leader};
use ketcd_admin::prelude::*;
use ketcd_client::{Decodable as _, HeaderVersion as _, RequestWriter, ResponseReader, encode_frame};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::batch::Batch;
use super::pace::{Pacer, Schedule};
use super::run::Run;

/// A connection that writes one batch repeatedly to one partition.
pub struct PerfProducer {
    reader: ResponseReader,
    writer: RequestWriter,
    pacer: Pacer,
    acks: Acks,
    batch: Batch,
    /// The request, encoded once.
    frame: Bytes,
    version: i16,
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
        let request = produce_request(topic, acks, cluster.timeout_ms(), [(partition, batch.bytes.clone())]);
        let frame = encode_frame(&request, version, 0, CLIENT_ID)?;
        let (reader, writer) = peer.into_halves();
        Ok(Self { reader, writer, pacer: Pacer::new()?, acks, batch: batch.clone(), frame, version })
    }

    /// Sends until the future is dropped, with at most `inflight` requests in flight. Responses are read
    /// concurrently, so that a full socket does not delay the measurement.
    pub fn drive(
        mut self,
        run: &Run,
        inflight: u32,
        schedule: Option<Schedule>,
    ) -> LocalBoxFuture<'_, Outcome> {
        Box::pin(async move {
            let window = Semaphore::new(usize::try_from(inflight).unwrap_or(1));
            let sent: RefCell<VecDeque<Duration>> = RefCell::default();
            let done = |since| {
                run.latency(&run.latencies, since);
                run.count(self.batch.records, self.batch.bytes.len() as u64);
            };
            let sending = async {
                for index in 0.. {
                    let intended = schedule.map(|schedule| schedule.moment(index));
                    if let Some(moment) = intended {
                        self.pacer.until(moment).await?;
                    }
                    if self.acks == Acks::None {
                        let since = intended.unwrap_or_else(|| run.now());
                        self.writer.send(&self.frame).await?;
                        done(since);
                        // Nothing is awaited here, so yield to the other connections and the clock.
                        tokio::task::yield_now().await;
                    } else {
                        // The semaphore is never closed.
                        let _ = window.acquire().await.map(SemaphorePermit::forget);
                        sent.borrow_mut().push_back(intended.unwrap_or_else(|| run.now()));
                        self.writer.send(&self.frame).await?;
                    }
                }
                Ok(())
            };
            let receiving = async {
                loop {
                    check_response(self.reader.recv().await?, self.version)?;
                    if let Some(since) = sent.borrow_mut().pop_front() {
                        done(since);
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
