//! `ketcd perf consume`: fetches without decoding records.

use ketcd_operations::client::offsets::{END, START};
use ketcd_perf::consume::drive;
use ketcd_perf::reader::PartitionReader;
use ketcd_perf::run::Run;

use super::report::measure;
use super::setup::{self, RunArgs, partition_of};
use crate::prelude::*;

/// Options of `ketcd perf consume`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd perf produce --duration 5s && ketcd perf consume --pid $(pidof ketcd)
  ketcd perf consume --topic orders --connections 4 --fetch-bytes 4194304 --check-crc
  ketcd perf consume --follow -o json                              # only new records")]
pub struct ConsumeArgs {
    /// Maximum bytes per fetch
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20)]
    fetch_bytes: i32,
    /// Number of connections, which are distributed over the partitions
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=10_000)
    )]
    connections: u32,
    /// Check the CRC of every batch
    #[arg(long)]
    check_crc: bool,
    /// Start at the end of the topic and wait for new records; by default, the existing records are read
    /// again and again
    #[arg(long)]
    follow: bool,
    /// Stop after this many measured records instead of after --duration
    #[arg(long, value_name = "N")]
    records: Option<u64>,
    #[command(flatten)]
    run: RunArgs,
}

/// Runs the command.
pub async fn run(args: ConsumeArgs) -> Outcome {
    let mut cluster = connect(&args.run.connect).await?;
    let topic = setup::topic(&mut cluster, &args.run).await?;
    let starts = cluster.offsets(&topic, START).await?;
    let ends = cluster.offsets(&topic, END).await?;
    let run = Run::new(args.records);
    let mut readers = Vec::new();
    for connection in 0..args.connections {
        let partition = partition_of(&topic, connection);
        let start = starts.get(&partition).copied().unwrap_or_default();
        let end = ends.get(&partition).copied().unwrap_or_default();
        if start >= end && !args.follow {
            return Err(Error::failure(format!("{}-{partition} has no records to read", args.run.topic))
                .help(format!("write some: ketcd perf produce --topic {}", args.run.topic)));
        }
        let next = if args.follow { end } else { start };
        let reader = PartitionReader::connect(&cluster, &topic, partition, next).await?;
        // Existing records are read again and again.
        let restart = (!args.follow).then_some((start, end));
        readers.push(drive(&run, reader.with(args.fetch_bytes, args.check_crc), restart));
    }
    let settings = json!({
        "fetch_bytes": args.fetch_bytes,
        "connections": args.connections,
        "check_crc": args.check_crc,
        "follow": args.follow,
        "partitions": topic.partitions.len(),
    });
    measure(&run, "consume", settings, &mut cluster, &args.run, readers, None).await
}
