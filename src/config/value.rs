//! Values of keys. They are parsed as in Kafka (`ConfigDef.parseType`); ketcd also accepts units.

use std::path::PathBuf;
use std::time::Duration;

use ketcd_security::Secret;

use super::key::{Check, Key, Kind, Unit, short_class};
use super::registry::OffsetReset;
use super::url::Url;

/// A value of a key, typed and checked.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// `true` or `false`.
    Boolean(bool),
    /// An int, a short or a long.
    Integer(i64),
    Double(f64),
    /// A string, a class or a password.
    Text(String),
    List(Vec<String>),
}

impl Value {
    /// The value of a key that is not set and has no default.
    pub(super) const UNSET: Self = Self::Text(String::new());

    /// Kafka's text form, as DescribeConfigs shows it.
    pub fn to_text(&self) -> String {
        match self {
            Self::Boolean(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Double(value) => double_text(*value),
            Self::Text(value) => value.clone(),
            Self::List(entries) => entries.join(","),
        }
    }

    /// The number; 0 if the value is not an integer.
    pub fn integer(&self) -> i64 {
        match self {
            Self::Integer(value) => *value,
            _ => 0,
        }
    }

    /// Whether this is `text`, or a list that contains it.
    pub(super) fn includes(&self, text: &str) -> bool {
        match self {
            Self::Text(value) => value == text,
            Self::List(entries) => entries.iter().any(|entry| entry == text),
            _ => false,
        }
    }

    /// The number, or `None` if it is one that `means_none` accepts, such as -1 for "no limit".
    pub(super) fn unless<T: From<Self>>(self, means_none: impl Fn(i64) -> bool) -> Option<T> {
        (!means_none(self.integer())).then(|| self.into())
    }
}

impl From<Value> for bool {
    fn from(value: Value) -> Self {
        value == Value::Boolean(true)
    }
}

impl From<Value> for i64 {
    fn from(value: Value) -> Self {
        value.integer()
    }
}

/// Conversions to smaller types. The checks of the keys exclude most other numbers; the rest is clamped.
macro_rules! from_integer {
    ($($type:ty)+) => {$(
        impl From<Value> for $type {
            fn from(value: Value) -> Self {
                let number = value.integer();
                Self::try_from(number).unwrap_or(if number < 0 { Self::MIN } else { Self::MAX })
            }
        }
    )+};
}

from_integer!(i16 i32 u8 u32 u64 usize);

impl From<Value> for f64 {
    fn from(value: Value) -> Self {
        if let Value::Double(number) = value { number } else { 0.0 }
    }
}

/// Milliseconds. A negative number becomes 0.
impl From<Value> for Duration {
    fn from(value: Value) -> Self {
        Self::from_millis(value.into())
    }
}

impl From<Value> for String {
    fn from(value: Value) -> Self {
        value.to_text()
    }
}

/// An empty text becomes `None`.
impl From<Value> for Option<String> {
    fn from(value: Value) -> Self {
        Some(value.to_text()).filter(|text| !text.is_empty())
    }
}

/// An empty text becomes `None`.
impl From<Value> for Option<Secret> {
    fn from(value: Value) -> Self {
        Option::<String>::from(value).map(Secret::from)
    }
}

/// An empty text becomes `None`.
impl From<Value> for Option<PathBuf> {
    fn from(value: Value) -> Self {
        Option::<String>::from(value).map(PathBuf::from)
    }
}

/// The entries of a list.
impl From<Value> for Vec<String> {
    fn from(value: Value) -> Self {
        if let Value::List(entries) = value { entries } else { Self::new() }
    }
}

impl Key {
    /// The default; `None` if the key has none.
    pub fn default_value(&self) -> Option<Value> {
        let text = self.default?;
        // The default of a refused or JVM-only key may fail the key's own check.
        Some(parse(self, text).unwrap_or_else(|_| Value::Text(text.to_owned())))
    }
}

/// `Double.toString` of Java, as far as configuration values need it.
fn double_text(value: f64) -> String {
    let text = value.to_string();
    if value.abs() >= 1e7 && value.is_finite() {
        let text = format!("{value:E}");
        if text.contains('.') { text } else { text.replacen('E', ".0E", 1) }
    } else if text.contains(['.', 'N', 'i']) {
        text
    } else {
        format!("{text}.0")
    }
}

/// Reads `text` as a value of `key` exactly as Kafka does, and checks it. An error is the end of a sentence
/// that starts with "it".
pub fn parse(key: &Key, text: &str) -> Result<Value, String> {
    let value = parse_type(key.kind, text)?;
    check(key, &value)?;
    Ok(value)
}

/// Parses a value of `key` that a person wrote. Unlike [`parse`], it understands times (`7d`, `1h 30m`) and
/// sizes (`1GiB`, `64 MB`) where the key has a unit, and leaves out empty entries of a list, for example
/// after a comma at its end.
pub fn parse_human(key: &Key, text: &str) -> Result<Value, String> {
    if key.kind == Kind::List {
        let entries: Vec<&str> = text.split(',').filter(|entry| !entry.trim().is_empty()).collect();
        return parse(key, &entries.join(","));
    }
    match in_units(key, text)? {
        Some(number) => parse(key, &number.to_string()),
        None => parse(key, text),
    }
}

/// Returns the number of a human-readable form, in the key's unit; `None` if `text` is not such a form.
fn in_units(key: &Key, text: &str) -> Result<Option<i64>, String> {
    let text = text.trim();
    if !text.starts_with(|c: char| c.is_ascii_digit()) || !text.ends_with(|c: char| c.is_ascii_alphabetic()) {
        return Ok(None);
    }
    if let Some(unit_ms) = key.unit.millis() {
        let Ok(duration) = humantime::parse_duration(text) else { return Ok(None) };
        let millis = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        if duration.subsec_nanos() % 1_000_000 != 0 || millis % unit_ms != 0 {
            return Err(format!("is not a whole number of {}", key.unit.name()));
        }
        return Ok(Some(millis / unit_ms));
    }
    if key.unit == Unit::Bytes {
        let size = text.parse::<bytesize::ByteSize>().ok();
        return Ok(size.map(|size| i64::try_from(size.as_u64()).unwrap_or(i64::MAX)));
    }
    Ok(None)
}

/// Whether the text of a boolean setting means true. Apache Kafka keeps that text as the client has spelled
/// it.
pub fn is_true(text: impl AsRef<str>) -> bool {
    text.as_ref().trim().eq_ignore_ascii_case("true")
}

pub(super) fn parse_type(kind: Kind, text: &str) -> Result<Value, String> {
    let trimmed = text.trim();
    match kind {
        Kind::Boolean if is_true(text) => Ok(Value::Boolean(true)),
        Kind::Boolean if trimmed.eq_ignore_ascii_case("false") => Ok(Value::Boolean(false)),
        Kind::Boolean => Err("must be true or false".to_owned()),
        Kind::Int => integer(trimmed, i32::MIN.into(), i32::MAX.into()),
        Kind::Short => integer(trimmed, i16::MIN.into(), i16::MAX.into()),
        Kind::Long => integer(trimmed, i64::MIN, i64::MAX),
        Kind::Double => trimmed
            .parse()
            .ok()
            .filter(|value: &f64| value.is_finite())
            .map(Value::Double)
            .ok_or_else(|| "must be a number".to_owned()),
        Kind::String | Kind::Class | Kind::Password => Ok(Value::Text(trimmed.to_owned())),
        Kind::List if trimmed.is_empty() => Ok(Value::List(Vec::new())),
        Kind::List => Ok(Value::List(trimmed.split(',').map(|entry| entry.trim().to_owned()).collect())),
    }
}

fn integer(text: &str, least: i64, most: i64) -> Result<Value, String> {
    let number: i128 = text.parse().map_err(|_| "must be a whole number".to_owned())?;
    match i64::try_from(number) {
        Ok(number) if (least..=most).contains(&number) => Ok(Value::Integer(number)),
        _ => Err(format!("must be a whole number from {least} to {most}")),
    }
}

/// Checks the rules of `key` that go beyond its type.
fn check(key: &Key, value: &Value) -> Result<(), String> {
    if let Value::List(entries) = value {
        check_entries(entries)?;
    }
    let valid = match (&key.check, value) {
        (Check::AtLeast(least), Value::Integer(number)) => number >= least,
        (Check::Between(least, most), Value::Integer(number)) => (least..=most).contains(&number),
        (Check::BetweenOr(least, most, or), Value::Integer(number)) => {
            (least..=most).contains(&number) || number == or
        }
        (Check::Fraction(least, most), Value::Double(number)) => (least..=most).contains(&number),
        (Check::OneOf(texts), Value::Text(text)) => texts.contains(&text.as_str()),
        (Check::OneOfAnyCase(texts), Value::Text(text)) => {
            texts.iter().any(|one| one.eq_ignore_ascii_case(text))
        }
        (Check::BuiltInClass(classes), Value::Text(text)) => {
            classes.iter().any(|class| class == text || short_class(class) == text)
        }
        (Check::ListOf(texts, empty), Value::List(entries)) => {
            (*empty || !entries.is_empty()) && entries.iter().all(|entry| texts.contains(&entry.as_str()))
        }
        (Check::NonEmpty, Value::Text(text)) => !text.is_empty(),
        (Check::NonEmpty, Value::List(entries)) => !entries.is_empty(),
        (Check::Url(schemes), Value::Text(text)) if !text.is_empty() => {
            text.split_once("://").is_some_and(|(scheme, _)| schemes.contains(&scheme))
                && Url::parse(text).map(|_| true)?
        }
        (Check::OffsetReset, Value::Text(text)) => OffsetReset::parse(text).is_some(),
        (Check::ThrottledReplicas, Value::List(entries)) => throttled_replicas(entries),
        _ => true,
    };
    if valid { Ok(()) } else { Err(format!("must be {}", key.check)) }
}

/// Kafka's lists have no empty and no repeated entries.
fn check_entries(entries: &[String]) -> Result<(), String> {
    if entries.iter().any(String::is_empty) {
        return Err("has an empty entry".to_owned());
    }
    let mut seen = std::collections::BTreeSet::new();
    match entries.iter().find(|entry| !seen.insert(entry.as_str())) {
        Some(twice) => Err(format!("names {twice} twice")),
        None => Ok(()),
    }
}

/// `*`, or `partition:broker` pairs (`ThrottledReplicaListValidator`).
fn throttled_replicas(entries: &[String]) -> bool {
    let pair = |entry: &String| {
        entry.split_once(':').is_some_and(|(partition, broker)| {
            [partition, broker].iter().all(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
        })
    };
    matches!(entries, [all] if all == "*") || entries.iter().all(pair)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::{BROKER_KEYS, TOPIC_KEYS};

    #[test]
    fn human_readable_values_use_the_unit_of_the_key() {
        let hours = BROKER_KEYS.get("log.retention.hours").unwrap();
        assert_eq!(parse_human(hours, "7d").unwrap(), Value::Integer(168));
        assert_eq!(parse_human(hours, "12").unwrap(), Value::Integer(12));
        assert_eq!(parse_human(hours, "90m").unwrap_err(), "is not a whole number of hours");
        let millis = TOPIC_KEYS.get("segment.ms").unwrap();
        assert_eq!(parse_human(millis, "1h 30m").unwrap(), Value::Integer(5_400_000));
        assert!(parse_human(millis, "0.5 fortnights").is_err());
        let bytes = BROKER_KEYS.get("fetch.max.bytes").unwrap();
        assert_eq!(parse_human(bytes, "1 GiB").unwrap(), Value::Integer(1 << 30));
        assert_eq!(parse_human(bytes, "64kB").unwrap(), Value::Integer(64_000));
        assert_eq!(
            parse_human(bytes, "4GiB").unwrap_err(),
            "must be a whole number from -2147483648 to 2147483647"
        );
        assert!(parse(bytes, "1GiB").is_err(), "Kafka's format has no units");
    }

    #[test]
    fn doubles_are_formatted_as_in_java() {
        for (value, text) in
            [(0.5, "0.5"), (1.0, "1.0"), (f64::MAX, "1.7976931348623157E308"), (1e9, "1.0E9")]
        {
            assert_eq!(Value::Double(value).to_text(), text);
        }
    }
}
