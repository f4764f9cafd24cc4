//! Decides by a document's `apiVersion`, `kind` and annotations what is done with it. In doubt it is an
//! error: with `--prune`, what an ignored document lists would be deleted.

use ketcd_config::registry::misspelt;
use serde_json::Value;
use strsim::osa_distance;

use super::documents::{SETTINGS, TOPIC, USER};
use super::yaml::Parsed;

const KINDS: [&str; 3] = [TOPIC, USER, SETTINGS];
/// The API groups whose documents have Strimzi's fields. IBM Event Streams is built on Strimzi.
const GROUPS: [&str; 3] = ["kafka.strimzi.io", "eventstreams.ibm.com", "ketcd"];
const MANAGED: &str = "strimzi.io/managed";
const PAUSE: &str = "strimzi.io/pause-reconciliation";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind<'d> {
    Topic,
    User,
    Settings,
    /// A kind without a use here.
    Other(&'d str),
}

/// What the annotations of a document ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Annotations {
    /// `strimzi.io/managed: "false"`
    pub is_unmanaged: bool,
    /// `strimzi.io/pause-reconciliation: "true"`
    pub is_paused: bool,
}

pub fn kind(document: &Parsed) -> Result<Kind<'_>, String> {
    let group = group(&document.value);
    let name = document.value.get("kind").and_then(Value::as_str);
    let name = name.ok_or_else(|| format!("it has no kind: write one of {}", KINDS.join(", ")))?;
    // Where a `---` is missing, one document has several kinds.
    let more = document.duplicates.iter().filter(|duplicate| duplicate.path == ["kind"]);
    let mut names = more.filter_map(|duplicate| duplicate.value.as_str()).chain([name]);
    if !names.any(|name| may_be_meant_for_kafka(name, group)) {
        return Ok(Kind::Other(name));
    }
    if let Some(duplicate) = document.duplicates.iter().min_by_key(|duplicate| duplicate.path.len()) {
        let hint = if duplicate.path.len() == 1 { ", or separate two documents with ---" } else { "" };
        return Err(format!("{} appears twice: remove one{hint}", duplicate.path.join(".")));
    }
    let kind = match name {
        TOPIC => Kind::Topic,
        USER => Kind::User,
        SETTINGS => Kind::Settings,
        _ if name.ends_with("List") => return Err(format!("a {name} needs a list of items")),
        _ => return Err(format!("{name:?} is not a kind: write one of {}", KINDS.join(", "))),
    };
    match group.filter(|group| !GROUPS.contains(group)) {
        Some(group) => {
            let known = if kind == Kind::Settings { "ketcd/v1" } else { "kafka.strimzi.io/v1" };
            Err(format!("the API group {group} is not known: only the fields of {known} can be read"))
        }
        None => Ok(kind),
    }
}

/// `None` without an `apiVersion`.
fn group(document: &Value) -> Option<&str> {
    document.get("apiVersion")?.as_str()?.split('/').next().filter(|group| !group.is_empty())
}

/// Whether this is one of the kinds that are read, a list of them, or probably a mistake for one.
fn may_be_meant_for_kafka(kind: &str, group: Option<&str>) -> bool {
    let lower = kind.to_lowercase();
    let single = lower.strip_suffix("list").unwrap_or(&lower);
    let is_near = KINDS.iter().any(|known| osa_distance(&known.to_lowercase(), single) <= 2);
    let is_own_group = group.is_some_and(|group| GROUPS.contains(&group));
    let names_one = ["topic", "user", "settings"].iter().any(|word| single.contains(word));
    !kind.is_ascii() || single.is_empty() || is_near || is_own_group && names_one
}

pub fn annotations(document: &Value) -> Result<Annotations, String> {
    let metadata = |field: &str| document.get("metadata")?.get(field)?.as_object();
    let keys = |field: &str| metadata(field).into_iter().flat_map(|it| it.keys());
    if let Some(key) = keys("labels").find(|key| [MANAGED, PAUSE].contains(&key.as_str())) {
        return Err(format!("{key} is an annotation, not a label: put it below metadata.annotations"));
    }
    for key in keys("annotations").filter(|key| ![MANAGED, PAUSE].contains(&key.as_str())) {
        if let Some(meant) = misspelt(key, [MANAGED, PAUSE].into_iter()) {
            return Err(format!("{key} is not an annotation: did you mean {meant}?"));
        }
    }
    Ok(Annotations {
        is_unmanaged: switch(document, MANAGED)? == Some(false),
        is_paused: switch(document, PAUSE)? == Some(true),
    })
}

/// Whether every annotation of the document is an annotation that [`Annotations`] reads.
pub fn reads_all_annotations(document: &Value) -> bool {
    let annotations = document.pointer("/metadata/annotations").and_then(Value::as_object);
    annotations.into_iter().flatten().all(|(key, _)| [MANAGED, PAUSE].contains(&key.as_str()))
}

/// The value of an annotation that is true or false.
fn switch(document: &Value, key: &str) -> Result<Option<bool>, String> {
    let value = match document.pointer("/metadata/annotations") {
        Some(Value::Object(annotations)) => annotations.get(key),
        Some(Value::Null) | None => None,
        Some(_) => return Err("metadata.annotations needs lines of the form KEY: VALUE".to_owned()),
    };
    let read = |value: &Value| value.as_bool().or_else(|| value.as_str()?.to_lowercase().parse().ok());
    value
        .map(|value| read(value).ok_or_else(|| format!("{key} is {value}: write \"true\" or \"false\"")))
        .transpose()
}
