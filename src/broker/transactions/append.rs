//! Appends the batches of transactional producers.
//!
//! Before the first batch of a transaction in a partition, the coordinator must confirm that the partition
//! belongs to the transaction (rule T2). Otherwise a batch that arrives after the end of its transaction
//! would open one that never ends. Meanwhile later batches of the producer for this partition wait, so that
//! they keep their order; other producers do not.

use std::sync::Arc;

use futures_util::FutureExt as _;
use ketcd_base::types::{MaybeFuture, Producer};
use ketcd_coordinator::transaction::command::AddToTransaction;
use ketcd_coordinator::transaction::state::{Partitions, TransactionalId};
use ketcd_log::{AppendError, AppendInfo, AppendOptions};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::batch::ProducedBatch;
use ketcd_replication::{Acks, Partition, PartitionError};

use super::Transactions;
use crate::errors::of_partition;

/// A producer with a transactional id.
#[derive(Debug, Clone)]
pub struct TransactionalProducer {
    pub id: TransactionalId,
    /// Its id and epoch.
    pub producer: Producer,
    /// It does not send AddPartitionsToTxn: the first batch adds the partition (KIP-890, Produce v12+).
    pub adds_partitions: bool,
}

/// Why a batch of a transaction was not appended.
#[derive(Debug, thiserror::Error)]
pub enum TransactionalAppendError {
    /// As for other batches.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The coordinator has not confirmed that the partition belongs to the transaction.
    #[error("the partition cannot be added to the transaction: {}", .0.message())]
    NotConfirmed(ErrorCode),
}

/// The producer sends the batch again.
const NOT_CONFIRMED: TransactionalAppendError =
    TransactionalAppendError::NotConfirmed(ErrorCode::CoordinatorNotAvailable);

type TransactionalAppendResult = Result<AppendInfo, TransactionalAppendError>;

impl Transactions {
    /// Appends a batch of a transaction as [`Partition::append_as_leader`] does, after the coordinator's
    /// confirmation if it is the first one.
    pub fn append_in_transaction(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        batch: ProducedBatch,
        from: TransactionalProducer,
        acks: Acks,
        options: AppendOptions,
    ) -> MaybeFuture<TransactionalAppendResult> {
        if !partition.has_waiting(from.producer.id) {
            let guard = partition.log().verification_guard(from.producer, partition.role().epoch());
            if let MaybeFuture::Ready(Ok(None)) = guard {
                return partition.append_as_leader(batch, acks, options).map(|done| Ok(done?));
            }
        }

        let transactions = Arc::clone(self);
        let here = Arc::clone(partition);
        let confirm = move || {
            let transactions = Arc::clone(&transactions);
            let partition = Arc::clone(&here);
            let from = from.clone();
            async move { transactions.verify_with_coordinator(&partition, &from, options).await }.boxed()
        };

        partition.append_in_order(batch, acks, confirm).map(|appended| match appended {
            // A marker or a new leader epoch came since the confirmation: the producer must try again.
            Err(TransactionalAppendError::Partition(PartitionError::Append(
                AppendError::UnverifiedTransaction,
            ))) => Err(NOT_CONFIRMED),
            appended => appended,
        })
    }

    /// The options for an append, with the coordinator's confirmation if one is needed.
    async fn verify_with_coordinator(
        self: &Arc<Self>,
        partition: &Partition,
        from: &TransactionalProducer,
        options: AppendOptions,
    ) -> Result<AppendOptions, TransactionalAppendError> {
        // A mirror gets no markers, so nothing would invalidate a guard that outlasts the promotion.
        partition.log().check_writable().map_err(PartitionError::from)?;

        let guard = partition.log().verification_guard(from.producer, partition.role().epoch());
        let guard = guard.await.map_err(PartitionError::from)?;

        let is_checked =
            from.adds_partitions || self.coordinators.transaction.settings().partition_verification_enable;
        if guard.is_some() && is_checked {
            // Checked first, because a partition that is added here and led elsewhere would need a marker for
            // nothing.
            partition.check_leader(None)?;

            let mut partitions = Partitions::default();
            partitions.insert(&partition.name().topic.as_str().into(), partition.name().partition);
            let id = from.id.clone();
            let producer = from.producer;
            let add = AddToTransaction { id, producer, partitions, verify_only: !from.adds_partitions };
            self.add_to_transaction(add).await.map_err(TransactionalAppendError::NotConfirmed)?;
        }
        Ok(AppendOptions { verified: guard, ..options })
    }
}

impl TransactionalAppendError {
    /// The code for a batch that was not added to its transaction (`ReplicaManager.handleProduceAppend`).
    /// Producers try again after NOT_ENOUGH_REPLICAS.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Partition(error) => of_partition(error),
            Self::NotConfirmed(code) => match code {
                ErrorCode::ConcurrentTransactions
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator => ErrorCode::NotEnoughReplicas,
                ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
                code => *code,
            },
        }
    }
}
