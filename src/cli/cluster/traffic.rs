//! `ketcd cluster traffic`: shows records and bytes per second.

use ketcd_operations::cluster::traffic::{Total, traffic};

use crate::prelude::*;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd cluster traffic
  ketcd cluster traffic -o json | jq '.[-1].records_in'

A broker keeps its samples in memory, so they are lost when it stops. The column WITHOUT names the brokers \
that a sum lacks.")]
pub struct TrafficArgs {
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: TrafficArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let samples = traffic(&mut cluster).await?;
    let table =
        Table::new(&["TIME", "RECORDS/S IN", "BYTES/S IN", "RECORDS/S OUT", "BYTES/S OUT", "WITHOUT"]);
    args.common.output.list(
        &samples,
        table.if_empty("no samples yet: a broker takes one every 5 s"),
        |Total { sample: it, missing_brokers }| {
            let time = jiff::Timestamp::from_millisecond(it.at_ms).ok().map(|time| time.to_string());
            let rates = [it.records_in, it.bytes_in, it.records_out, it.bytes_out];
            let [records_in, bytes_in, records_out, bytes_out] = rates.map(|rate| format!("{rate:.1}"));
            json!([time, records_in, bytes_in, records_out, bytes_out, missing_brokers])
        },
    )?;
    cluster.gaps.check()
}
