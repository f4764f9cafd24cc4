//! Producer ids: blocks of 1,000 from one counter in etcd (rule T11). The next block is fetched when half of
//! the current one is used.
//!
//! Each cluster counts from a random *base*. A producer may fail over to a standby cluster without a restart,
//! and keeps its id then. If the standby gave the same id to another producer, it would take the records of
//! one of them for duplicates.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{Millis, ProducerId, RestoreId, random};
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
/// The range of a new base. Kafka's ids stay below it.
const BASES: Range<i64> = 1 << 48..1 << 51;
/// The same in a restored etcd, which may have forgotten any of [`BASES`]. Programs that read JSON numbers as
/// floating point are exact up to twice its end.
const BASES_AFTER_RESTORE: Range<i64> = 1 << 51..1 << 52;

/// Another broker's jump may lie this much ahead of this broker's, because its clock differs.
const CLOCKS_DIFFER_MS: Millis = 3_600_000;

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
        let is_after_restore = context.session.is_after_restore();
        let bases = if is_after_restore { BASES_AFTER_RESTORE } else { BASES };
        let bounds = Bounds {
            seen_end: self.state_file.state().producer_ids_end,
            new_base: bases.start + random::below((bases.end - bases.start).unsigned_abs()).cast_signed(),
            is_after_restore,
            now_ms: context.clock.now_ms(),
        };
        let ids = take_block(context, bounds).await?;

        let end = ids.end;
        self.blocks.lock().push_back(Block { ids, restore });
        self.state_file
            .update_soon(move |state| state.producer_ids_end = state.producer_ids_end.max(end))
            .await;
        Ok(())
    }
}

/// What decides where the next block begins, besides the counter.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    /// This broker has seen the ids before this one in use.
    seen_end: i64,
    /// The base for a counter that has none.
    new_base: i64,
    is_after_restore: bool,
    now_ms: Millis,
}

impl Bounds {
    /// Returns the next block, and the value of the counter after it. `None` if no id is left.
    ///
    /// The jump after a rollback counts from the base, so it passes the ids in use only if these are near the
    /// base. A counter that has left its base behind therefore gets a new one.
    fn next_block(self, counter: &ProducerIdsValue) -> Option<(Range<i64>, ProducerIdsValue)> {
        let base = counter.base.unwrap_or_else(|| self.new_base.max(counter.next));
        let jump = base.checked_add(first_after_rollback(self.now_ms))?;
        let first = if self.is_after_restore { jump } else { base };
        let ids = next_block(counter.next, first.max(self.seen_end))?;

        let is_far = ids.start > jump.saturating_add(first_after_rollback(CLOCKS_DIFFER_MS));
        let value = ProducerIdsValue { next: ids.end, base: Some(if is_far { ids.start } else { base }) };
        Some((ids, value))
    }
}

/// Takes the next block from etcd. A block whose response was lost is never used.
async fn take_block(context: &EtcdContext, bounds: Bounds) -> Result<Range<i64>, MetadataError> {
    let mut taken = 0..0;
    let decide = |now: &CurrentState<ProducerIdsValue>| {
        let record = now.record.clone().unwrap_or_else(|| Record::new(ProducerIdsValue::default()));
        let what = "block of producer ids";
        let (ids, value) = bounds.next_block(&record.value).ok_or_else(|| MetadataError::Invalid {
            what: what.to_owned(),
            why: "producer ids are exhausted".to_owned(),
        })?;
        taken = ids;
        let value = record.with(value).encode();
        Ok(Decision::Reserve(GuardedTxn::new(what).put(now.bytes(&Key::ProducerIds), value)))
    };
    context.change::<_, MetadataError>(&Key::ProducerIds, decide).await?;
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESTORE: RestoreId = RestoreId::new(0, 0);

    const NOW_MS: Millis = 1_800_000_000_000;
    const USUAL: Bounds = Bounds { seen_end: 0, new_base: 1 << 50, is_after_restore: false, now_ms: NOW_MS };

    #[test]
    fn base_only_raises_the_counter_and_is_chosen_once() {
        let first = |next, base| USUAL.next_block(&ProducerIdsValue { next, base }).unwrap().0.start;
        assert_eq!([first(0, None), first(7_000, None), first(1 << 51, None)], [1 << 50, 1 << 50, 1 << 51]);
        assert_eq!(first((1 << 49) + BLOCK, Some(1 << 49)), (1 << 49) + BLOCK);
    }

    #[test]
    fn rollback_jumps_over_the_ids_since_the_backup_wherever_the_counter_was() {
        // With `seen_end`, a broker has brought along the ids of a life that etcd has forgotten.
        for seen_end in [0, 1 << 51] {
            let (used, backup) =
                Bounds { seen_end, ..USUAL }.next_block(&ProducerIdsValue::default()).unwrap();
            let restored = |now_ms, counter| {
                Bounds { is_after_restore: true, now_ms, ..USUAL }.next_block(counter).unwrap()
            };

            let (once, counter) = restored(NOW_MS + 1_000, &backup);
            assert!(once.start > used.end + 1_000_000_000, "{once:?}");
            assert_eq!(restored(NOW_MS + 999, &counter).0.start, once.end);
            assert!(restored(NOW_MS + 2_000, &backup).0.start > once.end + BLOCK);
        }
    }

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
