//! Finds the groups that a promotion does not move, and that may miss records because of it.

use ketcd_operations::group::list::list;
use ketcd_operations::prelude::*;

use super::affected_groups::are_assigned;
use crate::clusters::Clusters;
use crate::groups::{self, Ends, Side, is_active};
use crate::selection::Selection;

/// Returns the warnings for a promotion of the partitions in `ends`, which has `copied` the offsets of some
/// of the `chosen` groups. `copied` is sorted. A group that cannot be described causes no warning, because
/// the user may have left it out for that reason.
pub async fn of_groups(
    clusters: &mut Clusters,
    chosen: &Selection,
    copied: &[String],
    ends: &Ends,
) -> Vec<Error> {
    let at_source = list(&mut clusters.source).await.unwrap_or_default();
    let staying: Vec<_> = at_source.iter().filter(|it| is_active(it) && !chosen.has(&it.group)).collect();
    let mut assigned = are_assigned(&mut clusters.source, &staying, ends).await;
    assigned.retain(|_, is_assigned| *is_assigned == Ok(true));
    let mut warnings: Vec<Error> = assigned.keys().map(|group| still_at_source(group)).collect();

    let in_target = list(&mut clusters.target).await.unwrap_or_default();
    let uncopied = in_target
        .iter()
        .filter(|it| !is_active(it) && chosen.has(&it.group) && copied.binary_search(&it.group).is_err());
    let uncopied: Vec<_> = uncopied.collect();
    for (group, offsets) in groups::read(&mut clusters.target, Side::Target, &uncopied, ends).await {
        let first = offsets.unwrap_or_default().pop_first();
        warnings.extend(first.map(|((topic, _), _)| only_in_target(&group, &topic)));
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
