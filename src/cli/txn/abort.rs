//! `ketcd txn abort`: InitProducerId, which aborts the open transaction of a transactional id and fences its
//! producer (`Admin.fenceProducers`).

use ketcd_operations::client::coordinators::Kind;
use ketcd_operations::client::records::producer_id_request;
use ketcd_operations::txn::describe::describe;

use crate::prelude::*;

/// Options of `ketcd txn abort`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The producer gets an error at its next request and must start again.

Examples:
  ketcd txn abort billing-0
  ketcd txn abort billing-0 billing-1 --yes")]
pub struct AbortArgs {
    /// Transactional ids
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs the command.
pub async fn run(args: AbortArgs) -> Outcome {
    let ids = args.ids.join(", ");
    let mut cluster = connect_and_confirm(
        &args.connect,
        args.yes,
        &format!("abort the transactions of {ids} and fence their producers"),
    )
    .await?;
    let mut results = Vec::new();
    for id in &args.ids {
        let aborted = abort(&mut cluster, id).await;
        results.push(aborted.and_then(|state| output::line(format!("{id}: aborted (it was {state})"))));
    }
    first_error(results)
}

/// Returns the state before.
async fn abort(cluster: &mut Cluster, id: &str) -> Outcome<String> {
    // InitProducerId would create an unknown id.
    let before = describe(cluster, id).await?;
    let request = |_| producer_id_request(Some(id), before.timeout_ms);
    // The request is refused while the markers of the aborted transaction are being written.
    retry(Some(cluster.timeout), async || {
        let response = cluster.call_coordinator(Kind::Transaction, id, request, |it| it.error_code).await?;
        cluster.check(format_args!("the transaction of {id:?} was not aborted"), response.error_code, &None)
    })
    .await?;
    Ok(before.state)
}
