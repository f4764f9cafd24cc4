//! Checks the unknown fields of a document. Unless such a field is known to mean nothing here, it is an
//! error: its writer has meant something by it, and a default would apply instead.

use ketcd_config::registry::{BROKER_KEYS, TOPIC_KEYS, misspelt};
use serde_json::Value;

/// The fields of Kubernetes and Strimzi that mean nothing here.
const IGNORED_FIELDS: &[&[&str]] = &[
    &["status"],
    &["metadata", "annotations"],
    &["metadata", "clusterName"],
    &["metadata", "creationTimestamp"],
    &["metadata", "deletionGracePeriodSeconds"],
    &["metadata", "deletionTimestamp"],
    &["metadata", "finalizers"],
    &["metadata", "generateName"],
    &["metadata", "generation"],
    &["metadata", "labels"],
    &["metadata", "managedFields"],
    &["metadata", "namespace"],
    &["metadata", "ownerReferences"],
    &["metadata", "resourceVersion"],
    &["metadata", "selfLink"],
    &["metadata", "uid"],
    &["spec", "authentication", "password", "valueFrom", "secretKeyRef", "optional"],
    &["spec", "authentication", "renewalDays"],
    &["spec", "authentication", "validityDays"],
    &["spec", "template", "secret", "metadata", "annotations"],
    &["spec", "template", "secret", "metadata", "labels"],
];

/// The names of the fields that are read, for hints.
const FIELDS: &str = "apiVersion kind metadata annotations labels spec topicName userName partitions \
    replicas config authentication authorization quotas acls type password valueFrom secretKeyRef principal \
    resource name patternType operations host user clientId producerByteRate consumerByteRate \
    requestPercentage controllerMutationRate connectionCreationRate limits";

/// Names that other programs have for a field.
const OTHER_NAMES: [(&str, &str); 5] = [
    ("partitionCount", "partitions"),
    ("numPartitions", "partitions"),
    ("replicationFactor", "replicas"),
    ("permission", "type"),
    ("permissionType", "type"),
];

/// The keys and indexes that lead to a field.
pub fn path_of(path: &serde_ignored::Path<'_>) -> Vec<String> {
    use serde_ignored::Path;
    match path {
        Path::Root => Vec::new(),
        Path::Seq { parent, index } => [path_of(parent), vec![index.to_string()]].concat(),
        Path::Map { parent, key } => [path_of(parent), vec![key.clone()]].concat(),
        Path::Some { parent } | Path::NewtypeStruct { parent } | Path::NewtypeVariant { parent } => {
            path_of(parent)
        }
    }
}

/// Fails unless the field at `path` and everything in it is known to mean nothing here.
pub fn check_unread(document: &Value, path: &[String]) -> Result<(), String> {
    let value = path.iter().try_fold(document, |value, key| value.get(key)).unwrap_or(&Value::Null);
    let below = |key: &String| [path, std::slice::from_ref(key)].concat();
    let mut fields = value.as_object().into_iter().flatten();
    if IGNORED_FIELDS.iter().any(|known| *known == path) {
        // Labels and annotations are texts. A block among them was indented too far.
        let has_texts = path.last().is_some_and(|name| name == "labels" || name == "annotations");
        let block = fields.find(|(_, value)| has_texts && value.is_object());
        return block.map_or(Ok(()), |(key, _)| Err(misplaced(&below(key))));
    }
    let leads_to_known =
        IGNORED_FIELDS.iter().any(|known| known.get(..path.len()).is_some_and(|it| it == path));
    if leads_to_known && (value.is_object() || value.is_null()) {
        return fields.try_for_each(|(key, _)| check_unread(document, &below(key)));
    }
    Err(unknown(path))
}

fn misplaced(path: &[String]) -> String {
    format!("{} is in the wrong place: check its indentation", path.join("."))
}

fn unknown(path: &[String]) -> String {
    let name = path.last().map_or("", String::as_str);
    let whole = path.join(".");
    if FIELDS.split(' ').any(|field| field == name) || name.contains('/') {
        return misplaced(path);
    }
    if TOPIC_KEYS.get(name).or_else(|| BROKER_KEYS.get(name)).is_some() {
        return format!("{whole} is not a field: a setting belongs below spec.config, check its indentation");
    }
    let other = OTHER_NAMES.iter().find(|(other, _)| *other == name).map(|(_, field)| *field);
    match other.or_else(|| misspelt(name, FIELDS.split(' '))) {
        Some(meant) => format!("{whole} is not a field: did you mean {meant}?"),
        None => format!("{whole} is not a field: check its name and its indentation, or remove it"),
    }
}
