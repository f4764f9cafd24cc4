//! The state of a transactional id.

use crate::client::coordinators::Kind;
use crate::prelude::*;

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
