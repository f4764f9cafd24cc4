//! The tables of settings.

use std::collections::BTreeMap;

use ketcd::config::key::{Key, Support, Update};
use ketcd::config::registry::{BROKER_KEYS, GROUP_KEYS, Scope, TOPIC_KEYS};

use super::{assert_generated, plain, table};

const PAGE: &str = "docs/settings.md";

fn effective(scope: &Scope) -> impl Iterator<Item = &Key> {
    scope.iter().filter(|key| key.takes_effect() && !key.internal)
}

fn name(key: &Key) -> String {
    let origin = if key.ketcd { " †" } else { "" };
    format!("`{}`{origin}", key.name)
}

fn default(key: &Key) -> String {
    match key.default {
        None | Some("") => String::new(),
        Some(value) => format!("`{value}`"),
    }
}

fn of_brokers() -> String {
    let mut by_heading: BTreeMap<&str, Vec<[String; 4]>> = BTreeMap::new();
    for key in effective(&BROKER_KEYS) {
        let dynamic = match key.update {
            Update::PerBroker => "one broker",
            Update::ClusterWide => "yes",
            Update::ReadOnly | Update::Topic | Update::Group => "no",
        };
        by_heading.entry(key.heading).or_default().push([
            name(key),
            default(key),
            dynamic.to_owned(),
            plain(key.doc),
        ]);
    }

    let section = |(heading, rows)| {
        format!("### {heading}\n\n{}", table(["setting", "default", "dynamic", "meaning"], rows))
    };
    by_heading.into_iter().map(section).collect::<Vec<_>>().join("\n")
}

/// For the settings of topics or groups.
fn with_broker_defaults(scope: &Scope) -> String {
    let row = |key: &Key| {
        let synonyms: Vec<String> =
            key.synonyms.iter().map(|synonym| format!("`{}`", synonym.name)).collect();
        [name(key), default(key), synonyms.join(", "), plain(key.doc)]
    };
    table(["setting", "default", "broker setting", "meaning"], effective(scope).map(row))
}

/// The settings for which `reason` returns a text, with one item for each text.
fn by_reason(reason: fn(Support) -> Option<&'static str>) -> String {
    let mut names: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for key in BROKER_KEYS.iter().chain(TOPIC_KEYS.iter()).chain(GROUP_KEYS.iter()) {
        if let Some(reason) = reason(key.tier) {
            names.entry(reason).or_default().push(format!("`{}`", key.name));
        }
    }
    names
        .into_iter()
        .map(|(reason, names)| format!("- **{}**: {}\n", plain(reason), names.join(", ")))
        .collect()
}

#[test]
fn each_setting_is_listed() {
    assert_generated(PAGE, "broker settings", &of_brokers());
    assert_generated(PAGE, "topic settings", &with_broker_defaults(&TOPIC_KEYS));
    assert_generated(PAGE, "group settings", &with_broker_defaults(&GROUP_KEYS));

    let without_effect = by_reason(|support| match support {
        Support::NoEffect(reason) => Some(reason),
        Support::Effective | Support::Refused(_) => None,
    });
    assert_generated(PAGE, "settings without effect", &without_effect);

    let refused = by_reason(|support| match support {
        Support::Refused(advice) => Some(advice),
        Support::Effective | Support::NoEffect(_) => None,
    });
    assert_generated(PAGE, "refused settings", &refused);
}
