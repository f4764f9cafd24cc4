//! `ketcd perf produce`: sends the same batch repeatedly on several connections.

use clap::builder::ArgPredicate;
use ketcd_operations::client::records::Acks;
use ketcd_perf::baseline;
use ketcd_perf::batch::Batch;
use ketcd_perf::pace::Schedule;
use ketcd_perf::produce::PerfProducer;
use ketcd_perf::run::Run;
use ketcd_protocol::records::compression::Codec;

use super::leftovers::Leftovers;
use super::report::measure;
use super::setup::{RunArgs, partition_of};
use crate::prelude::*;
use crate::terminal::input::{acks, codec};

/// Options of `ketcd perf produce`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd perf produce --pid $(pidof ketcd)                          # throughput, CPU per GB
  ketcd perf produce --record-size 100 --batch-bytes 1 --connections 32   # small requests
  ketcd perf produce --rate 1000 --batch-bytes 1 --baseline -o json       # latency, open loop

The topic ketcd-perf keeps the last 64 MiB of each partition, for ketcd perf consume. With --records, or \
with a retention such as -c retention.ms=1d, it keeps all records.")]
#[command(mut_arg("warmup", |warmup| warmup.default_value_if("records", ArgPredicate::IsPresent, "0s")))]
pub struct ProduceArgs {
    /// Bytes per record value
    #[arg(long, alias = "records-size", value_name = "BYTES", default_value_t = 1024)]
    record_size: usize,
    /// Bytes per batch before compression; a batch has at least one record
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 10)]
    batch_bytes: usize,
    /// Number of connections, which are distributed over the partitions
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=10_000)
    )]
    connections: u32,
    /// Maximum number of in-flight requests per connection
    #[arg(
        long,
        value_name = "N",
        default_value_t = 5,
        value_parser = clap::value_parser!(u32).range(1..=100_000)
    )]
    inflight: u32,
    /// Acknowledgements to wait for: 0, 1 or all
    #[arg(long, value_name = "ACKS", default_value = "1", hide_possible_values = true, value_parser = acks())]
    acks: Acks,
    /// Compression of the batch, which is encoded once
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = codec)]
    compression: Codec,
    /// Requests per second on all connections together, sent without waiting for responses (open loop)
    #[arg(long, value_name = "PER_SECOND", value_parser = positive)]
    rate: Option<f64>,
    /// Write this many records instead of writing for --duration; only an explicit --warmup adds more
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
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
    let mut cluster = connect(&args.run.connect).await?;
    let leftovers = Leftovers::prepare(&mut cluster, &args.run, args.records.is_some()).await?;
    let topic = leftovers.topic.clone();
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
    measure(&run, "produce", settings, &mut cluster, &args.run, connections.collect(), Some(&leftovers)).await
}
