//! `ketcd perf produce`: sends the same batch repeatedly on several connections.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{try_join, try_join_all};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::baseline;
use super::batch::Batch;
use super::pace::{Pacer, Schedule};
use super::run::Run;
use super::setup::{self, RunArgs, partition_of};
use crate::cli::client::CLIENT_ID;
use crate::cli::client::reader::leader;
use crate::cli::client::records::{produce_request, version_max};
use crate::cli::prelude::*;
use crate::cli::terminal::input::{Acks, codec};
use crate::client::{Decodable as _, HeaderVersion as _, RequestWriter, ResponseReader, encode_frame};
use crate::protocol::records::compression::Codec;

/// Options of `ketcd perf produce`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd perf produce --pid $(pidof ketcd)                          # throughput, CPU per GB
  ketcd perf produce --record-size 100 --batch-bytes 1 --connections 32   # small requests
  ketcd perf produce --rate 1000 --batch-bytes 1 --baseline -o json       # latency, open loop")]
pub struct ProduceArgs {
    /// Bytes per record value
    #[arg(long, alias = "records-size", value_name = "BYTES", default_value_t = 1024)]
    record_size: usize,
    /// Bytes per batch before compression; a batch has at least one record
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 10)]
    batch_bytes: usize,
    /// Number of connections, which are distributed over the partitions
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Maximum number of in-flight requests per connection
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    inflight: u32,
    /// Acknowledgements to wait for: 0, 1 or all
    #[arg(long, value_name = "ACKS", default_value = "1", hide_possible_values = true)]
    acks: Acks,
    /// Compression of the batch, which is encoded once
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = codec)]
    compression: Codec,
    /// Requests per second on all connections together, sent without waiting for responses (open loop)
    #[arg(long, value_name = "PER_SECOND", value_parser = positive)]
    rate: Option<f64>,
    /// Stop after this many measured records instead of after --duration
    #[arg(long, value_name = "N")]
    records: Option<u64>,
    /// Before the run, also measure round trips to a TCP echo server at the same rate
    #[arg(long)]
    baseline: bool,
    #[command(flatten)]
    run: RunArgs,
}

/// Reads a rate, for clap.
pub fn positive(text: &str) -> Result<f64, String> {
    text.parse()
        .ok()
        .filter(|rate: &f64| rate.is_finite() && *rate > 0.0)
        .ok_or_else(|| "give a number above 0".to_owned())
}

/// Runs the command.
pub async fn run(args: ProduceArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.run.connect).await?;
    let topic = setup::topic(&mut cluster, &args.run).await?;
    let batch = Batch::fill(args.record_size, args.batch_bytes, args.compression)?;
    let mut run = Run::new(args.records);
    if args.baseline {
        run.tcp_echo = baseline::echo(args.rate, batch.bytes.len()).await?;
    }
    let mut links = Vec::new();
    for connection in 0..args.connections {
        let partition = partition_of(&topic, connection);
        links.push(PerfProducer::connect(&cluster, &topic, partition, args.acks, &batch).await?);
    }
    let start = run.now();
    let connections = (0..).zip(links).map(|(share, link)| {
        let schedule = args.rate.map(|rate| Schedule::new(start, rate, share, args.connections));
        link.drive(&run, args.inflight, schedule)
    });
    let settings = json!({
        "record_size": args.record_size,
        "records_per_request": batch.records,
        "batch_bytes": batch.bytes.len(),
        "connections": args.connections,
        "inflight": args.inflight,
        "acks": args.acks as i16,
        "compression": args.compression.name(),
        "rate": args.rate,
        "partitions": topic.partitions.len(),
    });
    run.measure("produce", settings, &mut cluster, &args.run, try_join_all(connections)).await
}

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

    /// Sends until the future is dropped, with at most `inflight` requests in flight. Responses are read concurrently, so that a full
    /// socket does not delay the measurement.
    pub async fn drive(mut self, run: &Run, inflight: u32, schedule: Option<Schedule>) -> Outcome {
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
    }
}

/// Fails if the records were not written.
fn check_response(mut response: Bytes, version: i16) -> Outcome {
    let decoded = ResponseHeader::decode(&mut response, ProduceResponse::header_version(version))
        .and_then(|_| ProduceResponse::decode(&mut response, version));
    let response = decoded
        .map_err(|error| CliError::failure(format!("a Produce response cannot be decoded: {error}")))?;
    let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    results.try_for_each(|result| check("produce", result.error_code, None))
}
