//! `ketcd txn describe`: DescribeTransactions.

use ketcd_base::types::Clock;
use ketcd_operations::txn::describe::describe;

use crate::prelude::*;

/// Options of `ketcd txn describe`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd txn describe billing-0
  ketcd txn describe billing-0 -o json | jq '.[].partitions'")]
pub struct DescribeArgs {
    /// Transactional ids
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the command.
pub async fn run(args: DescribeArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let mut results = Vec::new();
    for id in &args.ids {
        results.push(describe(&mut cluster, id).await);
    }
    let (described, ended) = successes(results);
    if !described.is_empty() || args.common.output.format == Format::Json {
        let now = Clock::system().now_ms();
        let table = Table::new(&["TRANSACTIONAL ID", "STATE", "OPEN FOR", "PARTITIONS"]);
        args.common.output.list(&described, table.wide(&["PRODUCER", "EPOCH", "TIMEOUT MS"]), |it| {
            let open = it.started_ms.map(|started| format!("{} s", now.saturating_sub(started) / 1000));
            let id = &it.transactional_id;
            let partitions = it.partitions.join(" ");
            json!([id, it.state, open, partitions, it.producer_id, it.producer_epoch, it.timeout_ms])
        })?;
    }
    ended
}
