//! What the record of a tiered partition tells its next leader: whether it must compare its log with the bucket before it begins (rule R6),
//! and what manifest there must be (rule R7). Pure.

use std::ops::Range;

use crate::metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};
use crate::metadata::keys::CopiedEnd;
use crate::metadata::txn::partition_ref::PartitionRef;
use crate::metadata::txn::partitions::{PartitionChange, Precondition};
use crate::tier::plan;
use crate::types::{BrokerId, LeaderEpoch, Offset};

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

/// The change by which `me` records that the tier's `generation` has a confirmed manifest with these `offsets`. `None` if the record says
/// enough already.
pub fn note_manifest(
    at: PartitionRef<'_>,
    me: ReplicaEntry,
    generation: u32,
    offsets: Range<Offset>,
) -> Option<PartitionChange> {
    let (_, state) = at.found()?;
    let noted = state.copied_end_in(generation);
    let offset = plan::copied_end_to_note(noted, offsets);
    if state.manifest_in == Some(generation) && offset == noted {
        return None;
    }

    at.change(vec![Precondition::BrokerEpochCurrent(me)], |value| {
        value.manifest_in = Some(generation);
        value.copied_end = (offset > Offset::ZERO).then_some(CopiedEnd { generation, offset });
    })
}
