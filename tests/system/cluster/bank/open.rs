//! Finds transactions that are open: at their coordinators, and in the partitions.

use std::time::Duration;

use harness::client::text;
use harness::load::history::History;
use harness::load::leaders::Leaders;
use harness::{Cluster, TIMEOUT, Wait};
use ketcd::client::messages::ListTransactionsRequest;
use ketcd::client::{BrokerConn, ClientError};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const OPEN_STATES: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];

/// Waits until no coordinator has an open transaction, and the last stable offset of every partition is its
/// high watermark. Returns how long that took, or what is still open after [`TIMEOUT`].
pub async fn until_none(cluster: &Cluster, topic: &Leaders) -> Result<Duration, String> {
    let wait = Wait::until("no transaction is open").times(2);
    let offsets = Leaders::new(&cluster.bootstraps(), OFFSETS_TOPIC, super::REQUEST_TIMEOUT, &History::new());
    loop {
        let mut open = Vec::new();
        for bootstrap in cluster.bootstraps() {
            open.extend(at_coordinator(&bootstrap, &OPEN_STATES).await);
        }
        // The partitions take many requests, so they are asked last.
        if open.is_empty() {
            for leaders in [topic, &*offsets] {
                open.extend(in_partitions(leaders).await);
            }
        }
        if open.is_empty() {
            return Ok(wait.elapsed());
        }
        if wait.elapsed() > TIMEOUT {
            return Err(format!("{open:#?}"));
        }
        wait.again("").await;
    }
}

/// The transactional ids of one broker in these states, or in any state if there are none.
pub async fn at_coordinator(bootstrap: &str, states: &[&str]) -> Vec<String> {
    match list(bootstrap, states).await {
        Ok(transactions) => transactions,
        Err(error) => vec![format!("{bootstrap}: {error}")],
    }
}

async fn list(bootstrap: &str, states: &[&str]) -> Result<Vec<String>, ClientError> {
    let mut peer = BrokerConn::connect(bootstrap, "bank", super::REQUEST_TIMEOUT).await?;
    let states = states.iter().map(|state| text(state)).collect();
    let request = ListTransactionsRequest::default().with_state_filters(states).with_duration_filter(-1);
    let response = peer.call(&request).await?;
    let open = response.transaction_states.iter().map(|one| {
        let id = &*one.transactional_id;
        let state = &*one.transaction_state;
        format!("{bootstrap}: {id} with producer {} is {state}", one.producer_id.0)
    });
    let loading = (response.error_code != 0).then(|| format!("{bootstrap}: error {}", response.error_code));
    Ok(open.chain(loading).collect())
}

async fn in_partitions(leaders: &Leaders) -> Vec<String> {
    leaders.refresh(Duration::from_millis(50)).await;
    let mut open = Vec::new();
    for &partition in leaders.view().partitions.keys() {
        let stable = leaders.stable(partition).await;
        let latest = leaders.latest(partition).await;
        if stable.is_none() || stable != latest {
            open.push(format!("{} {partition}: stable to {stable:?} of {latest:?}", leaders.topic));
        }
    }
    open
}
