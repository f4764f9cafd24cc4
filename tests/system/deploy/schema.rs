//! The part of the chart's `values.schema.json` that describes `config` is generated from the registry of
//! keys.

use ketcd::config::key::{Check, Key, Kind, Unit};
use ketcd::config::registry::BROKER_KEYS;
use serde_json::{Map, Value, json};

const FILE: &str = "deploy/helm/ketcd/values.schema.json";

const BOOLEAN: &str = "^(true|True|TRUE|false|False|FALSE)$";
const FRACTION: &str = "^-?[0-9]*[.]?[0-9]+([eE][-+]?[0-9]+)?$";
const NODE_ID: &str = "^([0-9]+|[0-9]*[{]([0-9]+[+])?ordinal[}])?$";
const SIZE: &str = "^(-?[0-9]+|[0-9.]+ *([kKmMgGtTpP][iI]?)?[bB]?)$";
const TIME: &str = "^(-?[0-9]+|([0-9.]+ \
     *(ms|msec|millis|s|sec|secs|seconds?|m|min|mins|minutes?|h|hr|hrs|hours?|d|days?|w|weeks?|M|months?|y|\
     years?) *)+)$";

/// The starts of the keys that Kafka takes for a single listener.
const OF_LISTENERS: [&str; 6] = [
    "ssl.",
    "sasl.",
    "connections.max.reauth.ms",
    "principal.builder.class",
    "max.connection",
    "num.network.threads",
];

/// The pattern of a quoted number. `minimum` does not apply to a text, so the broker checks the exact range.
fn quoted_number(key: &Key) -> &'static str {
    match (key.kind, &key.check) {
        _ if key.name == "node.id" => NODE_ID,
        (Kind::Double, _) => FRACTION,
        (_, Check::AtLeast(1..) | Check::Between(1.., _)) => "^[1-9][0-9]*$",
        (_, Check::AtLeast(0) | Check::Between(0, _)) => "^[0-9]+$",
        _ => "^-?[0-9]+$",
    }
}

/// The schemas of `listener.name.NAME.KEY` and `listener.name.NAME.MECHANISM.KEY`, by the patterns of their
/// names.
fn keys_of_listeners() -> Map<String, Value> {
    let keys = BROKER_KEYS.iter().filter(|key| OF_LISTENERS.iter().any(|start| key.name.starts_with(start)));
    let pattern =
        |key: &Key| format!("^listener[.]name[.]([A-Za-z0-9_-]+[.]){{1,2}}{}$", key.name.replace('.', "[.]"));
    keys.map(|key| (pattern(key), schema_of(key))).collect()
}

/// The schema of the YAML value of `key`.
fn schema_of(key: &Key) -> Value {
    let number = |kind: &str| match key.unit {
        Unit::None => json!({"type": [kind, "string"], "pattern": quoted_number(key)}),
        // Also accepts 64MiB or 7d.
        Unit::Bytes => json!({"type": [kind, "string"], "pattern": SIZE}),
        _ => json!({"type": [kind, "string"], "pattern": TIME}),
    };
    let mut schema = match key.kind {
        Kind::Boolean => json!({"type": ["boolean", "string"], "pattern": BOOLEAN}),
        Kind::Int | Kind::Short | Kind::Long => number("integer"),
        Kind::Double => number("number"),
        Kind::String | Kind::List | Kind::Class | Kind::Password => json!({"type": "string"}),
    };
    match &key.check {
        Check::AtLeast(least) => schema["minimum"] = (*least).into(),
        Check::Between(least, most) => {
            schema["minimum"] = (*least).into();
            schema["maximum"] = (*most).into();
        }
        Check::OneOf(texts) => schema["enum"] = texts.clone().into(),
        _ => {}
    }
    schema["description"] = key.doc.into();
    schema
}

#[test]
fn schema_of_chart_matches_registry_of_keys() {
    let text = std::fs::read_to_string(FILE).unwrap();
    let mut schema: Value = serde_json::from_str(&text).unwrap();
    let keys = BROKER_KEYS.iter().filter(|key| key.takes_effect() && !key.internal);
    let keys: Map<String, Value> = keys.map(|key| (key.name.to_owned(), schema_of(key))).collect();
    schema["properties"]["config"]["properties"] = keys.into();
    schema["properties"]["config"]["patternProperties"] = keys_of_listeners().into();
    let generated = serde_json::to_string_pretty(&schema).unwrap() + "\n";
    if std::env::var_os("KETCD_BLESS").is_some() {
        return std::fs::write(FILE, &generated).unwrap();
    }
    assert!(
        text == generated,
        "{FILE} does not match the registry. Update it: KETCD_BLESS=1 cargo test --test system deploy::schema"
    );
}
