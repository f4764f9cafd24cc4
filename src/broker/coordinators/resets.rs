//! Tells the resets of a group's offsets from its other commits, for the audit trail.
//!
//! Kafka's protocol has no request for a reset. A tool commits the offsets without being a member, exactly
//! as Flink does at each checkpoint, and MirrorMaker every minute. So a commit from outside of the group
//! counts as a reset only if it moves an offset back, comes from a known tool, or is for a group that has had
//! members. Each connection is recorded only once for a group and a direction, because a client that repeats
//! such commits would push everything else out of the trail. Steps back are recorded again after a minute,
//! and always if a tool makes them.

use std::collections::HashMap;
use std::hash::BuildHasher as _;

use ketcd_base::types::Millis;
use ketcd_client::WEB_UI_CLIENT_ID;
use ketcd_coordinator::group::command::OffsetCommit;
use ketcd_coordinator::group::shard::OffsetMove;
use ketcd_coordinator::runtime::AnyCoordinator as _;
use parking_lot::Mutex;

use super::Coordinators;

/// The beginnings of the client ids of Kafka's admin client, the commands and the web UI.
const TOOLS: [&str; 3] = ["adminclient-", "ketcd-cli", WEB_UI_CLIENT_ID];
/// The most resets that one connection remembers. It adds no more of them to the trail afterwards.
const REMEMBERED_MAX: usize = 1_024;

/// The time after which a connection's next step back in the same group is recorded.
const QUIET_MS: Millis = 60_000;

/// When one connection's last reset was recorded, by the hash of its group and direction.
#[derive(Debug, Default)]
pub struct RecordedResets(Mutex<HashMap<u64, Millis>>);

/// A commit that counts as a reset once it has succeeded.
#[derive(Debug)]
pub struct Reset {
    moves: Vec<OffsetMove>,
    goes_back: bool,
    is_of_tool: bool,
}

impl RecordedResets {
    /// Returns the entry for the audit trail, unless this connection already has one like it. The moves of
    /// the partitions for which `has_succeeded` is false are left out.
    pub fn entry(
        &self,
        group: &str,
        reset: &Reset,
        now_ms: Millis,
        has_succeeded: impl Fn(&str, i32) -> bool,
    ) -> Option<String> {
        let done = reset.moves.iter().filter(|it| has_succeeded(&it.topic, it.partition));
        let done: Vec<String> = done.map(describe).collect();
        if done.is_empty() {
            return None;
        }

        let mut recorded = self.0.lock();
        let key = recorded.hasher().hash_one((group, reset.goes_back));
        let has_room = recorded.len() < REMEMBERED_MAX || recorded.contains_key(&key);
        let is_quiet = |at_ms: &Millis| !reset.goes_back || now_ms.saturating_sub(*at_ms) < QUIET_MS;
        let is_due = has_room && !recorded.get(&key).is_some_and(is_quiet);
        if is_due {
            recorded.insert(key, now_ms);
        }
        (is_due || (reset.is_of_tool && reset.goes_back))
            .then(|| format!("reset offsets of group {group}: {}", done.join(", ")))
    }
}

fn describe(OffsetMove { topic, partition, from, to }: &OffsetMove) -> String {
    let from = from.map_or_else(|| "(unset)".to_owned(), |from| from.to_string());
    format!("{topic}-{partition} {from} -> {to}")
}

impl Coordinators {
    /// Returns the reset that `commit` would be. Call it before the commit, which replaces the old offsets.
    pub fn reset_in(&self, commit: &OffsetCommit, client_id: &str) -> Option<Reset> {
        if commit.generation >= 0 || !commit.member.is_empty() {
            return None;
        }

        let is_of_tool = TOOLS.iter().any(|tool| client_id.starts_with(tool));
        let (_, reset) = self.group.inspect_partition(self.group.partition_of(&commit.group), |shard| {
            let goes_back = shard.moves(commit).any(|it| it.from.is_some_and(|from| it.to < from));
            let is_reset = goes_back || is_of_tool || shard.has_had_members(&commit.group);
            is_reset.then(|| Reset { moves: shard.moves(commit).collect(), goes_back, is_of_tool })
        })?;
        reset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reset(from: i64, to: i64, is_of_tool: bool) -> Reset {
        let of = |partition| OffsetMove { topic: "t".into(), partition, from: Some(from), to };
        Reset { moves: vec![of(0), of(1)], goes_back: to < from, is_of_tool }
    }

    #[test]
    fn client_that_keeps_committing_from_outside_is_recorded_once_for_each_direction() {
        let recorded = RecordedResets::default();
        let is_recorded = |reset| recorded.entry("g", &reset, 0, |_, _| true).is_some();
        assert!(is_recorded(reset(1, 2, false)) && !is_recorded(reset(2, 3, false)));
        assert!(is_recorded(reset(3, 0, false)) && !is_recorded(reset(3, 0, false)));
        assert!(is_recorded(reset(3, 0, true)) && !is_recorded(reset(0, 3, true)));
    }

    #[test]
    fn only_a_step_back_is_recorded_again_after_a_while() {
        let recorded = RecordedResets::default();
        let at = |to, now_ms| recorded.entry("g", &reset(5, to, false), now_ms, |_, _| true).is_some();
        assert_eq!([0, QUIET_MS - 1, QUIET_MS, QUIET_MS + 1].map(|ms| at(0, ms)), [true, false, true, false]);
        assert_eq!([0, QUIET_MS].map(|ms| at(9, ms)), [true, false]);
    }

    #[test]
    fn entry_has_only_the_offsets_that_were_committed() {
        let recorded = RecordedResets::default();
        assert_eq!(recorded.entry("g", &reset(5, 9, true), 0, |_, _| false), None);
        let entry = recorded.entry("g", &reset(5, 9, true), 0, |_, partition| partition == 1);
        assert_eq!(entry.unwrap(), "reset offsets of group g: t-1 5 -> 9");
    }
}
