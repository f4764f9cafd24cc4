//! Changes of partition records: elections, leadership transfers and ISR changes, several per transaction.

use std::collections::VecDeque;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ketcd_base::types::{PartitionEpoch, TopicId};

use crate::context::EtcdContext;
use crate::error::MetadataError;
use crate::handle::Metadata;
use crate::txn::partitions::{
    PartitionChange, change_partitions, has_failed_guard, pack, partitions_unchanged,
};
use crate::txn::{COMPARES_MAX, TxnOutcome};

/// Maximum number of concurrent transactions of one call.
const IN_FLIGHT: usize = 4;

/// The outcome of one partition's change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionOutcome {
    /// The record was written, with this new partition epoch.
    Written(PartitionEpoch),
    /// A guard of the change no longer holds: decide again with the new image.
    Rejected,
    /// The response was lost: nothing is known until the record's partition epoch has moved.
    Unknown {
        /// The error.
        why: String,
    },
    /// The change was not sent, or refused: nothing was changed.
    NotSent(MetadataError),
}

impl Metadata {
    /// Writes records of partitions: elections, leadership transfers, ISR changes. Returns the outcomes in
    /// order; about 115 partitions fit in one transaction, and several transactions run concurrently. Build
    /// each `value` from [`ClusterImage::partition_record`](crate::image::ClusterImage::partition_record).
    pub async fn change_partitions(&self, changes: Vec<PartitionChange>) -> Vec<PartitionOutcome> {
        let context = self.0.context.clone();
        let count = changes.len();
        let done = self.run(async move { change_all(&context, changes).await }).await;
        done.unwrap_or_else(|error| vec![PartitionOutcome::NotSent(error); count])
    }

    /// Whether all these partitions still have the given epochs in etcd: the image may lag behind it. Call it
    /// before an irreversible action that is based on the image. Writes nothing.
    pub async fn partitions_unchanged(
        &self,
        topic: TopicId,
        partitions: Vec<(i32, PartitionEpoch)>,
    ) -> Result<bool, MetadataError> {
        let context = self.0.context.clone();
        self.run(async move {
            for some in partitions.chunks(COMPARES_MAX) {
                let txn = partitions_unchanged(&context.keys, topic, some);
                let what = txn.what.clone();
                match context.submit(txn).await? {
                    TxnOutcome::Applied { .. } => {}
                    TxnOutcome::Rejected { .. } => return Ok(false),
                    TxnOutcome::Unknown { why } => return Err(MetadataError::UnknownOutcome { what, why }),
                }
            }
            Ok(true)
        })
        .await?
    }
}

/// A rejected transaction returns the keys that it compared, and is sent again without the changes whose
/// guards did not hold. Waits for this broker's image unless nothing was written.
async fn change_all(context: &EtcdContext, changes: Vec<PartitionChange>) -> Vec<PartitionOutcome> {
    let keys = &context.keys;
    let mut outcomes = vec![PartitionOutcome::Rejected; changes.len()];
    let mut waiting: VecDeque<Vec<usize>> = pack(keys, &changes).into();
    let mut under_way = FuturesUnordered::new();
    let mut written = 0;
    loop {
        while under_way.len() < IN_FLIGHT
            && let Some(indexes) = waiting.pop_front()
        {
            let txn = change_partitions(keys, indexes.iter().filter_map(|index| changes.get(*index)));
            under_way.push(async move { (indexes, context.submit(txn).await) });
        }
        let Some((indexes, outcome)) = under_way.next().await else { break };
        let outcome = match outcome {
            Ok(TxnOutcome::Applied { revision }) => {
                written = written.max(revision);
                PartitionOutcome::Written(PartitionEpoch(revision))
            }
            Ok(TxnOutcome::Rejected { found, .. }) => {
                let stands = |change| !has_failed_guard(keys, change, &found);
                let rejected = indexes.len();
                let standing: Vec<usize> =
                    indexes.into_iter().filter(|index| changes.get(*index).is_some_and(stands)).collect();
                // etcd compared and read at one revision, so at least one change has a failed guard.
                // Otherwise this would never end.
                if !standing.is_empty() && standing.len() < rejected {
                    waiting.push_back(standing);
                }
                continue;
            }
            Ok(TxnOutcome::Unknown { why }) => PartitionOutcome::Unknown { why },
            Err(error) => not_written(error),
        };
        for index in indexes {
            if let Some(slot) = outcomes.get_mut(index) {
                *slot = outcome.clone();
            }
        }
    }
    if written > 0 {
        // The outcome is known either way; the watch updates a late image.
        let _ = context.visible(written).await;
    }
    outcomes
}

/// The outcome of a change that failed with `error`. If a transaction fills the last space of its database,
/// etcd applies it and still returns an error (`quotaApplierV3.Txn`).
fn not_written(error: MetadataError) -> PartitionOutcome {
    match error {
        MetadataError::NoSpace => PartitionOutcome::Unknown { why: error.to_string() },
        error => PartitionOutcome::NotSent(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_that_may_have_filled_the_database_has_an_unknown_outcome() {
        assert!(matches!(not_written(MetadataError::NoSpace), PartitionOutcome::Unknown { .. }));
        let refused = MetadataError::Refused { what: "x".to_owned(), why: "y".to_owned() };
        assert!(matches!(not_written(refused), PartitionOutcome::NotSent(_)));
    }
}
