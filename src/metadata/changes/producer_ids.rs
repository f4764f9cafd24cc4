//! Producer ids: blocks of 1,000 from one counter in etcd (rule T11). The next block is fetched when half of
//! the current one is used.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{ProducerId, RestoreId};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::{CurrentState, Decision};
use crate::context::EtcdContext;
use crate::error::MetadataError;
use crate::keys::{Key, ProducerIdsValue, Record, first_after_rollback};
use crate::state_file::StateFile;
use crate::txn::GuardedTxn;

/// Ids in one block.
const BLOCK: i64 = 1_000;

/// The producer ids that this broker may assign.
pub(crate) struct ProducerIds {
    blocks: Mutex<VecDeque<Block>>,
    /// Locked while a block is fetched.
    pub fetch: Arc<tokio::sync::Mutex<()>>,
    /// Stores the end of the last block, so that an etcd restored from a backup assigns no id twice.
    state_file: StateFile,
}

struct Block {
    ids: Range<i64>,
    /// The next restore ends the block: it may come from an etcd that had gone back already, and so belong to
    /// another broker too.
    restore: RestoreId,
}

/// The next block of ids, from `next`, the counter in etcd, and not below `first`. `None` if no id is left.
pub fn next_block(next: i64, first: i64) -> Option<Range<i64>> {
    let start = if mutated(Mutation::T11Repeated) { next } else { next.max(first) };
    Some(start..start.checked_add(BLOCK)?)
}

impl ProducerIds {
    pub fn new(state_file: StateFile) -> Self {
        Self { blocks: Mutex::default(), fetch: Arc::default(), state_file }
    }

    /// Takes an id without waiting. The lock is for the fetch of the next block, if one is due and not under
    /// way.
    pub fn take(&self, restore: RestoreId) -> (Option<ProducerId>, Option<OwnedMutexGuard<()>>) {
        let id = {
            let mut blocks = self.blocks.lock();
            blocks.retain(|block| !block.ids.is_empty() && block.restore == restore);
            blocks.front_mut().and_then(|block| block.ids.next()).map(ProducerId)
        };
        let fetch = if self.is_low() { Arc::clone(&self.fetch).try_lock_owned().ok() } else { None };
        (id, fetch)
    }

    fn is_low(&self) -> bool {
        self.blocks.lock().iter().map(|block| block.ids.end - block.ids.start).sum::<i64>() <= BLOCK / 2
    }

    /// Fetches a block, unless another call has just done so.
    pub async fn refill(
        &self,
        context: &EtcdContext,
        _fetch: OwnedMutexGuard<()>,
    ) -> Result<(), MetadataError> {
        if !self.is_low() {
            return Ok(());
        }

        let restore = context.cell.image().position().restore();
        let lowest =
            if context.session.is_after_restore() { first_after_rollback(context.clock.now_ms()) } else { 0 };
        let ids = take_block(context, lowest.max(self.state_file.state().producer_ids_end)).await?;

        let end = ids.end;
        self.blocks.lock().push_back(Block { ids, restore });
        self.state_file
            .update_soon(move |state| state.producer_ids_end = state.producer_ids_end.max(end))
            .await;
        Ok(())
    }
}

/// Takes the next block from etcd, starting at `first` or above. A block whose response was lost is never
/// used.
async fn take_block(context: &EtcdContext, first: i64) -> Result<Range<i64>, MetadataError> {
    let mut taken = 0..0;
    let decide = |now: &CurrentState<ProducerIdsValue>| {
        let record = now.record.clone().unwrap_or_else(|| Record::new(ProducerIdsValue { next: 0 }));
        let what = "block of producer ids";
        taken = next_block(record.value.next, first).ok_or_else(|| MetadataError::Invalid {
            what: what.to_owned(),
            why: "producer ids are exhausted".to_owned(),
        })?;
        let value = record.with(ProducerIdsValue { next: taken.end }).encode();
        Ok(Decision::Reserve(GuardedTxn::new(what).put(now.bytes(&Key::ProducerIds), value)))
    };
    context.change::<_, MetadataError>(&Key::ProducerIds, decide).await?;
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESTORE: RestoreId = RestoreId::new(0, 0);

    #[test]
    fn block_from_before_a_restore_is_not_used() {
        let directory = support::directory();
        let ids = ProducerIds::new(StateFile::open(directory.path()).unwrap());
        ids.blocks.lock().push_back(Block { ids: 0..BLOCK, restore: RESTORE });
        assert!(matches!(ids.take(RestoreId::new(1, 5)), (None, Some(_))));
    }

    #[test]
    fn ids_are_sequential_and_the_next_block_is_fetched_once_at_half() {
        let directory = support::directory();
        let ids = ProducerIds::new(StateFile::open(directory.path()).unwrap());
        let (none, fetch) = ids.take(RESTORE);
        assert!(none.is_none() && fetch.is_some());
        assert!(matches!(ids.take(RESTORE), (None, None)));
        ids.blocks.lock().push_back(Block { ids: 2_000..3_000, restore: RESTORE });
        drop(fetch);
        for n in 2_000..2_499 {
            let (id, fetch) = ids.take(RESTORE);
            assert_eq!((id, fetch.is_some()), (Some(ProducerId(n)), false));
        }
        assert!(ids.take(RESTORE).1.is_some());
        ids.blocks.lock().push_back(Block { ids: 7_000..8_000, restore: RESTORE });
        let rest: Vec<i64> = std::iter::from_fn(|| ids.take(RESTORE).0).map(ProducerId::get).collect();
        assert_eq!(rest, (2_500..3_000).chain(7_000..8_000).collect::<Vec<_>>());
    }
}
