//! Selects the entries of the audit trail that `ketcd history` and `ketcd why` show.

use ketcd_client::reports::{AuditEntry, History, HistoryFilter};
use ketcd_metadata::MetadataError;
use ketcd_metadata::keys::AuditValue;

use super::Reports;
use super::why::time;

/// The most entries of one report.
const ENTRIES_MAX: usize = 10_000;

/// The words that stand before the name of a topic in the entries about that topic.
const BEFORE_TOPICS: [&str; 12] = [
    "created topic ",
    "created mirror ",
    "brought back topic ",
    "brought back mirror ",
    "raised topic ",
    "deleted topic ",
    "emptied topic ",
    "changed mirror ",
    "changed configuration of topic ",
    "replaced configuration of topic ",
    "created ACLs of Topic ",
    "deleted ACLs of Topic ",
];

/// The words that stand before the name of a group in the entries about that group.
const BEFORE_GROUPS: [&str; 7] = [
    "deleted group ",
    "reset offsets of group ",
    "deleted offsets of group ",
    "changed configuration of group ",
    "replaced configuration of group ",
    "created ACLs of Group ",
    "deleted ACLs of Group ",
];

impl Reports {
    /// Reads the newest entries that `filter` selects from etcd.
    pub async fn history(&self, filter: HistoryFilter) -> Result<History, MetadataError> {
        let most = filter.most.min(ENTRIES_MAX);
        let trail = self.cx.metadata.audit_trail(move |entry| selects(&filter, entry), most).await?;
        Ok(History {
            entries: trail.entries.iter().map(shown).collect(),
            left_out: trail.left_out,
            has_gaps: trail.has_gaps,
            begins: trail.begins_ms.map(time),
        })
    }
}

fn selects(filter: &HistoryFilter, entry: &AuditValue) -> bool {
    let HistoryFilter { topic, group, user, text, since_ms, most: _ } = filter;
    let is_by = |user: &String| {
        let rest = entry.who.strip_prefix("User:").and_then(|who| who.strip_prefix(user.as_str()));
        rest.is_some_and(|rest| rest.starts_with(' '))
    };
    since_ms.is_none_or(|since_ms| entry.at_ms >= since_ms)
        && topic.as_ref().is_none_or(|topic| is_about(entry, topic, None))
        && group.as_ref().is_none_or(|group| is_about_group(&entry.what, group))
        && user.as_ref().is_none_or(is_by)
        && text.as_ref().is_none_or(|text| entry.what.contains(text) || entry.who.contains(text))
}

/// Whether an entry is about a topic. With `partition`, the reassignments of its other partitions do not
/// count.
pub fn is_about(entry: &AuditValue, topic: &str, partition: Option<i32>) -> bool {
    if let Some(moves) = entry.what.strip_prefix("reassigned ") {
        let mut indexes = moves.split(' ').filter_map(|word| word.strip_prefix(topic)?.strip_prefix('-'));
        return indexes.any(|index| {
            index.parse::<i32>().is_ok_and(|index| partition.is_none_or(|partition| partition == index))
        });
    }
    let Some(rest) = BEFORE_TOPICS.iter().find_map(|words| entry.what.strip_prefix(words)) else {
        return false;
    };
    rest.split([' ', ':']).next() == Some(topic) || is_acl_that_covers(rest, topic)
}

/// A group's name may be any text, so the words after it show where it ends.
fn is_about_group(what: &str, group: &str) -> bool {
    let Some(rest) = BEFORE_GROUPS.iter().find_map(|words| what.strip_prefix(words)) else { return false };
    let after_name = rest.strip_prefix(group);
    after_name.is_some_and(|after| after.is_empty() || after.starts_with(": "))
        || is_acl_that_covers(rest, group)
}

/// Whether `text` begins with the name and the pattern type of an ACL that applies to the resource `name`.
fn is_acl_that_covers(text: &str, name: &str) -> bool {
    let literal = text.split_once(" (Literal): ").map(|(literal, _)| literal);
    let prefix = text.split_once(" (Prefixed): ").map(|(prefix, _)| prefix);
    literal.is_some_and(|it| it == name || it == "*") || prefix.is_some_and(|prefix| name.starts_with(prefix))
}

/// Converts an entry for a report.
pub fn shown(entry: &AuditValue) -> AuditEntry {
    AuditEntry {
        at: time(entry.at_ms),
        broker: entry.broker.get(),
        who: entry.who.clone(),
        what: entry.what.clone(),
        revision: entry.revision,
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerId;
    use ketcd_security::authorizer::{PatternType, ResourcePattern, ResourceType};

    use super::*;

    fn is_selected(filter: &HistoryFilter, who: &str, what: &str) -> bool {
        let entry =
            AuditValue { at_ms: 5, broker: BrokerId(1), who: who.into(), what: what.into(), revision: 0 };
        selects(filter, &entry)
    }

    fn acl(kind: ResourceType, pattern: PatternType, name: &str) -> String {
        format!(
            "created ACLs of {}: Allow Read to User:a from *",
            ResourcePattern { kind, pattern, name: name.into() }
        )
    }

    #[test]
    fn topic_selects_its_own_changes_and_the_acls_that_apply_to_it() {
        let filter = HistoryFilter { topic: Some("shop.a".into()), ..HistoryFilter::default() };
        let topic_acl = |pattern, name| acl(ResourceType::Topic, pattern, name);
        for (what, expected) in [
            ("deleted topic shop.a".to_owned(), true),
            ("deleted topic shop.ab".to_owned(), false),
            ("created mirror shop.a with 1 partition".to_owned(), true),
            ("reassigned other-0 to [1], shop.a-12 to [2]".to_owned(), true),
            ("reassigned shop.a-b-0 to [1]".to_owned(), false),
            ("deleted group shop.a".to_owned(), false),
            (topic_acl(PatternType::Prefixed, "shop."), true),
            (topic_acl(PatternType::Literal, "*"), true),
            (topic_acl(PatternType::Literal, "shop."), false),
        ] {
            assert_eq!(is_selected(&filter, "", &what), expected, "{what}");
        }
    }

    #[test]
    fn group_is_not_confused_with_one_whose_name_goes_on() {
        let filter = HistoryFilter { group: Some("night job".into()), ..HistoryFilter::default() };
        assert!(is_selected(&filter, "", "deleted group night job"));
        assert!(is_selected(&filter, "", "reset offsets of group night job: a-0 5 -> 0"));
        assert!(is_selected(&filter, "", &acl(ResourceType::Group, PatternType::Prefixed, "night")));
        assert!(!is_selected(&filter, "", "deleted group night job 2"));
    }

    #[test]
    fn all_conditions_must_hold() {
        let filter = HistoryFilter { user: Some("al".into()), since_ms: Some(5), ..HistoryFilter::default() };
        assert!(is_selected(&filter, "User:al app@10.0.0.1", ""));
        assert!(!is_selected(&filter, "User:alice app@10.0.0.1", ""));
        assert!(!is_selected(&HistoryFilter { since_ms: Some(6), ..filter.clone() }, "User:al app@::1", ""));
        assert!(!is_selected(&HistoryFilter { text: Some("x".into()), ..filter }, "User:al app@::1", ""));
    }
}
