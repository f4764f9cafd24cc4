//! `ketcd txn describe`: DescribeTransactions.

use crate::cli::client::coordinators::Kind;
use crate::cli::prelude::*;
use crate::types::Clock;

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

/// A transactional id, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Described {
    pub transactional_id: String,
    pub state: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// Since when the transaction is open.
    pub started_ms: Option<i64>,
    /// Its partitions that have no marker yet.
    pub partitions: Vec<String>,
}

/// Runs the command.
pub async fn run(args: DescribeArgs) -> Outcome {
    let mut cluster = Cluster::connect(&args.common.connect).await?;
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
            let (id, partitions) = (&it.transactional_id, it.partitions.join(" "));
            json!([id, it.state, open, partitions, it.producer_id, it.producer_epoch, it.timeout_ms])
        })?;
    }
    ended
}

/// The state of a transactional id.
pub async fn describe(cluster: &mut Cluster, id: &str) -> Outcome<Described> {
    let request =
        |_| DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(text(id))]);
    let code = |response: &DescribeTransactionsResponse| {
        response.transaction_states.first().map_or(0, |state| state.error_code)
    };
    let mut response = cluster.call_coordinator(Kind::Transaction, id, request, code).await?;
    let state = response.transaction_states.pop().unwrap_or_default();
    cluster
        .check(format_args!("transactional id {id:?}"), state.error_code, &None)
        .map_err(|error| error.help("list the transactional ids: ketcd txn list"))?;
    let partitions = state.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| format!("{}-{partition}", topic.topic.as_str()))
    });
    Ok(Described {
        transactional_id: id.to_owned(),
        state: state.transaction_state.to_string(),
        producer_id: state.producer_id.0,
        producer_epoch: state.producer_epoch,
        timeout_ms: state.transaction_timeout_ms,
        started_ms: (state.transaction_start_time_ms >= 0).then_some(state.transaction_start_time_ms),
        partitions: partitions.collect(),
    })
}
