//! Decides whether etcd continues what a broker has seen (rule E13), for its start and for its watch. Pure.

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
    Continues,
    /// Another program has deleted settings or whole topics. The broker holds the settings and the names (rule E16).
    LacksKeys(Vec<Difference>),
    /// It comes from a snapshot that lacks nothing. The broker marks it as restored.
    Restored,
    /// It is older, and `etcd.accept.rollback` is set. The broker begins a new generation.
    Accepted,
    /// An operator has decided for it. The broker holds the safer values of what the operator has not seen (rule E16).
    Replaced,
    Refused(MetadataError),
}

/// What a broker knows beside the two images.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// Set if etcd's raft log shows a restore that no broker has marked yet.
    pub snapshot_end: Option<i64>,
    pub last_write: InHistory,
    /// An earlier refusal that still stands. That of a rollback also outlasts a restart.
    pub refusal: Option<MetadataError>,
    /// The watch has shown that keys of these topics were deleted while the topics were in use.
    pub with_deleted_keys: BTreeSet<TopicId>,
    pub accepts_rollback: bool,
}

pub fn classify(known: &ClusterImage, fresh: &ClusterImage, evidence: &Evidence) -> Continuity {
    if fresh.restored_revision == UNFINISHED {
        return Continuity::Refused(MetadataError::BeingReplaced);
    }
    if fresh.restore_generation > known.restore_generation && fresh.cluster_id == known.cluster_id {
        return Continuity::Replaced;
    }

    match objection(known, fresh, evidence) {
        Some(error) if evidence.accepts_rollback && error.is_older_etcd() => Continuity::Accepted,
        Some(error) if !evidence.accepts_rollback && !mutated(Mutation::E13Believes) => {
            Continuity::Refused(error)
        }
        _ if evidence.snapshot_end.is_some() => Continuity::Restored,
        _ => {
            let mut lost = deleted_keys::settings(known, fresh);
            lost.extend(deleted_keys::topics(known, fresh, &evidence.with_deleted_keys));
            if lost.is_empty() { Continuity::Continues } else { Continuity::LacksKeys(lost) }
        }
    }
}

/// Whether the events that lead from `known` to `next` need a full read and [`classify`].
pub fn is_in_doubt(known: &ClusterImage, next: &ClusterImage) -> bool {
    // Without the cluster's record, the absence of other keys says nothing about topics and settings.
    let has_lost_cluster =
        known.revision_of(&Key::Cluster).is_some() && next.revision_of(&Key::Cluster).is_none();
    has_lost_cluster
        || next.position().restore() != known.position().restore()
        || !deleted_keys::settings(known, next).is_empty()
}

fn objection(known: &ClusterImage, fresh: &ClusterImage, evidence: &Evidence) -> Option<MetadataError> {
    if let Some(error) = contradiction(known, fresh, evidence.snapshot_end) {
        return Some(error);
    }
    if let Some(error) = deleted_keys::half_of_topic(known, fresh) {
        return Some(error);
    }

    match evidence.last_write {
        InHistory::Found => None,
        // For a snapshot, the comparison has shown that the missing writes do not matter.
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

    /// For an etcd whose revision has passed the one that the broker has seen.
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
