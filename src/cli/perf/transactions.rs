//! `ketcd perf transactions`: producers that write transactions one after another. A transaction writes to
//! every partition of the topic, then commits. Uses the protocol with a new epoch for each transaction
//! (KIP-890), so Kafka 4 or ketcd is needed.

use ketcd_perf::run::Run;
use ketcd_perf::transactions::Producer;

use super::leftovers::Leftovers;
use super::report::measure;
use super::setup::RunArgs;
use crate::prelude::*;

/// Options of `ketcd perf transactions`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The output counts each transaction as one request, and shows the latency of its commit.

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
    let mut cluster = connect(&args.run.connect).await?;
    let leftovers = Leftovers::prepare(&mut cluster, &args.run, false).await?;
    let topic = leftovers.topic.clone();
    let value = vec![b'x'; args.record_size];
    let per_partition = args.records.div_ceil(topic.partitions.len().max(1));
    let mut producers = Vec::new();
    for number in 0..args.producers {
        let id = format!("ketcd-perf-{}-{number}", std::process::id());
        producers.push(Producer::open(&mut cluster, &topic, &id, &value, per_partition).await?);
    }
    let run = Run::new(None);
    let connections = producers.into_iter().map(|producer| producer.repeat(&run)).collect();
    let settings = json!({
        "producers": args.producers,
        "records": per_partition * topic.partitions.len(),
        "record_size": args.record_size,
        "partitions": topic.partitions.len(),
    });
    measure(&run, "transactions", settings, &mut cluster, &args.run, connections, Some(&leftovers)).await
}
