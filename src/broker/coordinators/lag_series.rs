//! Chooses the groups whose offsets get series of their own, if a scrape cannot report all. It does no I/O.
//!
//! Groups that are in use come before abandoned ones. Their order does not depend on the moment of their last
//! commit, because their series would otherwise come and go between scrapes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use foldhash::HashMap;
use ketcd_base::types::Millis;
use ketcd_coordinator::group::command::Name;

/// A group without members that keeps committing counts as in use for this long after each commit.
const ACTIVE_MS: Millis = 5 * 60 * 1000;

/// What a scrape has found about one group.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct GroupSummary {
    pub offsets: usize,
    pub has_members: bool,
    pub is_share_group: bool,
    /// The time of its latest commit. For a share group, that is the latest write of its state.
    pub committed_ms: Millis,
}

/// The claim of a group to series. A smaller one comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    HasMembers,
    ActiveShareGroup,
    /// Its workers may have been scaled to zero, and are started by its lag.
    IdleShareGroup(Reverse<Millis>),
    /// The group commits without members. Flink and Spark assign partitions to their consumers themselves.
    Active,
    Idle(Reverse<Millis>),
}

/// Tells groups that keep committing from groups that have committed once, by comparing scrapes.
#[derive(Debug, Default)]
pub(crate) struct SeriesChooser {
    /// The latest commit of each group without members, as of the first scrape that found it without them.
    first_commits: HashMap<Name, Millis>,
}

impl SeriesChooser {
    /// Returns how many offsets of each group get series, at most `room` in all. At most one group gets
    /// series for only a part of its offsets.
    pub(super) fn choose(
        &mut self,
        groups: &BTreeMap<Name, GroupSummary>,
        mut room: usize,
        now_ms: Millis,
    ) -> HashMap<Name, usize> {
        self.first_commits.retain(|name, _| groups.get(name).is_some_and(|group| !group.has_members));
        let mut ranked: Vec<_> = groups
            .iter()
            .map(|(name, group)| (self.rank(name, group, now_ms), group.offsets, name))
            .collect();
        ranked.sort_unstable();

        let mut chosen = HashMap::default();
        let (in_use, idle) = ranked.split_at(ranked.partition_point(|(rank, ..)| *rank <= Rank::Active));
        for candidates in [in_use, idle] {
            let mut first_left_out = None;
            for (_, offsets, name) in candidates {
                if *offsets <= room {
                    room -= offsets;
                    chosen.insert(Name::clone(name), *offsets);
                } else {
                    first_left_out.get_or_insert(*name);
                }
            }

            if room > 0
                && let Some(name) = first_left_out
            {
                chosen.insert(name.clone(), std::mem::take(&mut room));
            }
        }
        chosen
    }

    fn rank(&mut self, name: &Name, group: &GroupSummary, now_ms: Millis) -> Rank {
        if group.has_members {
            return Rank::HasMembers;
        }

        let first_ms = *self.first_commits.entry(name.clone()).or_insert(group.committed_ms);
        let is_active =
            group.committed_ms > first_ms && now_ms.saturating_sub(group.committed_ms) < ACTIVE_MS;
        match (group.is_share_group, is_active) {
            (true, true) => Rank::ActiveShareGroup,
            (true, false) => Rank::IdleShareGroup(Reverse(group.committed_ms)),
            (false, true) => Rank::Active,
            (false, false) => Rank::Idle(Reverse(group.committed_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty(offsets: usize, committed_ms: Millis) -> GroupSummary {
        GroupSummary { offsets, committed_ms, ..GroupSummary::default() }
    }

    fn live(offsets: usize) -> GroupSummary {
        GroupSummary { has_members: true, ..empty(offsets, 0) }
    }

    fn share(offsets: usize) -> GroupSummary {
        GroupSummary { is_share_group: true, ..empty(offsets, 0) }
    }

    /// The chosen groups with their numbers of offsets, in the order of their names.
    fn chosen(chooser: &mut SeriesChooser, groups: &[(&str, GroupSummary)], room: usize) -> String {
        let now_ms = groups.iter().map(|(_, group)| group.committed_ms).max().unwrap();
        let groups = groups.iter().map(|(name, group)| (Name::from(*name), *group)).collect();
        let chosen: BTreeMap<_, _> = chooser.choose(&groups, room, now_ms).into_iter().collect();
        chosen.iter().map(|(name, offsets)| format!("{name}={offsets}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn groups_with_members_come_first_then_share_groups_then_the_latest_commits() {
        let groups = [("a", empty(2, 5)), ("b", empty(2, 9)), ("c", share(2)), ("d", live(2))];
        let within = |room| chosen(&mut SeriesChooser::default(), &groups, room);
        assert_eq!([2, 4, 6, 8].map(within), ["d=2", "c=2 d=2", "b=2 c=2 d=2", "a=2 b=2 c=2 d=2"]);
    }

    #[test]
    fn group_that_does_not_fit_gets_what_the_other_groups_in_use_leave() {
        let groups = [("a", live(50)), ("b", live(3)), ("c", share(2)), ("d", empty(1, 9))];
        assert_eq!(chosen(&mut SeriesChooser::default(), &groups, 10), "a=5 b=3 c=2");
    }

    #[test]
    fn large_abandoned_group_hides_no_older_one() {
        let groups = [("a", empty(50, 9)), ("b", empty(3, 1))];
        assert_eq!(chosen(&mut SeriesChooser::default(), &groups, 10), "a=7 b=3");
    }

    #[test]
    fn groups_that_keep_committing_do_not_take_the_series_from_each_other() {
        let mut chooser = SeriesChooser::default();
        let mut scrape = |a, b| chosen(&mut chooser, &[("a", empty(2, a)), ("b", empty(2, b))], 2);
        scrape(1, 2);

        assert_eq!([scrape(4, 3), scrape(4, 5), scrape(6, 7)], ["a=2"; 3]);
        assert_eq!(scrape(6, 6 + ACTIVE_MS), "b=2", "the first group has stopped");
    }
}
