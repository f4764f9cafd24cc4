//! Finds the changes that a broker has seen and etcd has lost (rule E13). This file does no I/O.
//!
//! `known` is the image of the metadata that the broker has seen, and `fresh` is the image that etcd has now.
//! Their values show what differs ([`crate::backup::difference`]). Their revisions show whether etcd has lost
//! a change or has made a later change, and they do so for all kinds of keys alike.
//!
//! For example, the broker has a key from revision 30, and etcd was restored from a snapshot that ends at
//! revision 20. If etcd's value of that key is from revision 15, the change is lost. If it is from revision
//! 1,005, someone has changed the key since the restore, and nothing is lost.
//!
//! Each restore records in the cluster record up to which revision the new metadata continues the old
//! metadata ([`ClusterValue::history`]). So a broker that starts much later can still tell what was lost.

use ketcd_base::types::mutation::{Mutation, mutated};

use super::deleted_keys::missing_halves;
use crate::backup::Backup;
use crate::backup::difference::{self, Difference, TopicDefaults};
use crate::error::MetadataError;
use crate::image::ClusterImage;
use crate::image::compare::older_record;
use crate::keys::{ClusterValue, Key, Position};

/// The maximum number of earlier states that [`ClusterValue::history`] lists.
const HISTORY_MAX: usize = 32;

/// Where the history in etcd diverges from the history that a broker has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Fork {
    /// Up to this revision, etcd has the changes that the broker has seen, or an operator has given them up.
    common: i64,
    /// If etcd has a key from this revision or earlier and the broker lacks it, the key was deleted and the
    /// restore has brought it back.
    restored: i64,
    /// If etcd has a key from a revision above this revision, the key was changed after everything that the
    /// broker has seen.
    later: i64,
}

impl Fork {
    /// Returns the fork for an etcd that was just restored from its own snapshot, which has all changes up to
    /// the revision `snapshot_end`.
    const fn of_snapshot(snapshot_end: i64, known: &ClusterImage) -> Self {
        Self { common: snapshot_end, restored: known.revision, later: known.revision }
    }

    /// Returns the fork that the history in `fresh` shows. Returns `None` if there was no restore since
    /// `known`, if the restore lacks nothing of `known`, or if `known` is older than the history reaches.
    fn in_history(known: &ClusterImage, fresh: &ClusterImage) -> Option<Self> {
        let position = known.position();
        let is_before_all = fresh.history.first().is_some_and(|first| position.restore() < first.restore());
        if position.restore() == fresh.position().restore() || is_before_all {
            return None;
        }

        let entry = fresh.history.iter().find(|entry| entry.restore() == position.restore());
        let common = entry.map_or(0, |entry| entry.revision);
        let is_renumbered = fresh.restore_generation != known.restore_generation;
        let restored = fresh.restored_revision.min(if is_renumbered { i64::MAX } else { known.revision });
        (common < position.revision).then_some(Self { common, restored, later: i64::MAX })
    }

    /// Returns the differences between the two images that are changes which `known` has and `fresh` has
    /// lost.
    fn lost(self, known: &ClusterImage, fresh: &ClusterImage, defaults: &TopicDefaults) -> Vec<Difference> {
        let is_lost = |key: &Key| match known.revision_of(key) {
            Some(written) => {
                written > self.common && fresh.revision_of(key).is_none_or(|now| now <= self.later)
            }
            // The broker lacks the key, and no revision shows when it was deleted. A held key counts whatever
            // its revision, because another broker may have rewritten it to undo only a part of the harm.
            None => {
                fresh.revision_of(key).is_some_and(|written| written <= self.restored)
                    || fresh.held.contains_key(key)
            }
        };

        let mut differences = difference::between(known, fresh, defaults);
        differences.retain(|one| self.common < known.revision && is_lost(&one.cause));
        // If the broker lacks a topic, it does not know the topic's settings. It must not take them for the
        // defaults, which may delete more records.
        differences.retain(|one| {
            let is_setting_of_unknown_topic =
                matches!((&one.key, &one.cause), (Key::Config(_), Key::TopicById(id)) if known.is_gone(*id));
            !is_setting_of_unknown_topic
        });
        differences
    }
}

/// Returns the changes of `known` that an operator's restore has lost, or `None` if the two images need no
/// comparison. `has_refused` means that the broker had refused a rollback before that restore.
pub fn lost_in_restore(
    known: &ClusterImage,
    fresh: &ClusterImage,
    has_refused: bool,
    defaults: &TopicDefaults,
) -> Option<Vec<Difference>> {
    let fork = Fork::in_history(known, fresh);
    if (fork.is_none() && !has_refused) || mutated(Mutation::E16NotHeld) {
        return None;
    }

    let mut lost = fork.map(|fork| fork.lost(known, fresh, defaults)).unwrap_or_default();
    if has_refused {
        // After the rollback, etcd has used the same revisions for other changes. So the history may name a
        // state that only seems to be as new as `known`, and every harmful difference counts.
        let whole = Fork { common: 0, restored: fresh.restored_revision, later: fresh.restored_revision };
        let mut harmful = whole.lost(known, fresh, defaults);
        harmful.retain(|one| one.harm.is_some() && !lost.contains(one));
        lost.splice(..0, harmful);
    }
    Some(lost)
}

/// Builds an image from as much of a broker's local `copy` of the metadata as [`contradiction`] and [`Fork`]
/// need. Unless etcd was restored or lacks keys, that is only the keys that are newer in the copy than in
/// `fresh`, which is cheap even with many topics.
pub fn to_compare(copy: Backup, fresh: &ClusterImage, was_restored: bool) -> ClusterImage {
    let has_forked = was_restored || copy.position().restore() != fresh.position().restore();
    let lacks_keys = copy.has_settings_missing_in(fresh) || missing_halves(fresh).next().is_some();
    // If safer values are held, the image is also written to a file from which an operator can restore all
    // keys. So it must be complete in these cases.
    if has_forked || lacks_keys { copy.image() } else { copy.image_above(fresh) }
}

/// Returns the evidence that `fresh` does not follow from `known`, although no operator has decided so.
/// Either etcd has another cluster, or it was restored from a backup that lacks changes.
///
/// `snapshot_end` is set if etcd is known to be restored from a snapshot that ends at this revision, and no
/// broker has marked that in the cluster record yet.
pub(super) fn contradiction(
    known: &ClusterImage,
    fresh: &ClusterImage,
    snapshot_end: Option<i64>,
) -> Option<MetadataError> {
    if known.cluster_id.is_empty() {
        return None;
    }
    if fresh.cluster_id != known.cluster_id {
        let found = if fresh.cluster_id.is_empty() { "none" } else { &fresh.cluster_id };
        let expected = known.cluster_id.to_string();
        return Some(MetadataError::ClusterIdMismatch { expected, found: found.to_owned() });
    }

    if fresh.restore_generation > known.restore_generation {
        return None;
    }
    if fresh.revision < known.revision {
        return Some(MetadataError::RolledBack { seen: known.revision, now: fresh.revision });
    }
    if fresh.restore_generation < known.restore_generation {
        let lost = "lacks the last `ketcd meta restore`, which this node has seen".to_owned();
        return Some(MetadataError::ChangeRolledBack { lost });
    }

    let of_snapshot = snapshot_end.map(|end| Fork::of_snapshot(end, known));
    let lost = match of_snapshot.or_else(|| Fork::in_history(known, fresh)) {
        Some(fork) => fork.lost(known, fresh, &TopicDefaults::new()),
        None => with_older_revisions(known, fresh),
    };
    if let Some(first) = lost.first()
        && !mutated(Mutation::E15OnlyEpochs)
    {
        let lost = format!("lacks changes that this node has seen, so that {}", first.what);
        return Some(MetadataError::ChangeRolledBack { lost });
    }
    older_record(known, fresh)
}

/// Returns the differences in keys whose revision is lower in `fresh` than in `known`. Without a sign of a
/// restore, a key that only one image has proves nothing: the key may have been deleted since, or the watch
/// may have missed it.
fn with_older_revisions(known: &ClusterImage, fresh: &ClusterImage) -> Vec<Difference> {
    let is_older =
        |key: &Key| known.revision_of(key).zip(fresh.revision_of(key)).is_some_and(|(seen, now)| now < seen);
    let topics = known.topics.keys().map(|id| Key::TopicById(*id));
    if !topics.chain(known.revisions.keys().cloned()).any(|key| is_older(&key)) {
        return Vec::new();
    }

    let mut differences = difference::between(known, fresh, &TopicDefaults::new());
    differences.retain(|one| is_older(&one.cause));
    differences
}

impl ClusterValue {
    /// Returns the position of `revision` in the metadata that has this cluster record.
    pub const fn position(&self, revision: i64) -> Position {
        Position { generation: self.restore_generation, restored_revision: self.restored_revision, revision }
    }

    /// Returns an image without keys, at `revision` of the metadata that has this cluster record.
    pub(crate) fn outline(&self, revision: i64) -> ClusterImage {
        ClusterImage {
            cluster_id: self.cluster_id.as_str().into(),
            restore_generation: self.restore_generation,
            restored_revision: self.restored_revision,
            revision,
            ..ClusterImage::default()
        }
    }

    /// Records in the history that the metadata continues these `states`, or that an operator has seen how it
    /// differs from them.
    pub fn continues(&mut self, states: impl IntoIterator<Item = Position>) {
        self.history.extend(states);
        // Keep only the latest state between any two restores.
        self.history.sort_unstable_by(|a, b| b.cmp(a));
        self.history.dedup_by_key(|state| state.restore());
        self.history.truncate(HISTORY_MAX);
        self.history.reverse();
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::mutation::guarded;
    use serde_json::{Value, json};

    use super::*;
    use crate::image::apply::{Change, KeyEvent, from_snapshot};
    use crate::keys::Keys;
    use crate::restore::held;
    use crate::txn::Operation;

    const TOPIC: &str = "topics/id/AAAAAAAAAAAAAAAAAAAAAQ";
    const CONFIG: &str = "config/topics/t";
    const ACLS: &str = "acls/topic/literal/t";
    const USER: &str = "config/users/leaver";

    /// The keys of an etcd, each with its revision and value.
    #[derive(Clone)]
    struct Etcd(std::collections::BTreeMap<String, (i64, Value)>);

    fn topic(deleting: bool) -> Value {
        json!({"v": 1, "name": "t", "created_ms": 0, "assignment": [[1]], "epochs": [], "deleting": deleting})
    }

    fn config(name: &str, value: &str) -> Value {
        json!({"v": 1, "entries": {name: value}})
    }

    fn acl(permission: &str) -> Value {
        let entry = json!({
            "principal": "User:leaver", "host": "*", "operation": "READ", "permission": permission,
        });
        json!({"v": 1, "entries": [entry]})
    }

    impl Etcd {
        /// Returns a cluster with the topic `t`, whose last change is at revision 10.
        fn new() -> Self {
            Self(Default::default())
                .with("cluster", 1, json!({"v": 1, "cluster_id": "c", "layout": 2, "created_ms": 0}))
                .with("topics/name/t", 10, json!({"v": 1, "id": "AAAAAAAAAAAAAAAAAAAAAQ"}))
                .with(TOPIC, 10, topic(false))
        }

        fn with(&self, key: &str, revision: i64, value: Value) -> Self {
            let mut etcd = self.clone();
            etcd.0.insert(key.to_owned(), (revision, value));
            etcd
        }

        fn without(&self, key: &str) -> Self {
            let mut etcd = self.clone();
            etcd.0.remove(key);
            etcd
        }

        fn at(&self, revision: i64) -> ClusterImage {
            let event = |(key, (mod_revision, value)): (&String, &(i64, Value))| KeyEvent {
                key: format!("/{key}").into_bytes(),
                mod_revision: *mod_revision,
                change: Change::Put { value: value.to_string().into_bytes(), create_revision: 1 },
            };
            let applied =
                from_snapshot(&Keys::under(""), &self.0.iter().map(event).collect::<Vec<_>>(), revision);
            assert_eq!(applied.anomalies, []);
            applied.image
        }

        /// Returns this etcd after `ketcd meta restore`, whose operator has seen the changes up to the
        /// revision `seen`.
        fn restored(&self, seen: i64) -> Self {
            let history = json!([{"generation": 0, "restored_revision": 0, "revision": seen}]);
            let cluster = json!({
                "v": 1, "cluster_id": "c", "layout": 2, "created_ms": 0, "restore_generation": 7,
                "restored_revision": 25, "history": history,
            });
            self.with("cluster", 26, cluster)
        }

        /// Returns this etcd after a broker that has seen `known` has written its safer values.
        fn held_by(&self, known: &ClusterImage) -> Self {
            let fresh = self.at(100);
            let mut etcd = self.clone();
            let defaults = [("retention.ms", "1000"), ("cleanup.policy", "delete")]
                .map(|(key, value)| (key.into(), value.into()));
            let lost = lost_in_restore(known, &fresh, false, &defaults.into());
            let changes = held::hold(&Keys::under(""), known, &fresh, &lost.unwrap_or_default(), "a file");
            let name = |key: &[u8]| String::from_utf8(key[1..].to_vec()).unwrap();
            for operation in changes.into_iter().flat_map(|change| change.operations) {
                etcd = match operation {
                    Operation::Put { key, value, .. } => {
                        etcd.with(&name(&key), 101, serde_json::from_slice(&value).unwrap())
                    }
                    Operation::DeleteRange { from, .. } => etcd.without(&name(&from)),
                };
            }
            etcd
        }
    }

    /// Returns pairs of a state up to revision 20 and a later state up to revision 30. Going back from the
    /// later state to the earlier state would be harmful.
    fn harmful_losses() -> Vec<(Etcd, Etcd)> {
        let base = Etcd::new();
        let changed = |key, before, after| (base.with(key, 20, before), base.with(key, 30, after));
        let removed = |key, value| (base.with(key, 20, value), base.clone());
        let added = |key, value| (base.clone(), base.with(key, 30, value));
        vec![
            changed(CONFIG, config("retention.ms", "5"), config("retention.ms", "-1")),
            changed(CONFIG, config("retention.bytes", "5"), config("retention.bytes", "6")),
            changed(USER, config("SCRAM-SHA-256", "leaked"), config("SCRAM-SHA-256", "new")),
            changed(CONFIG, config("min.insync.replicas", "2"), config("min.insync.replicas", "1")),
            added(CONFIG, config("retention.ms", "1001")),
            added(CONFIG, config("cleanup.policy", "compact")),
            added("config/brokers/default", config("log.retention.ms", "-1")),
            added(ACLS, acl("DENY")),
            removed(CONFIG, config("retention.ms", "999")),
            removed(CONFIG, config("cleanup.policy", "compact,delete")),
            removed(ACLS, acl("ALLOW")),
            removed(USER, config("SCRAM-SHA-256", "old")),
        ]
    }

    /// Returns `known` as a broker would read it from its local copy at a start.
    fn copy_of(known: &ClusterImage, fresh: &ClusterImage, was_restored: bool) -> ClusterImage {
        to_compare(Backup::decode(&Backup::encode_image(known, 0)).unwrap(), fresh, was_restored)
    }

    #[test]
    fn snapshot_that_lacks_a_change_of_any_key_is_refused() {
        guarded(&[Mutation::E15OnlyEpochs], || {
            let mut losses = harmful_losses();
            let deleted = Etcd::new().without("topics/name/t");
            losses.push((deleted.with(TOPIC, 20, topic(true)), Etcd::new().with(TOPIC, 30, topic(false))));
            losses.push((deleted.without(TOPIC), Etcd::new().with(TOPIC, 30, topic(false))));
            losses.push((Etcd::new(), Etcd::new().with("config/groups/g", 30, config("a", "b"))));
            losses.push((Etcd::new(), Etcd::new().with("brokers/meta/4", 30, json!({"v": 1}))));
            for (number, (snapshot, seen)) in losses.iter().enumerate() {
                let fresh = snapshot.at(1_000);
                let known = seen.at(30);
                for known in [copy_of(&known, &fresh, true), known] {
                    assert!(contradiction(&known, &fresh, Some(20)).is_some(), "{number}");
                }
            }
        });
    }

    #[test]
    fn older_revision_of_a_key_is_refused_without_another_sign_of_a_restore() {
        let (snapshot, seen) = &harmful_losses()[0];
        let fresh = snapshot.at(1_000);
        let known = seen.at(30);
        for known in [copy_of(&known, &fresh, false), known] {
            assert!(contradiction(&known, &fresh, None).is_some());
        }
    }

    #[test]
    fn copy_that_is_behind_raises_no_alarm() {
        for (earlier, later) in harmful_losses() {
            let fresh = later.at(1_000);
            let known = earlier.at(20);
            assert_eq!(contradiction(&copy_of(&known, &fresh, false), &fresh, None), None);
            assert_eq!(contradiction(&copy_of(&known, &fresh, true), &fresh, Some(30)), None);
            assert_eq!(Fork::in_history(&known, &later.restored(30).at(100)), None);
        }
    }

    #[test]
    fn topic_that_was_deleted_after_the_restore_is_not_lost() {
        let known = Etcd::new().at(25);
        let fresh = Etcd::new().without(TOPIC).without("topics/name/t").at(1_000);
        assert_eq!(contradiction(&known, &fresh, Some(20)), None);
    }

    #[test]
    fn safer_value_holds_unless_the_operator_has_seen_the_difference() {
        for (number, (backup, seen)) in harmful_losses().iter().enumerate() {
            let known = seen.at(30);
            let held = backup.restored(20).held_by(&known).at(101);
            assert_eq!((&held.configs, &held.acls), (&known.configs, &known.acls), "{number}");
            let (key, value) = held::in_force(&held).next().unwrap();
            assert_eq!(Some(&value.restored), backup.at(20).setting(key).as_ref(), "{number}");
            let shown = backup.restored(30).held_by(&known).at(101);
            assert_eq!(
                (&shown.configs, &shown.acls),
                (&backup.at(20).configs, &backup.at(20).acls),
                "{number}"
            );
        }
    }

    #[test]
    fn broker_that_has_refused_a_rollback_distrusts_a_higher_revision_in_the_history() {
        let (older, seen) = &harmful_losses()[0];
        let lost = |etcd: &Etcd, has_refused| {
            lost_in_restore(&seen.at(30), &etcd.at(100), has_refused, &TopicDefaults::new())
                .map(|lost| lost.len())
        };
        let restored = older.restored(40);
        assert_eq!([lost(&restored, false), lost(&restored, true)], [None, Some(1)]);

        let confirmed = restored.with(CONFIG, 50, config("retention.ms", "5"));
        assert_eq!(lost(&confirmed, true), Some(0));
    }

    #[test]
    fn restored_values_that_keep_more_are_not_held() {
        let with = |revision, ms| Etcd::new().with(CONFIG, revision, config("retention.ms", ms));
        for (backup, seen) in
            [(with(20, "-1"), with(30, "5")), (Etcd::new(), with(30, "999")), (with(20, "1001"), Etcd::new())]
        {
            assert!(backup.restored(20).held_by(&seen.at(30)).at(101).held.is_empty());
        }
    }

    #[test]
    fn defaults_are_not_held_for_a_topic_that_the_broker_lacks() {
        let backup = Etcd::new().with(CONFIG, 20, config("cleanup.policy", "compact"));
        let known = Etcd::new().without(TOPIC).without("topics/name/t").at(30);
        assert_eq!(backup.restored(20).held_by(&known).at(101).configs, backup.at(20).configs);
    }

    #[test]
    fn later_change_of_a_key_ends_the_hold() {
        let (backup, seen) = &harmful_losses()[0];
        let changed =
            backup.restored(20).held_by(&seen.at(30)).with(CONFIG, 102, config("retention.ms", "7"));
        assert_eq!(held::in_force(&changed.at(102)).count(), 0);
    }

    #[test]
    fn restored_deletion_of_a_topic_in_use_is_dropped() {
        let backup = Etcd::new().without("topics/name/t").with(TOPIC, 20, topic(true));
        let known = Etcd::new().with(TOPIC, 30, topic(false)).at(30);
        assert!(backup.restored(20).held_by(&known).at(101).topics.is_empty());
    }

    #[test]
    fn restore_brings_no_earlier_owner_back() {
        let with = |revision, claim| {
            Etcd::new().with("config/applied/object%3Atopic%20t", revision, config("a", claim))
        };
        let earlier = with(20, r#"{"listed":true,"made":"id"}"#);
        let known = with(30, r#"{"listed":true}"#).at(30);
        let held = earlier.restored(20).held_by(&known).at(101);
        assert!(held.configs == known.configs && held.held.is_empty());
        let mut backup = Backup::of_image(&earlier.at(20), 0);
        backup.keep_from(&known, known.position());
        assert_eq!(backup.image().configs, known.configs);
    }

    #[test]
    fn lost_deletion_is_found_although_the_end_of_the_snapshot_is_uncertain() {
        let snapshot = Etcd::new().with(ACLS, 20, acl("ALLOW"));
        assert!(contradiction(&Etcd::new().at(30), &snapshot.at(1_000), Some(12)).is_some());
    }

    /// Returns the value of a deleted topic that can be undeleted until `until_ms`, and had unlimited
    /// retention.
    fn kept_until(until_ms: i64) -> Value {
        let mut value = topic(true);
        value["undo"] = json!({
            "deleted_ms": 0, "until_ms": until_ms, "configs": {"retention.ms": "-1"}, "leader_epoch": 0,
            "kept_by": [],
        });
        value
    }

    #[test]
    fn retention_of_a_topic_that_was_renamed_or_deleted_holds() {
        let backup = Etcd::new().with(CONFIG, 20, config("retention.ms", "5"));
        let mut renamed = topic(false);
        renamed["name"] = json!("other");
        let unnamed = Etcd::new().without("topics/name/t");
        let renamed =
            unnamed.with(TOPIC, 30, renamed).with("config/topics/other", 30, config("retention.ms", "-1"));
        for seen in [renamed, unnamed.with(TOPIC, 30, kept_until(9))] {
            let held = backup.restored(20).held_by(&seen.at(30)).at(101);
            assert_eq!(held.configs.values().next().unwrap()["retention.ms"], "-1");
        }
    }

    #[test]
    fn topic_that_was_deleted_again_keeps_its_later_time() {
        let deleted = |revision, until_ms| {
            Etcd::new().without("topics/name/t").with(TOPIC, revision, kept_until(until_ms))
        };
        let known = deleted(30, 9).at(30);
        assert_eq!(deleted(20, 5).restored(20).held_by(&known).at(101).topic_values, known.topic_values);
        let mut backup = Backup::of_image(&deleted(20, 5).at(20), 0);
        backup.keep_from(&known, known.position());
        assert_eq!(backup.image().topic_values, known.topic_values);
    }

    #[test]
    fn internal_topic_that_the_backup_lacks_is_not_created_again() {
        let mut offsets = topic(false);
        offsets["name"] = json!("__consumer_offsets");
        let backup = Etcd::new().without("topics/name/t").without(TOPIC);
        let held = backup.restored(20).held_by(&backup.with(TOPIC, 30, offsets).at(30)).at(101);
        assert!(held::keeps_name_free(&held, "__consumer_offsets"));
    }
}
