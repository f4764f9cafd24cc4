//! `ketcd perf e2e`: sends records at a steady rate and measures the time until each is acknowledged and
//! until a consumer receives it.

use ketcd_operations::client::offsets::END;
use ketcd_operations::client::records::Acks;
use ketcd_perf::baseline;
use ketcd_perf::batch::Batch;
use ketcd_perf::e2e::{IN_FLIGHT_MAX, receive};
use ketcd_perf::pace::Schedule;
use ketcd_perf::produce::PerfProducer;
use ketcd_perf::reader::PartitionReader;
use ketcd_perf::run::Run;
use ketcd_protocol::records::compression::Codec;

use super::leftovers::Leftovers;
use super::produce::positive;
use super::report::measure;
use super::setup::RunArgs;
use crate::prelude::*;
use crate::terminal::input::acks;

/// Options of `ketcd perf e2e`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd perf e2e
  ketcd perf e2e --rate 5000 --acks all --duration 30s
  ketcd perf e2e --baseline --pid $(pidof ketcd) -o json

Use a separate topic: records of other producers would be measured too.")]
pub struct E2eArgs {
    /// Bytes per record value; each record is sent in a separate request
    #[arg(long, alias = "records-size", value_name = "BYTES", default_value_t = 100)]
    record_size: usize,
    /// Records per second
    #[arg(long, value_name = "PER_SECOND", default_value = "1000", value_parser = positive)]
    rate: f64,
    /// Acknowledgements to wait for: 1 or all
    #[arg(long, value_name = "ACKS", default_value = "1", hide_possible_values = true, value_parser = acks())]
    acks: Acks,
    /// Before the run, also measure round trips to a TCP echo server at the same rate
    #[arg(long)]
    baseline: bool,
    #[command(flatten)]
    run: RunArgs,
}

/// Runs the command.
pub async fn run(args: E2eArgs) -> Outcome {
    if args.acks == Acks::None {
        return Err(Error::invalid("--acks 0 has no acknowledgement to measure").help("give 1 or all"));
    }
    let mut cluster = connect(&args.run.connect).await?;
    let leftovers = Leftovers::prepare(&mut cluster, &args.run, false).await?;
    let topic = leftovers.topic.clone();
    let batch = Batch::fill(args.record_size, 1, Codec::None)?;
    let end = cluster.offsets(&topic, END).await?.get(&0).copied().unwrap_or_default();
    let link = PerfProducer::connect(&cluster, &topic, 0, args.acks, &batch).await?;
    let reader = PartitionReader::connect(&cluster, &topic, 0, end).await?;
    let mut run = Run::new(None);
    if args.baseline {
        run.tcp_echo = baseline::echo(Some(args.rate), batch.bytes.len()).await?;
    }
    let schedule = Schedule::new(run.now(), args.rate, 0, 1);
    let connections = vec![link.drive(&run, IN_FLIGHT_MAX, Some(schedule)), receive(&run, reader, schedule)];
    let settings = json!({
        "record_size": args.record_size,
        "batch_bytes": batch.bytes.len(),
        "rate": args.rate,
        "acks": args.acks as i16,
    });
    measure(&run, "e2e", settings, &mut cluster, &args.run, connections, Some(&leftovers)).await
}
