//! Asks the transaction coordinator, here or on another broker, to add partitions to a transaction or to
//! confirm that it has them.
//!
//! A transaction has one request under way, and the checks that gather meanwhile share the next one.
//! Transactions share no request: the coordinator holds a check until the markers of the producer's last
//! transaction are written, and others would wait for those too.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use ketcd_base::types::{Producer, task};
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::runtime::AnyCoordinator;
use ketcd_coordinator::transaction::command::AddToTransaction;
use ketcd_coordinator::transaction::state::{Partitions, TransactionalId};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::transactions::{AddPartitionsToTxn, AddPartitionsToTxnResponse};
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;

use super::Transactions;
use crate::peers::AtLatestVersion;

/// The checks that are not sent yet. A queue exists for as long as the task that sends it.
#[derive(Default)]
pub(super) struct CheckQueues(Mutex<HashMap<QueueId, Vec<Check>>>);

#[derive(Clone, PartialEq, Eq, Hash)]
struct QueueId {
    id: TransactionalId,
    producer: Producer,
    verify_only: bool,
    /// The thread of another runtime may be blocked by a disk.
    runtime: runtime::Id,
}

struct Check {
    partitions: Partitions,
    result: oneshot::Sender<Result<(), ErrorCode>>,
}

impl CheckQueues {
    /// Returns whether the queue is new.
    fn push(&self, queue: QueueId, check: Check) -> bool {
        let mut queues = self.0.lock();
        let entry = queues.entry(queue);
        let is_new = matches!(entry, Entry::Vacant(_));
        entry.or_default().push(check);
        is_new
    }

    /// Takes the checks whose callers still wait. If there are none, it removes the queue.
    fn take(&self, queue: &QueueId) -> Option<Vec<Check>> {
        let mut queues = self.0.lock();
        let mut checks = std::mem::take(queues.get_mut(queue)?);
        checks.retain(|check| !check.result.is_closed());
        if checks.is_empty() {
            queues.remove(queue);
            return None;
        }
        Some(checks)
    }
}

impl Transactions {
    /// The partition with the offsets of a group, for [`AddToTransaction::partitions`].
    pub fn partition_of_group(&self, group: &str) -> Partitions {
        let mut partitions = Partitions::default();
        partitions.insert(&OFFSETS_TOPIC.into(), self.coordinators.group.partition_of(group));
        partitions
    }

    /// Sends `add` to its coordinator, in a request that begins after this call (rule T2).
    ///
    /// Fails with the coordinator's error, or with COORDINATOR_NOT_AVAILABLE if the coordinator cannot be
    /// reached.
    pub async fn add_to_transaction(self: &Arc<Self>, add: AddToTransaction) -> Result<(), ErrorCode> {
        let AddToTransaction { id, producer, verify_only, partitions } = add;
        let queue = QueueId { id, producer, verify_only, runtime: Handle::current().id() };
        let (result, received) = oneshot::channel();

        if self.checks.push(queue.clone(), Check { partitions, result }) {
            // This task runs after the tasks of the other partitions in the same Produce request.
            let this = Arc::clone(self);
            task::spawn(async move {
                while let Some(checks) = this.checks.take(&queue) {
                    send_together(checks, |partitions| this.ask_coordinator(&queue, partitions)).await;
                }
            });
        }
        received.await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    /// Another broker gets AddPartitionsToTxn v4+.
    async fn ask_coordinator(&self, queue: &QueueId, partitions: Partitions) -> Result<(), ErrorCode> {
        let QueueId { id, producer, verify_only, .. } = queue.clone();
        let add = AddToTransaction { id, producer, verify_only, partitions };

        let coordinator: Arc<dyn AnyCoordinator> = self.coordinators.transaction.clone();
        let at = self.coordinators.coordinator_now(&coordinator, &add.id);
        let at = at.map_err(|_| ErrorCode::CoordinatorNotAvailable)?.id;
        let code = if at == self.cx.id() {
            self.coordinators.transaction.ask(&queue.id, add).await?
        } else {
            let request = AddPartitionsToTxn { transactions: vec![add], ..AddPartitionsToTxn::default() };
            let response = self.peers.ask_leader(at, &AtLatestVersion(request)).await;
            response.map_or(ErrorCode::CoordinatorNotAvailable, |response| first_error(&response))
        };
        if code.is_none() { Ok(()) } else { Err(code) }
    }
}

/// The coordinator accepts all partitions or none. If a single one may be the cause of a refusal, each check
/// is repeated alone.
async fn send_together<F>(checks: Vec<Check>, ask: impl Fn(Partitions) -> F)
where
    F: Future<Output = Result<(), ErrorCode>>,
{
    let mut all = Partitions::default();
    checks.iter().for_each(|check| all.add(&check.partitions));
    let common = ask(all).await;

    let is_ambiguous = checks.len() > 1 && common.is_err_and(may_be_of_one_partition);
    for Check { partitions, result } in checks {
        let own = if is_ambiguous { ask(partitions).await } else { common };
        // The caller may have stopped waiting.
        let _ = result.send(own);
    }
}

const fn may_be_of_one_partition(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TransactionAbortable
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::OperationNotAttempted
    )
}

fn first_error(response: &AddPartitionsToTxnResponse) -> ErrorCode {
    let topics = response.transactions.iter().flat_map(|(_, topics)| topics);
    let errors = topics.flat_map(|(_, partitions)| partitions).map(|partition| partition.error);
    std::iter::once(response.error).chain(errors).find(|error| !error.is_none()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::try_join_all;

    use super::*;

    /// Checks three partitions. Each request with the second one gets `response`. Returns the results and the
    /// number of requests.
    async fn check_three(response: Result<(), ErrorCode>) -> (Vec<Result<(), ErrorCode>>, usize) {
        let check = |index| {
            let mut partitions = Partitions::default();
            partitions.insert(&"t".into(), index);
            let (result, received) = oneshot::channel();
            (Check { partitions, result }, received)
        };
        let (checks, results): (Vec<_>, Vec<_>) = (0..3).map(check).unzip();

        let requests = Cell::new(0);
        send_together(checks, |partitions| {
            requests.set(requests.get() + 1);
            std::future::ready(if partitions.iter().any(|(_, index)| index == 1) { response } else { Ok(()) })
        })
        .await;
        (try_join_all(results).await.unwrap(), requests.get())
    }

    #[tokio::test]
    async fn checks_share_one_request_and_the_error_of_their_producer() {
        for response in [Ok(()), Err(ErrorCode::ProducerFenced)] {
            assert_eq!(check_three(response).await, (vec![response; 3], 1));
        }
    }

    #[tokio::test]
    async fn error_of_one_partition_stays_with_it() {
        for code in [ErrorCode::TransactionAbortable, ErrorCode::UnknownTopicOrPartition] {
            assert_eq!(check_three(Err(code)).await.0, [Ok(()), Err(code), Ok(())]);
        }
    }
}
