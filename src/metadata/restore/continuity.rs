//! Decides whether the metadata in etcd continues what a broker has seen (rule E13). A broker asks at its
//! start, and after each full read of its watch. This file does no I/O.
//!
//! [`classify`] compares two images, which are snapshots of all metadata: `known` is what the broker has
//! seen, and `fresh` is what etcd has now.
//!
//! # Example
//!
//! At revision 30, an operator raises a topic's `retention.ms` from one hour to one week, and the broker sees
//! that change. Then etcd is restored from a snapshot that ends at revision 20, and its revision is bumped to
//! 1,000.
//!
//! The revision alone looks like progress. But etcd's raft log shows the restore ([`super::detection`]), so
//! [`Evidence::snapshot_end`] is 20. The broker knows a value from revision 30 that the snapshot lacks, so
//! the result is [`Continuity::Refused`]. Had the broker followed etcd, it would have deleted all records
//! older than an hour.
//!
//! | if instead | the result is |
//! |---|---|
//! | `etcd.accept.rollback` is set | [`Continuity::Accepted`] |
//! | the operator has since run `ketcd meta restore` | [`Continuity::Replaced`] |
//! | the snapshot ends at revision 30, and so has the change | [`Continuity::Restored`] |
//! | etcd was not restored, but `etcdctl` deleted the topic's settings | [`Continuity::LacksKeys`] |
//! | etcd was not restored, and only has later changes | [`Continuity::Continues`] |

use std::collections::BTreeSet;

use ketcd_base::types::TopicId;
use ketcd_base::types::mutation::{Mutation, mutated};

use super::deleted_keys;
use super::history::contradiction;
use super::last_write::InHistory;
use crate::backup::difference::Difference;
use crate::error::MetadataError;
use crate::image::ClusterImage;
use crate::keys::{Key, UNFINISHED};

/// How the metadata in etcd relates to what a broker has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Continuity {
    /// Nothing contradicts what the broker has seen, so the broker follows etcd.
    Continues,
    /// Another program has deleted the keys of settings or of whole topics. The broker writes the settings
    /// back as held values, and keeps the topics' names from being created automatically (rule E16).
    LacksKeys(Vec<Difference>),
    /// etcd was restored from a snapshot that lacks no value which the broker has seen. The broker marks the
    /// metadata as restored, so that the replicas' logs decide who leads.
    Restored,
    /// etcd has lost changes, and `etcd.accept.rollback` is set. The broker begins a new generation of the
    /// metadata.
    Accepted,
    /// An operator has begun a later generation of the metadata, as `ketcd meta restore` does. Where that
    /// undoes a change which the operator has not seen, the broker holds the safer value (rule E16).
    Replaced,
    /// The broker must not use this metadata, for the reason in the error.
    Refused(MetadataError),
}

/// What a broker knows about etcd apart from the two images that [`classify`] compares.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// The last revision that comes from the snapshot, if etcd's raft log shows a restore that no broker has
    /// marked in the cluster record yet.
    pub snapshot_end: Option<i64>,
    /// Whether etcd's history has the last write that the broker has seen.
    pub last_write: InHistory,
    /// The reason for which the broker has refused etcd earlier, if that refusal still stands. The refusal of
    /// a rollback also outlasts a restart of the broker.
    pub refusal: Option<MetadataError>,
    /// The topics whose keys were deleted while they were in use, as the watch has shown.
    pub with_deleted_keys: BTreeSet<TopicId>,
    /// Whether `etcd.accept.rollback` is set. It accepts any state of the broker's own cluster, and never
    /// another cluster.
    pub accepts_rollback: bool,
}

/// Decides how `fresh`, the metadata in etcd now, relates to `known`, the metadata that the broker has seen.
pub fn classify(known: &ClusterImage, fresh: &ClusterImage, evidence: &Evidence) -> Continuity {
    if fresh.restored_revision == UNFINISHED {
        return Continuity::Refused(MetadataError::BeingReplaced);
    }
    if fresh.restore_generation > known.restore_generation && fresh.cluster_id == known.cluster_id {
        return Continuity::Replaced;
    }

    let is_same_cluster = known.cluster_id.is_empty() || fresh.cluster_id == known.cluster_id;
    match objection(known, fresh, evidence) {
        Some(_) if evidence.accepts_rollback && is_same_cluster => Continuity::Accepted,
        Some(error) if !mutated(Mutation::E13Believes) => Continuity::Refused(error),
        _ if evidence.snapshot_end.is_some() => Continuity::Restored,
        _ => {
            let mut lost = deleted_keys::settings(known, fresh);
            lost.extend(deleted_keys::topics(known, fresh, &evidence.with_deleted_keys));
            if lost.is_empty() { Continuity::Continues } else { Continuity::LacksKeys(lost) }
        }
    }
}

/// Whether the watch events that lead from `known` to `next` look like a restore or a deletion by another
/// program. The broker must then read all keys again and call [`classify`].
pub fn is_in_doubt(known: &ClusterImage, next: &ClusterImage) -> bool {
    // If the cluster record is gone, the absence of other keys says nothing about topics and settings.
    let has_lost_cluster =
        known.revision_of(&Key::Cluster).is_some() && next.revision_of(&Key::Cluster).is_none();
    has_lost_cluster
        || (!known.cluster_id.is_empty() && next.cluster_id != known.cluster_id)
        || next.position().restore() != known.position().restore()
        || !deleted_keys::settings(known, next).is_empty()
}

/// Returns the reason to refuse `fresh`, if there is any.
fn objection(known: &ClusterImage, fresh: &ClusterImage, evidence: &Evidence) -> Option<MetadataError> {
    if let Some(error) = contradiction(known, fresh, evidence.snapshot_end) {
        return Some(error);
    }
    if let Some(error) = deleted_keys::half_of_topic(known, fresh) {
        return Some(error);
    }

    match evidence.last_write {
        InHistory::Found => None,
        // A missing write counts only if etcd is not known to come from a snapshot. For a snapshot,
        // `contradiction` has compared the values, and has shown that the missing writes do not matter.
        InHistory::Missing { revision } if evidence.snapshot_end.is_none() => {
            let lost = format!("lacks the change of revision {revision}, which this node has seen");
            Some(MetadataError::ChangeRolledBack { lost })
        }
        InHistory::Missing { .. } | InHistory::Unknown => evidence.refusal.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSING: InHistory = InHistory::Missing { revision: 30 };

    fn image(restore_generation: u32, revision: i64) -> ClusterImage {
        ClusterImage { cluster_id: "c".into(), restore_generation, revision, ..ClusterImage::default() }
    }

    const fn with(last_write: InHistory) -> Evidence {
        Evidence {
            snapshot_end: None,
            last_write,
            refusal: None,
            with_deleted_keys: BTreeSet::new(),
            accepts_rollback: false,
        }
    }

    fn after_refusal(last_write: InHistory) -> Evidence {
        Evidence { refusal: Some(MetadataError::RolledBack { seen: 30, now: 20 }), ..with(last_write) }
    }

    /// Classifies an etcd that is at revision 40, for a broker that has seen revision 30.
    fn overtaken(evidence: &Evidence) -> Continuity {
        classify(&image(0, 30), &image(0, 40), evidence)
    }

    #[test]
    fn missing_write_is_refused_and_a_compacted_history_is_not() {
        assert!(matches!(overtaken(&with(MISSING)), Continuity::Refused(error) if error.is_older_etcd()));
        assert_eq!(overtaken(&with(InHistory::Unknown)), Continuity::Continues);
    }

    #[test]
    fn refusal_ends_only_with_the_right_history_or_an_operator() {
        let unproven = after_refusal(InHistory::Unknown);
        assert!(matches!(overtaken(&unproven), Continuity::Refused(_)));

        assert_eq!(overtaken(&after_refusal(InHistory::Found)), Continuity::Continues);
        assert_eq!(classify(&image(0, 30), &image(1, 5), &unproven), Continuity::Replaced);
        assert_eq!(overtaken(&Evidence { accepts_rollback: true, ..unproven }), Continuity::Accepted);
    }

    #[test]
    fn setting_for_rollbacks_accepts_no_other_cluster() {
        let accepting = Evidence { accepts_rollback: true, ..with(MISSING) };
        for (generation, revision) in [(0, 20), (0, 40), (1, 40)] {
            let other = ClusterImage { cluster_id: "other".into(), ..image(generation, revision) };
            let mismatch = MetadataError::ClusterIdMismatch { expected: "c".into(), found: "other".into() };

            assert_eq!(classify(&image(0, 30), &other, &accepting), Continuity::Refused(mismatch));
            assert!(is_in_doubt(&image(0, 30), &other));
        }
    }

    #[test]
    fn snapshot_with_the_same_values_is_only_marked() {
        assert_eq!(overtaken(&Evidence { snapshot_end: Some(20), ..with(MISSING) }), Continuity::Restored);
    }

    #[test]
    fn etcd_without_the_cluster_or_in_the_middle_of_a_replacement_is_refused() {
        let unfinished = ClusterImage { restored_revision: UNFINISHED, ..image(1, 40) };
        for fresh in [unfinished, ClusterImage { revision: 40, ..ClusterImage::default() }] {
            assert!(matches!(
                classify(&image(0, 30), &fresh, &with(InHistory::Found)),
                Continuity::Refused(_)
            ));
        }
    }
}
