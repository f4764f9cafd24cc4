//! Copies the offsets of groups: the committed offsets of consumer groups, and the start offsets of share
//! groups.
//!
//! A copied offset follows the source in both directions. An offset that a client has committed in the target
//! is the target's *own*, and is never replaced (rule M7).
//!
//! The copies have the leader epoch -1. Java's consumer would otherwise take the source's epoch for the
//! newest one, and ignore the target's metadata, whose epochs are lower.

pub mod plan;
mod requests;

use std::collections::{BTreeMap, BTreeSet};

use ketcd_operations::client::offsets::ByPartition;
use ketcd_operations::group::committed::Commit;
use ketcd_operations::group::list::{ListedGroup, list};
use ketcd_operations::prelude::*;
use ketcd_protocol::messages::offsets::OffsetOrigin;

pub use self::requests::{Side, read, write};
use crate::clusters::at_source;
use crate::selection::Selection;

/// The high watermark of each partition of the mirrors whose offsets are copied.
pub type Ends = ByPartition<i64>;

/// The offsets of one group.
pub type GroupOffsets = ByPartition<Commit>;

/// Something about each of several groups, or the reason why it is unknown.
pub type ByGroup<T> = BTreeMap<String, Outcome<T>>;

/// Lists the source's groups that are `chosen`. A broker that does not respond leaves a gap in `source`.
pub async fn listed(source: &mut Cluster, chosen: &Selection) -> Outcome<Vec<ListedGroup>> {
    let mut groups = list(source).await.map_err(at_source)?;
    groups.retain(|listed| chosen.has(&listed.group));
    Ok(groups)
}

pub fn is_active(listed: &ListedGroup) -> bool {
    !matches!(listed.state.as_str(), "Empty" | "Dead")
}

pub fn is_share(listed: &ListedGroup) -> bool {
    listed.kind.eq_ignore_ascii_case("share")
}

/// Returns the groups that have offsets of their own in the target, by the topic of those offsets. Only the
/// partitions in `ends` count. A group with members takes no copies, so all of its offsets are its own.
pub async fn with_own_offsets(target: &mut Cluster, ends: &Ends) -> Outcome<BTreeMap<String, Vec<String>>> {
    let listed = list(target).await?;
    let active: BTreeSet<&String> = listed.iter().filter(|it| is_active(it)).map(|it| &it.group).collect();
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (group, offsets) in read(target, Side::Target, &Vec::from_iter(&listed), ends).await {
        let is_own = |commit: &Commit| commit.origin == OffsetOrigin::Own || active.contains(&group);
        let own = offsets.into_iter().flatten().filter(|(_, commit)| is_own(commit));
        for ((topic, _), _) in own {
            let groups = found.entry(topic).or_default();
            groups.extend((groups.last() != Some(&group)).then(|| group.clone()));
        }
    }
    Ok(found)
}
