//! Asks the transaction coordinator, here or on another broker, to add partitions to a transaction or to confirm that it has them.

use std::sync::Arc;

use super::Transactions;
use crate::broker::peers::AtLatestVersion;
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::runtime::AnyCoordinator;
use crate::coordinator::transaction::command::AddToTransaction;
use crate::coordinator::transaction::state::Partitions;
use crate::protocol::error::ErrorCode;
use crate::protocol::messages::transactions::{AddPartitionsToTxn, AddPartitionsToTxnResponse};

impl Transactions {
    /// The partition with the offsets of a group, for [`AddToTransaction::partitions`].
    pub fn partition_of_group(&self, group: &str) -> Partitions {
        let mut partitions = Partitions::default();
        partitions.insert(&OFFSETS_TOPIC.into(), self.coordinators.group.partition_of(group));
        partitions
    }

    /// Sends `add` to its coordinator (AddPartitionsToTxn v4+ if that is another broker).
    ///
    /// Errors: that of the coordinator; COORDINATOR_NOT_AVAILABLE if it cannot be reached.
    pub async fn add_to_transaction(&self, add: AddToTransaction) -> Result<(), ErrorCode> {
        let coordinator: Arc<dyn AnyCoordinator> = self.coordinators.transaction.clone();
        let at = self.coordinators.coordinator_now(&coordinator, &add.id);
        let at = at.map_err(|_| ErrorCode::CoordinatorNotAvailable)?.id;
        let code = if at == self.cx.id() {
            self.coordinators.transaction.ask(&add.id.clone(), add).await?
        } else {
            let request = AddPartitionsToTxn { transactions: vec![add], ..AddPartitionsToTxn::default() };
            let response = self.peers.ask_leader(at, &AtLatestVersion(request)).await;
            response.map_or(ErrorCode::CoordinatorNotAvailable, |response| first_error(&response))
        };
        if code.is_none() { Ok(()) } else { Err(code) }
    }
}

fn first_error(response: &AddPartitionsToTxnResponse) -> ErrorCode {
    let topics = response.transactions.iter().flat_map(|(_, topics)| topics);
    let errors = topics.flat_map(|(_, partitions)| partitions).map(|partition| partition.error);
    std::iter::once(response.error).chain(errors).find(|error| !error.is_none()).unwrap_or_default()
}
