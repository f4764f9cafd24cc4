//! A partition with a remote tier: its offsets across both tiers, and the beginning of its leadership (rule R6).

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
use ketcd_tier::{Leadership, Listener, Manifest, Term, Tier, TierError, TierLeader};

use super::{ActiveRole, Applied, Partition, PartitionError, Start};
use crate::tiered;

/// Requests wait for a role that needs the bucket only during this time after the election.
const BUCKET_WAIT: Duration = Duration::from_secs(1);

impl Partition {
    /// `None` unless the topic is tiered.
    pub fn tier(&self) -> Option<Arc<Tier>> {
        self.tier.load_full()
    }

    /// To be called before [`Partition::apply`].
    pub fn set_tier(&self, tier: Option<Arc<Tier>>) {
        if tier.is_some() {
            self.has_had_tier.store(true, Ordering::Release);
        }
        self.tier.swap(tier).inspect(|earlier| earlier.resign());
        self.end_waits();
    }

    /// `None` unless this broker leads a tiered partition, and has loaded its manifest.
    pub fn manifest(&self) -> Option<Arc<Manifest>> {
        self.tier()?.leader()?.manifest()
    }

    /// The first offset that clients can read, in either tier. `None` while that is unknown (rule R4).
    #[inline]
    pub fn start(&self) -> Option<Offset> {
        // ORDER: the manifest has all that was evicted before.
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

    /// A lower bound of [`Partition::start`], for responses that do not wait for the store.
    #[inline]
    pub fn start_or_zero(&self) -> Offset {
        self.start().unwrap_or_default()
    }

    /// What reads and changes the bucket; `None` if the topic is not tiered.
    pub fn tier_leader(&self) -> Result<Option<Arc<TierLeader>>, PartitionError> {
        let Some(tier) = self.tier() else { return Ok(None) };
        self.check_leader(None)?;
        Ok(Some(tier.leader().ok_or(TierError::ManifestUnknown)?))
    }

    /// Reads at an offset before the local log. There are no records while they are downloaded: fetches that watch the partition are woken.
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

    /// The leader epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.log.epoch_of(offset).or_else(|| self.manifest()?.epoch_of(offset))
    }

    /// As [`Log::end_offset_for_epoch`](ketcd_log::Log::end_offset_for_epoch). Without the manifest, an evicted epoch seems to end at the
    /// local start: too late, which makes no consumer go back.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let local = self.log.end_offset_for_epoch(epoch)?;
        let remote = self.manifest().and_then(|manifest| manifest.epochs.end_offset_for(epoch, local.1));
        Some(remote.filter(|(_, end)| *end < local.1).unwrap_or(local))
    }

    /// The first record before `end` whose timestamp is at least `timestamp`.
    pub async fn offset_for_timestamp(
        &self,
        timestamp: Millis,
        end: Offset,
    ) -> Result<Option<FoundOffset>, PartitionError> {
        // ORDER: what is evicted during the search of the log is found in the bucket.
        let local = self.log.offset_for_timestamp(timestamp, end).await?;
        let Some((leader, local_start)) = self.remote_part()? else { return Ok(local) };
        let remote = leader.offset_for_timestamp(timestamp, local_start).await?;
        Ok(remote.filter(|found| found.offset < end).or(local))
    }

    /// The first record with the largest timestamp among those before `end`.
    pub async fn max_timestamp_offset(&self, end: Offset) -> Result<Option<FoundOffset>, PartitionError> {
        let local = self.log.max_timestamp_offset(end).await?;
        let Some((leader, local_start)) = self.remote_part()? else { return Ok(local) };
        let remote = leader.max_timestamp_offset(local.map_or(0, |it| it.timestamp), local_start).await?;
        Ok(remote.filter(|found| found.offset < end).or(local))
    }

    /// The leader of the tier and the local start, if there may be records before that.
    fn remote_part(&self) -> Result<Option<(Arc<TierLeader>, Offset)>, PartitionError> {
        Ok(self.tier_leader()?.zip(Some(self.log.log_start_offset()).filter(|start| *start > Offset::ZERO)))
    }

    /// Begins to lead the tier, if there is one without a leader. The caller holds the lock of the role.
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
        Some(tier.lead(Leadership { log: Arc::clone(&self.log), term, expected, listener: self.downgrade() }))
    }

    /// Tells the leader of the tier, if there is one, what a new record says.
    pub(super) fn observe_tier_offsets(&self, applied: &Applied) {
        if let Some(tier) = self.tier()
            && let Some(leader) = tier.leader()
        {
            let offsets = applied.state.tier_offsets_in(tier.generation());
            leader.set_noted_offsets(offsets.copied_end, offsets.expired_end);
        }
    }

    /// See [`ClusterImage::is_tier_unknown`].
    pub(super) fn is_tier_unknown(&self, Applied { image, .. }: &Applied) -> bool {
        image.topic_by_id(self.topic_id).is_some_and(|topic| image.is_tier_unknown(topic))
    }

    /// Whether the log may lack records that the bucket has.
    pub(super) fn may_be_behind_bucket(&self, applied: &Applied) -> bool {
        self.lost().is_some() || tiered::may_lack_records(&applied.image, &applied.state, applied.me.id)
    }

    /// A single replica leads on when its broker registers again. But another process may have had the broker's id meanwhile, and have
    /// written to the bucket.
    pub(super) fn must_compare_again(&self, applied: &Applied) -> bool {
        let Some(leader) = self.tier().and_then(|tier| tier.leader()) else { return false };
        leader.broker_epoch() < applied.me.epoch && self.may_be_behind_bucket(applied)
    }

    /// How long a request may still wait, if the role waits for the bucket. While one waits, so do the later ones of
    /// its connection, which may be for other partitions (rule R5).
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

    /// Waits for the manifest, and makes the log continue it. Otherwise the leader would use offsets again that the bucket has.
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
        let records_end = self.log.end_of_records().await?;
        let log_end = self.log.log_end_offset();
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
            warn!(partition = %self.name, %records_end, %at, "the log lacks records: it continues after those in the bucket");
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

    /// Changes the log, if the role of `leader` is still to begin. The log queues the change under the lock of the role (rule L11).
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

    /// The next change of the record that the leader of a tiered partition needs, if any.
    pub fn next_tier_change(&self, image: &ClusterImage, me: ReplicaEntry) -> Option<PartitionChange> {
        let tier = self.tier()?;
        let assigned = self.assigned.read();
        let leader = tier.leader()?;
        let at = image.at(self.topic_id, self.name.partition);
        let recovery = |is_recovering| tiered::note_recovery(at, me, assigned.role.epoch(), is_recovering);
        let manifest = || tiered::note_manifest(at, me, tier.generation(), leader.progress()?);
        match &*self.active.lock() {
            ActiveRole::Starting(Start { waits_for: Some(_), .. }) => recovery(true),
            // A comparison in an earlier registration proves no recovery.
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
        // Followers of an idle partition would not learn the new start.
        self.watches.offsets_changed(true);
    }

    fn readable(&self) {
        self.watches.downloaded();
    }
}
