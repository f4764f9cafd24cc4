//! What the record of a tiered partition tells its next leader: whether it must compare its log with the bucket before it begins (rule R6),
//! and what manifest there must be (rule R7). Pure.

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::keys::TierOffsets;
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd_tier::plan::Progress;

/// Whether the record allows that the log of its `leader` lacks committed records.
pub fn may_lack_records(image: &ClusterImage, state: &PartitionImage, leader: BrokerId) -> bool {
    // A single replica leads without an election, whatever it has lost.
    let is_lost =
        |entry: &ReplicaEntry| entry.id == leader && image.replica_data(*entry) == ReplicaData::MaybeLost;
    // An undeleted topic begins with the logs that are left.
    let is_adopted = state.partition_epoch.get() == 0 && state.leader_epoch.get() > 0;
    state.recovering || is_adopted || state.isr.iter().any(is_lost)
}

/// The change by which `me`, the leader of `epoch`, records that it `is_recovering`, or as a single replica that it has recovered. `None` if
/// the record says so already. The leader of several replicas records the end with its ISR (rule L13).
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

/// The change by which `me` records that the tier's `generation` has a manifest, and its `progress`. `None` if the record says enough already.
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

/// The offsets that the record should have, if it has these `offsets` now.
pub fn offsets_to_note(mut offsets: TierOffsets, progress: Progress) -> TierOffsets {
    // A manifest may end earlier after a restore, or in a new bucket.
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
