//! `ketcd txn list`: ListTransactions of every broker.

use std::time::Duration;

use ketcd_operations::client::coordinators::Kind;

use crate::prelude::*;

/// Options of `ketcd txn list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd txn list
  ketcd txn list --state Ongoing --longer-than 1m

States: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit, CompleteAbort.")]
pub struct ListArgs {
    /// Only transactional ids in this state (repeatable)
    #[arg(long, value_name = "STATE")]
    state: Vec<String>,
    /// Only transactions that have been open for longer
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    longer_than: Option<Duration>,
    #[command(flatten)]
    common: CommonArgs,
}

/// One transactional id, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct ListedTransaction {
    transactional_id: String,
    state: String,
    producer_id: i64,
    coordinator: i32,
}

/// Runs the command.
pub async fn run(args: ListArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let version = cluster.first.version_of::<ListTransactionsRequest>()?;
    let longer_than = if version >= 1 { args.longer_than } else { None };
    let request = ListTransactionsRequest::default()
        .with_state_filters(args.state.iter().map(|state| text(state)).collect())
        .with_duration_filter(
            longer_than.map_or(-1, |time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX)),
        );
    let mut listed: Vec<ListedTransaction> = Vec::new();
    for response in
        cluster.call_coordinators(Kind::Transaction, &request, |response| response.error_code).await?
    {
        let Ok((coordinator, response)) = cluster.gaps.note(response) else { continue };
        listed.extend(response.transaction_states.into_iter().map(|one| ListedTransaction {
            transactional_id: one.transactional_id.to_string(),
            state: one.transaction_state.to_string(),
            producer_id: one.producer_id.0,
            coordinator,
        }));
    }
    listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    let table = Table::new(&["TRANSACTIONAL ID", "STATE", "PRODUCER"]).wide(&["COORDINATOR"]);
    args.common.output.list(&listed, table.if_empty("no transactional ids"), |it| {
        json!([it.transactional_id, it.state, it.producer_id, it.coordinator])
    })?;
    cluster.gaps.check()
}
