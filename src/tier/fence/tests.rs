//! Tests listings and deletions with more objects than the simulation in `src/sim/tiering` has.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_log::format::leader_epochs::Epochs;
use ketcd_log::{Permit, RemovalReason};

use super::garbage::NAMED_MAX;
use super::{Fence, Limits, remote_segment_before};
use crate::{Bucket, RemoteSegment, Sizes, Term, TierError, TierResult};

const PREFIX: &str = "p";
const COUNT: i64 = 1_000;

#[derive(Default)]
struct Memory {
    objects: RefCell<BTreeMap<String, Bytes>>,
    /// A scan fails after this many objects.
    scan_limit: Cell<Option<usize>>,
    is_busy: Cell<bool>,
}

impl Memory {
    fn count(&self, suffix: &str) -> i64 {
        self.objects.borrow().keys().filter(|name| name.ends_with(suffix)).count() as i64
    }
}

impl Bucket for Memory {
    async fn put(&self, name: &str, contents: Bytes) -> TierResult {
        self.objects.borrow_mut().insert(name.to_owned(), contents);
        Ok(())
    }

    async fn get(&self, name: &str) -> TierResult<Bytes> {
        self.objects.borrow().get(name).cloned().ok_or_else(|| TierError::Missing(name.to_owned()))
    }

    async fn size_of(&self, name: &str) -> TierResult<Option<u64>> {
        Ok(self.objects.borrow().get(name).map(|contents| contents.len() as u64))
    }

    async fn list(&self, prefix: &str) -> TierResult<Sizes> {
        let objects = self.objects.borrow();
        let below = objects.iter().filter(|(name, _)| name.starts_with(prefix));
        Ok(below.map(|(name, contents)| (name.clone(), contents.len() as u64)).collect())
    }

    /// Shows the objects backwards, because a folder has no order.
    async fn scan(&self, prefix: &str, mut visit: impl FnMut(String, u64) -> ControlFlow<()>) -> TierResult {
        let limit = self.scan_limit.get();
        let mut shown = self.list(prefix).await?.into_iter().rev().take(limit.unwrap_or(usize::MAX));
        let _ = shown.try_for_each(|(name, size)| visit(name, size));
        limit.map_or(Ok(()), |_| Err(TierError::Store("timed out".to_owned())))
    }

    async fn delete(&self, names: &mut Vec<String>) -> TierResult {
        for name in names.drain(..) {
            self.objects.borrow_mut().remove(&name);
        }
        Ok(())
    }

    async fn check(&self) -> TierResult {
        Ok(())
    }

    fn can_save_at_once(&self) -> bool {
        !self.is_busy.get()
    }
}

fn at(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

async fn leader(bucket: &Memory, epoch: i32) -> Fence {
    let term = Term { leader_epoch: LeaderEpoch(epoch), ..Term::default() };
    let mut fence = Fence::new(PREFIX.to_owned(), term, Limits::default());
    fence.claim(bucket).await.unwrap();
    fence.commit(bucket).await.unwrap();
    fence
}

/// Adds remote segments of one record each, and commits them.
async fn upload(bucket: &Memory, fence: &mut Fence, count: i64) {
    for _ in 0..count {
        let start = fence.wanted().end;
        let version = fence.begin_upload();
        let remote_segment = RemoteSegment { start, end: start.advance(1), version, ..Default::default() };
        for (name, _) in remote_segment.objects(PREFIX) {
            bucket.put(&name, Bytes::new()).await.unwrap();
        }
        fence.add(remote_segment, &Epochs::default(), None);
    }
    fence.commit(bucket).await.unwrap();
}

/// A leader with [`COUNT`] remote segments, which has trimmed those before `start` but not deleted them.
async fn trimmed(bucket: &Memory, start: i64) -> Fence {
    let mut fence = leader(bucket, 1).await;
    upload(bucket, &mut fence, COUNT).await;
    let reason = RemovalReason::DeleteRecords { who: "test".to_owned() };
    fence.trim(&Permit::new(&PREFIX, &reason, &(0..start)).unwrap(), at(start));
    fence.commit(bucket).await.unwrap();
    fence
}

async fn clean_up(bucket: &Memory, fence: &mut Fence) {
    while fence.is_listing_due() || !fence.garbage.is_empty() {
        fence.compare_with_listing(bucket, at(COUNT)).await.unwrap();
        assert!(fence.garbage.names.len() <= 2 * NAMED_MAX);
        fence.delete_garbage(bucket).await.unwrap();
    }
}

#[tokio::test]
async fn long_trim_is_deleted_with_few_names_in_memory() {
    let bucket = &Memory::default();
    let mut fence = trimmed(bucket, COUNT - 10).await;
    clean_up(bucket, &mut fence).await;
    assert_eq!([".log", ".meta", ".base"].map(|suffix| bucket.count(suffix)), [10, 10, 1]);
}

#[tokio::test]
async fn next_leader_deletes_any_number_of_orphans_but_none_after_a_partial_listing() {
    let bucket = &Memory::default();
    trimmed(bucket, COUNT - 10).await;
    let mut fence = leader(bucket, 2).await;

    for shown in [5, 1_500] {
        bucket.scan_limit.set(Some(shown));
        fence.compare_with_listing(bucket, at(COUNT)).await.unwrap_err();
        fence.delete_garbage(bucket).await.unwrap();
        assert_eq!((bucket.count(".log"), fence.missing().count()), (COUNT, 0));
    }

    bucket.scan_limit.set(None);
    clean_up(bucket, &mut fence).await;
    assert_eq!([".log", ".meta", ".base"].map(|suffix| bucket.count(suffix)), [10, 10, 1]);
}

#[tokio::test]
async fn lost_objects_are_kept_as_one_range() {
    let bucket = &Memory::default();
    let mut fence = trimmed(bucket, 0).await;
    let lost = RemoteSegment::names_from(PREFIX, at(0))..RemoteSegment::names_from(PREFIX, at(900));
    bucket.objects.borrow_mut().retain(|name, _| !lost.contains(name));

    fence.find_missing(bucket).await.unwrap();
    assert!(fence.missing().map(|(remote_segment, _)| remote_segment.start.get()).eq(0..900));
    assert_eq!(fence.missing.len(), 1);
    for (offsets, has_objects) in [(0..COUNT, false), (899..COUNT, false), (900..COUNT, true)] {
        let answer = fence.has_objects(bucket, at(offsets.start)..at(offsets.end)).await;
        assert_eq!(answer.unwrap(), has_objects, "{offsets:?}");
    }
}

#[tokio::test]
async fn commit_leaves_the_base_to_a_later_one_while_other_partitions_write_theirs() {
    let bucket = &Memory::default();
    bucket.is_busy.set(true);
    let mut fence = leader(bucket, 1).await;

    upload(bucket, &mut fence, 200).await;
    assert_eq!(bucket.count(".base"), 0);
    upload(bucket, &mut fence, 1).await;
    assert_eq!(bucket.count(".base"), 1);
}

#[tokio::test]
async fn follower_reads_the_base_only_for_an_offset_in_it() {
    let bucket = &Memory::default();
    let mut fence = trimmed(bucket, 0).await;
    upload(bucket, &mut fence, 1).await;
    let start_before = async |end| {
        remote_segment_before(bucket, PREFIX, at(end)).await.map(|found| found.unwrap().start.get()).ok()
    };
    assert_eq!(start_before(COUNT).await, Some(COUNT - 1));

    bucket.objects.borrow_mut().retain(|name, _| !name.ends_with(".base"));
    assert_eq!((start_before(COUNT).await, start_before(COUNT + 1).await), (None, Some(COUNT)));
}
