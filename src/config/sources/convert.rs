//! Converts Kafka's `server.properties` to `ketcd.toml`.

use std::collections::BTreeSet;

use super::origin::Entry;
use super::placeholder::Providers;
use super::properties;
use crate::checks;
use crate::key::{Key, Kind, Support};
use crate::merge::{ListenerKey, key_of_listener, listener_id, why_ignored};
use crate::problem::Problem;
use crate::registry::BROKER_KEYS;
use crate::value::{self, Value};

/// Returns the TOML of a properties file. Keys without effect become comments with the reason; placeholders
/// stay unchanged.
pub fn to_toml(path: &str, text: &str) -> (String, Vec<Problem>) {
    let mut problems = Vec::new();
    let mut toml = format!("# Made from {path} by `ketcd config convert`.\n");
    let mut entries = properties::read(path, text, &mut problems);
    if let Some(entry) = entries.iter().rfind(|entry| entry.name == "process.roles") {
        let roles: Vec<String> = entry.value.split(',').map(|role| role.trim().to_owned()).collect();
        problems.extend(checks::no_broker(&roles, &entry.origin));
    }
    let mut providers = Providers::default();
    entries.retain(|entry| !providers.add(&entry.name, &entry.value));
    for entry in &mut entries {
        entry.value = providers.rename(&entry.value);
    }
    if !entries.iter().any(|entry| entry.name == "etcd.endpoints") {
        toml.push_str(
            "# A broker also needs its etcd servers; \"embedded\" is an etcd inside of a single broker.\n",
        );
        toml.push_str("#etcd.endpoints = [\"http://etcd-0:2379\"]\n\n");
    }
    let controllers = entries.iter().rfind(|entry| entry.name == "controller.listener.names");
    let controllers: BTreeSet<String> = controllers
        .map(|names| names.value.split(',').map(|name| listener_id(name.trim())).collect())
        .unwrap_or_default();
    let left_out = leave_out(&controllers, &mut entries);
    for (number, entry) in entries.iter().enumerate() {
        // If a key occurs twice, the last one applies.
        if entries.iter().skip(number + 1).any(|later| later.name == entry.name) {
            continue;
        }
        let Some(key) = BROKER_KEYS.get(&entry.name) else {
            toml.push_str(&other_key(entry, &controllers));
            continue;
        };
        let name = toml_name(key, BROKER_KEYS.iter());
        let text = match value::parse(key, &entry.value) {
            Ok(Value::Boolean(flag)) => flag.to_string(),
            Ok(value) => toml_value(key, &value.to_text()),
            Err(_) => quoted(&entry.value),
        };
        for (_, endpoint) in left_out.iter().filter(|(name, _)| *name == entry.name) {
            toml.push_str(&format!("\n# without {endpoint}, a listener of Kafka's own metadata quorum\n"));
        }
        toml.push_str(&with_support(format!("{name} = {text}\n"), key.tier));
    }
    (toml, problems)
}

/// The line of a key that is not in the registry.
fn other_key(entry: &Entry, controllers: &BTreeSet<String>) -> String {
    let line = format!("{} = {}\n", quoted(&entry.name), quoted(&entry.value));
    let tier = if ListenerKey::parse(&entry.name).is_some_and(|key| controllers.contains(&key.listener)) {
        Support::NoEffect("a listener of Kafka's own metadata quorum")
    } else {
        let reason = why_ignored(&entry.name).unwrap_or("not a key of Kafka or ketcd");
        key_of_listener(&entry.name).map_or(Support::NoEffect(reason), |key| key.tier)
    };
    with_support(line, tier)
}

/// The line of a key, with a comment if ketcd does not support it.
fn with_support(line: String, tier: Support) -> String {
    match tier {
        Support::Effective => line,
        Support::NoEffect(reason) => format!("\n# {reason}\n#{line}"),
        // The key stays, so that ketcd refuses both files for the same reason.
        Support::Refused(hint) => format!("\n# {hint}\n{line}"),
    }
}

/// Removes the listeners of controllers, which ketcd does not open. Returns each of them with its key.
fn leave_out(controllers: &BTreeSet<String>, entries: &mut [Entry]) -> Vec<(String, String)> {
    let is_controllers = |endpoint: &&str| {
        endpoint.split_once("://").is_some_and(|(name, _)| controllers.contains(&listener_id(name.trim())))
    };
    let mut left_out = Vec::new();
    for entry in entries.iter_mut() {
        if matches!(entry.name.as_str(), "listeners" | "advertised.listeners") {
            let (out, kept): (Vec<&str>, Vec<&str>) = entry.value.split(',').partition(is_controllers);
            left_out.extend(out.iter().map(|endpoint| (entry.name.clone(), endpoint.trim().to_owned())));
            entry.value = kept.join(",");
        }
    }
    left_out
}

/// The name of a key in TOML: in quotes if one of `others` is a prefix of it.
pub(crate) fn toml_name(key: &Key, mut others: impl Iterator<Item = &'static Key>) -> String {
    let is_below = |other: &Key| key.name.strip_prefix(other.name).is_some_and(|rest| rest.starts_with('.'));
    if others.any(is_below) { quoted(key.name) } else { key.name.to_owned() }
}

pub(crate) fn toml_value(key: &Key, text: &str) -> String {
    match key.kind {
        Kind::List => {
            let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
            format!("[{}]", entries.map(quoted).collect::<Vec<_>>().join(", "))
        }
        Kind::Boolean => text.to_owned(),
        kind if kind.is_number() && !text.is_empty() => text.to_owned(),
        _ => quoted(text),
    }
}

/// Quotes `text` as a TOML string on one line. TOML accepts the escape sequences that JSON uses.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
