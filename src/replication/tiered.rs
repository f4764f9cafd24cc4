//! Reads and updates what the partition record, a partition's state in etcd, says about tiered storage. This
//! module does no I/O.
//!
//! The record tells the next leader whether it must compare its log with the bucket before it begins
//! (rule R6). It also tells which *manifest*, the list of the partition's remote segments, the bucket must
//! have (rule R7).

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::keys::TierOffsets;
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd_tier::plan::Progress;

/// Returns whether the log of `leader` may lack committed records, according to the partition record.
pub fn may_lack_records(image: &ClusterImage, state: &PartitionImage, leader: BrokerId) -> bool {
    // An only replica leads without an election, no matter what it has lost.
    let is_lost =
        |entry: &ReplicaEntry| entry.id == leader && image.replica_data(*entry) == ReplicaData::MaybeLost;
    // An undeleted topic begins with whatever logs are left.
    state.recovering || state.is_newly_adopted() || state.isr.iter().any(is_lost)
}

/// Returns the change by which `me`, the leader of `epoch`, records that it has begun or finished recovering.
/// Returns `None` if the partition record already says so, or has another leader epoch.
///
/// Only a partition's single replica records the end of the recovery here. The leader of several replicas
/// records it with a change of the ISR (rule L13).
pub fn note_recovery(
    at: PartitionRef<'_>,
    me: ReplicaEntry,
    epoch: LeaderEpoch,
    is_recovering: bool,
) -> Option<PartitionChange> {
    let (_, state) = at.found()?;
    let leads = state.leader_epoch == epoch && (is_recovering || state.replicas == [me.id]);
    if !leads || may_lack_records(at.image, state, me.id) == is_recovering {
        return None;
    }
    at.change(vec![Precondition::BrokerEpochCurrent(me)], |value| {
        value.recovering = is_recovering;
        if is_recovering {
            value.why = format!("leader {}: has lost records, and waits for the bucket", me.id);
        } else {
            value.leader = Some(me);
            value.isr = vec![me];
            value.why = format!("leader {}: its log continues the records in the bucket", me.id);
        }
    })
}

/// Returns the change by which `me` records that this `generation` of the topic's tier has a manifest,
/// together with the offsets that follow from `progress`. Returns `None` if the partition record needs no
/// update.
pub fn note_manifest(
    at: PartitionRef<'_>,
    me: ReplicaEntry,
    generation: u32,
    progress: Progress,
) -> Option<PartitionChange> {
    let (_, state) = at.found()?;
    let noted = state.tier_offsets_in(generation);
    let offsets = offsets_to_note(noted, progress);
    if state.manifest_in == Some(generation) && offsets == noted {
        return None;
    }

    at.change(vec![Precondition::BrokerEpochCurrent(me)], |value| {
        value.manifest_in = Some(generation);
        if offsets != noted {
            value.tier_offsets = Some(offsets);
        }
    })
}

/// Returns the offsets that the partition record should have, given its current `offsets` and the leader's
/// `progress`.
pub fn offsets_to_note(mut offsets: TierOffsets, progress: Progress) -> TierOffsets {
    // A manifest may end earlier than before after a restore, or in a new bucket.
    if offsets.copied_end == Offset::ZERO || progress.confirmed_end < offsets.copied_end {
        offsets.copied_end = progress.confirmed_end;
    }
    if progress.start > progress.confirmed_end {
        offsets.expired_end = offsets.expired_end.max(progress.start);
    }
    offsets
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(copied_end: i64, expired_end: i64) -> TierOffsets {
        TierOffsets { generation: 0, copied_end: at(copied_end), expired_end: at(expired_end) }
    }

    fn progress(confirmed_end: i64, start: i64) -> Progress {
        Progress { confirmed_end: at(confirmed_end), start: at(start) }
    }

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    #[test]
    fn only_the_first_copy_and_a_manifest_that_went_back_are_noted() {
        assert_eq!(offsets_to_note(offsets(0, 0), progress(10, 0)), offsets(10, 0));
        assert_eq!(offsets_to_note(offsets(10, 0), progress(50, 50)), offsets(10, 0));
        assert_eq!(offsets_to_note(offsets(10, 0), progress(5, 5)), offsets(5, 0));
    }

    #[test]
    fn expiry_of_uncopied_records_is_noted_and_not_taken_back() {
        assert_eq!(offsets_to_note(offsets(10, 0), progress(20, 40)), offsets(10, 40));
        assert_eq!(offsets_to_note(offsets(10, 40), progress(20, 30)), offsets(10, 40));
    }
}
