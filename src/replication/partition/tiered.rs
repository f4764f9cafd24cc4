//! A partition of a tiered topic: its offsets across the local log and the bucket, and the beginning of its
//! leadership (rule R6).
//!
//! The *manifest* is the object in the bucket that lists the partition's remote segments. Only the leader
//! loads it, through its [`TierLeader`]. Records are *evicted* when the local log deletes them because the
//! bucket has them.
//!
//! For example, the manifest ends at offset 500, and an unclean election chooses a replica whose log ends
//! at 300. If that leader appended at once, the offsets from 300 to 500 would name two different records. So
//! its role waits for the manifest, and its log restarts at offset 500.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use ketcd_base::types::{LeaderEpoch, MaybeFuture, Millis, Offset};
use ketcd_base::warn;
use ketcd_log::RemovalReason;
use ketcd_log::{AbortedTransaction, FoundOffset, Missing, Read, ReadOptions, Unusable};
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_metadata::txn::partitions::PartitionChange;
use ketcd_tier::fence::Expected;
use ketcd_tier::plan::{self, Comparison};
use ketcd_tier::{Leadership, Listener, Manifest, RemoteStorage, Term, Tier, TierError, TierLeader};

use super::{ActiveRole, Applied, Partition, PartitionError, Start};
use crate::tiered;

/// The longest wait of a request for a role that needs the bucket (rule R5). If the role waits for the
/// manifest, the time counts from the election, so later requests fail at once.
const BUCKET_WAIT: Duration = Duration::from_secs(1);

impl Partition {
    /// Returns the part of the partition that is in the bucket, or `None` if the topic is not tiered.
    pub fn tier(&self) -> Option<Arc<Tier>> {
        self.tier.load_full()
    }

    /// Replaces the partition's tier, and ends the leadership of the previous tier. Call this before
    /// [`Partition::apply`].
    pub fn set_tier(&self, tier: Option<Arc<Tier>>) {
        if tier.is_some() {
            self.has_had_tier.store(true, Ordering::Release);
        }
        self.tier.swap(tier).inspect(|earlier| earlier.resign());
        self.end_waits();
    }

    /// Returns the list of the remote segments, if this broker leads a tiered partition and has loaded that
    /// list.
    pub fn manifest(&self) -> Option<Arc<Manifest>> {
        self.tier()?.leader()?.manifest()
    }

    /// Returns the first offset that clients can read, from the local log or from the bucket. Returns `None`
    /// while that is unknown, because the manifest is not loaded (rule R4).
    #[inline]
    pub fn start(&self) -> Option<Offset> {
        // ORDER: the local start is read before the manifest, which then lists everything that was evicted
        // before that start.
        let local_start = self.log.log_start_offset();
        if !self.has_had_tier.load(Ordering::Acquire) {
            return Some(local_start);
        }
        self.start_in_either_tier(local_start)
    }

    fn start_in_either_tier(&self, local_start: Offset) -> Option<Offset> {
        if self.tier.load().is_none() {
            return Some(local_start);
        }
        plan::start(self.manifest().as_deref(), local_start)
    }

    /// Returns the first offset that clients can read, or 0 while that is unknown. This lower bound is for
    /// responses that must not wait for the bucket.
    #[inline]
    pub fn start_or_zero(&self) -> Offset {
        self.start().unwrap_or_default()
    }

    /// Returns the object through which the leader reads and changes the bucket, or `None` if the topic is
    /// not tiered. For a tiered topic, this fails if this broker does not lead the partition or its tier.
    pub fn tier_leader(&self) -> Result<Option<Arc<TierLeader>>, PartitionError> {
        let Some(tier) = self.tier() else { return Ok(None) };
        self.check_leader(None)?;
        Ok(Some(tier.leader().ok_or(TierError::ManifestUnknown)?))
    }

    /// Reads from the bucket at an offset before the local log. The result has no records while they are
    /// being downloaded, or if the topic has just stopped being tiered. The fetches that watch the partition
    /// are woken when the download ends.
    pub fn read_remote(
        &self,
        from: Offset,
        options: ReadOptions,
    ) -> Result<(Read, Vec<AbortedTransaction>), PartitionError> {
        match self.tier_leader()?.map(|leader| leader.read(from, options)) {
            Some(Poll::Ready(read)) => Ok(read?),
            _ => Ok(Default::default()),
        }
    }

    /// Returns the leader epoch of the record at `offset`, which may be in the local log or in the bucket.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.log.epoch_of(offset).or_else(|| self.manifest()?.epoch_of(offset))
    }

    /// Returns the latest leader epoch up to `epoch` and the offset at which it ends, in the local log or in
    /// the bucket. While the manifest is not loaded, an evicted epoch seems to end at the local log start
    /// offset. That offset is too high, which is harmless: it makes no consumer go back.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let local = self.log.end_offset_for_epoch(epoch)?;
        let remote = self.manifest().and_then(|manifest| manifest.epochs.end_offset_for(epoch, local.1));
        Some(remote.filter(|(_, end)| *end < local.1).unwrap_or(local))
    }

    /// Returns the first record before `end` whose timestamp is at least `timestamp`, from the local log or
    /// from the bucket.
    pub async fn offset_for_timestamp(
        &self,
        timestamp: Millis,
        end: Offset,
    ) -> Result<Option<FoundOffset>, PartitionError> {
        // ORDER: the local log is searched first, so that a record which is evicted meanwhile is found in the
        // bucket.
        let local = self.log.offset_for_timestamp(timestamp, end).await?;
        let Some((leader, local_start)) = self.remote_part()? else { return Ok(local) };
        let remote = leader.offset_for_timestamp(timestamp, local_start).await?;
        Ok(remote.filter(|found| found.offset < end).or(local))
    }

    /// Returns the first record that has the largest timestamp of all records before `end`, from the local
    /// log or from the bucket.
    pub async fn max_timestamp_offset(&self, end: Offset) -> Result<Option<FoundOffset>, PartitionError> {
        let local = self.log.max_timestamp_offset(end).await?;
        let Some((leader, local_start)) = self.remote_part()? else { return Ok(local) };
        let remote = leader.max_timestamp_offset(local.map_or(0, |it| it.timestamp), local_start).await?;
        Ok(remote.filter(|found| found.offset < end).or(local))
    }

    /// Returns the leader of the tier and the local log start offset, if the bucket may have records before
    /// that offset.
    fn remote_part(&self) -> Result<Option<(Arc<TierLeader>, Offset)>, PartitionError> {
        Ok(self.tier_leader()?.zip(Some(self.log.log_start_offset()).filter(|start| *start > Offset::ZERO)))
    }

    /// Makes this broker the leader of the partition's tier, and returns that leader. Returns `None` if there
    /// is no tier, if it already has a leader, or if its metadata cannot be read. The caller holds the role
    /// lock.
    pub(super) fn lead_tier(&self, applied: &Applied) -> Option<Arc<TierLeader>> {
        let tier = self.tier().filter(|tier| tier.leader().is_none() && !self.is_tier_unknown(applied))?;
        let term = Term {
            restore_generation: applied.image.restore_generation,
            leader_epoch: applied.state.leader_epoch,
            broker_epoch: applied.me.epoch,
            count: 0,
        };
        let offsets = applied.state.tier_offsets_in(tier.generation());
        let expected = Expected {
            had_manifest: applied.state.manifest_in == Some(tier.generation()),
            copied_end: offsets.copied_end,
            expired_end: offsets.expired_end,
            is_restored: applied.image.is_restored_from_bucket(),
        };

        self.request_isr_check();
        let has_grown = self.has_grown.load(Ordering::Relaxed);
        let log = Arc::clone(&self.log);
        Some(tier.lead(Leadership { log, term, expected, has_grown, listener: self.downgrade() }))
    }

    /// Tells the leader of the tier, if there is a leader, up to which offsets the new partition record says
    /// that records were copied and have expired.
    pub(super) fn observe_tier_offsets(&self, applied: &Applied) {
        if let Some(tier) = self.tier()
            && let Some(leader) = tier.leader()
        {
            let offsets = applied.state.tier_offsets_in(tier.generation());
            leader.set_noted_offsets(offsets.copied_end, offsets.expired_end);
        }
    }

    /// Returns whether an unreadable value in etcd hides if, or where, the topic has records in the bucket
    /// ([`ClusterImage::is_tier_unknown`]).
    pub(super) fn is_tier_unknown(&self, Applied { image, .. }: &Applied) -> bool {
        image.topic_by_id(self.topic_id).is_some_and(|topic| image.is_tier_unknown(topic))
    }

    /// Returns whether the log may lack records that the bucket has.
    pub(super) fn may_be_behind_bucket(&self, applied: &Applied) -> bool {
        self.lost().is_some() || tiered::may_lack_records(&applied.image, &applied.state, applied.me.id)
    }

    /// Returns whether a leader must compare its log with the bucket again although its role has not changed.
    /// A single replica keeps leading when its broker registers again. But another process may have had the
    /// broker's id meanwhile, and may have written to the bucket.
    pub(super) fn must_compare_again(&self, applied: &Applied) -> bool {
        let Some(leader) = self.tier().and_then(|tier| tier.leader()) else { return false };
        leader.broker_epoch() < applied.me.epoch && self.may_be_behind_bucket(applied)
    }

    /// Returns how long a request may still wait for the role, if the role is waiting for the bucket. The
    /// time is short because a waiting request holds up the later requests of its connection, which may be
    /// for other partitions (rule R5).
    pub(super) fn bucket_wait_left(&self) -> Option<Duration> {
        match &*self.active.lock() {
            ActiveRole::Starting(Start { waits_for: Some(leader), .. }) if !leader.has_resigned() => {
                Some(BUCKET_WAIT.saturating_sub(leader.age()))
            }
            ActiveRole::Starting(Start { restores: Some(restore), .. }) => {
                Some(if restore.failure().is_some() { Duration::ZERO } else { BUCKET_WAIT })
            }
            _ => None,
        }
    }

    /// Notes that the bucket may have records of this partition, even if the metadata gives it no tier. The
    /// partition then refuses appends while the bucket has later metadata than the cluster (rule R6).
    pub fn note_records_in_bucket(&self, storage: &Arc<RemoteStorage>) {
        self.bucket_with_records.store(Some(Arc::clone(storage)));
    }

    /// Returns whether the leader may append now, or has to wait for [`Partition::admitted_by_bucket`]. Fails
    /// if the bucket may have used the next offsets (rule R6).
    #[inline]
    pub(super) fn is_admitted_by_bucket(&self) -> Result<bool, PartitionError> {
        if let Some(storage) = &*self.bucket_with_records.load() {
            storage.store.check_not_outdated()?;
        }
        if !self.has_had_tier.load(Ordering::Acquire) {
            return Ok(true);
        }

        let Some(leader) = self.tier().and_then(|tier| tier.leader()) else { return Ok(true) };
        Ok(leader.poll_admission()?.is_ready())
    }

    /// Waits until the leader has compared its log with the bucket, if appends wait for that. The wait ends
    /// after `limit` or [`BUCKET_WAIT`], whichever is shorter.
    pub(super) async fn admitted_by_bucket(&self, limit: Duration) -> Result<(), PartitionError> {
        let Some(leader) = self.tier().and_then(|tier| tier.leader()) else { return Ok(()) };
        match tokio::time::timeout(limit.min(BUCKET_WAIT), leader.admitted()).await {
            // The leadership has ended, or the time has passed.
            Ok(Err(TierError::ManifestUnknown)) | Err(_) => Err(self.role_not_ready()),
            Ok(admitted) => Ok(admitted?),
        }
    }

    /// Waits for the manifest, and restarts the log at the manifest's end unless the log already continues
    /// the records in the bucket. Otherwise the leader would reuse offsets that the bucket has (rule R6).
    pub(super) async fn catch_up_with_bucket(
        self: Arc<Self>,
        leader: Arc<TierLeader>,
    ) -> Result<(), Unusable> {
        self.log.settled().await?;
        let tier = self.tier();
        let claimed = leader.claimed().await;
        let Some(tier) = tier else { return Ok(()) };
        let Some(manifest) = claimed else { return Ok(()) };

        // A single replica covers lost offsets with empty batches, which must not hide the bucket's records.
        // The empty batches of a mirror are gaps of its source (rule M5).
        let log_end = self.log.log_end_offset();
        let records_end =
            if self.log.config().is_mirror { log_end } else { self.log.end_of_records().await? };
        let comparison = leader.compare_with_bucket(&manifest, records_end).await?;
        let at = manifest.end;
        if comparison == Comparison::Continues && (records_end == log_end || records_end > at) {
            return Ok(());
        }

        let records = self.log.log_start_offset()..records_end;
        let has_other_records =
            comparison == Comparison::Diverges || !leader.has_copies(&manifest, records).await?;
        let snapshot = tier.producer_snapshot(at).await;
        let restart = |_| {
            warn!(
                partition = %self.name, %records_end, %at,
                "the log lacks records: it continues after those in the bucket"
            );
            self.correct_lost(|lost| Some(Missing { from: lost.from.max(at), ..lost }));
            if has_other_records {
                return self.log.set_aside(at);
            }
            // Only empty batches follow the records that the bucket has.
            let reason =
                if log_end > at { RemovalReason::Damage } else { RemovalReason::Eviction { copied_end: at } };
            self.log.restart_at(at, reason)
        };
        self.before_role(&leader, restart).await?;
        self.before_role(&leader, |_| self.log.restore_producers(at, snapshot)).await?;
        if records_end < log_end {
            self.before_role(&leader, |epoch| self.log.skip_to(log_end, epoch)).await?;
        }
        Ok(())
    }

    /// Runs `change` with the leader epoch, if the role of `leader` has neither begun nor ended. The log
    /// queues the change under the role lock (rule L11).
    fn before_role(
        &self,
        leader: &TierLeader,
        change: impl FnOnce(LeaderEpoch) -> MaybeFuture<Result<(), Unusable>>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let assigned = self.assigned.read();
        if leader.has_resigned() || leader.has_begun() {
            MaybeFuture::Ready(Ok(()))
        } else {
            change(assigned.role.epoch())
        }
    }

    /// Returns the next change of the partition record that the leader of a tiered partition needs. The
    /// change says that the leader is recovering or has recovered, or how far the manifest has come.
    pub fn next_tier_change(&self, image: &ClusterImage, me: ReplicaEntry) -> Option<PartitionChange> {
        let tier = self.tier()?;
        let assigned = self.assigned.read();
        let leader = tier.leader()?;
        let at = image.at(self.topic_id, self.name.partition);
        let recovery = |is_recovering| tiered::note_recovery(at, me, assigned.role.epoch(), is_recovering);
        let manifest = || tiered::note_manifest(at, me, tier.generation(), leader.progress()?);
        match &*self.active.lock() {
            ActiveRole::Starting(Start { waits_for: Some(_), .. }) => recovery(true),
            // A comparison with the bucket that an earlier registration made does not prove that the log is
            // complete now.
            ActiveRole::Single if leader.broker_epoch() >= me.epoch => recovery(false).or_else(manifest),
            ActiveRole::Single | ActiveRole::Leader(_) => manifest(),
            _ => None,
        }
    }
}

impl Listener for Partition {
    fn progressed(&self) {
        self.request_isr_check();
    }

    fn evicted(&self) {
        // Wake the followers' fetches. In an idle partition, they would otherwise not learn the new log start
        // offset.
        self.watches.offsets_changed(true);
    }

    fn readable(&self) {
        self.watches.downloaded();
    }
}
