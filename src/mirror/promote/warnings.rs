//! Finds the groups that a promotion does not move, and that may miss records because of it.

use ketcd_operations::group::list::list;
use ketcd_operations::prelude::*;

use super::affected_groups::{is_active, is_assigned};
use crate::clusters::Clusters;
use crate::groups::{Ends, committed_at_target};
use crate::selection::Selection;

/// Returns the warnings for a promotion of the partitions in `ends`, which has `copied` the offsets of some
/// of the `chosen` groups. A group that cannot be described causes no warning, because the user may have left
/// it out for that reason.
pub async fn of_groups(
    clusters: &mut Clusters,
    chosen: &Selection,
    copied: &[String],
    ends: &Ends,
) -> Vec<Error> {
    let mut warnings = Vec::new();
    for listed in list(&mut clusters.source).await.unwrap_or_default() {
        let is_unmoved = listed.kind == "share" || !chosen.has(&listed.group);
        if is_unmoved
            && is_active(&listed)
            && is_assigned(&mut clusters.source, &listed.group, ends).await == Ok(true)
        {
            warnings.push(still_at_source(&listed.group));
        }
    }

    for listed in list(&mut clusters.target).await.unwrap_or_default() {
        if is_active(&listed) || !chosen.has(&listed.group) || copied.contains(&listed.group) {
            continue;
        }
        let commits = committed_at_target(&mut clusters.target, &listed.group).await.unwrap_or_default();
        if let Some((topic, _)) = commits.keys().find(|key| ends.contains_key(key)) {
            warnings.push(only_in_target(&listed.group, topic));
        }
    }
    warnings
}

fn still_at_source(group: &str) -> Error {
    Error::failure(format!(
        "group {group:?} still reads the source, which gets no more records of these topics"
    ))
    .help("move its consumers too; ketcd group seek sets their offsets in the target")
}

fn only_in_target(group: &str, topic: &str) -> Error {
    Error::failure(format!("group {group:?} has offsets for {topic} in the target, but none at the source"))
        .help(format!(
            "its consumers continue there; to start anew: ketcd group delete {group} --topic {topic}"
        ))
}
