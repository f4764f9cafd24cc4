//! Changes of dynamic configuration, checked before they are written (IncrementalAlterConfigs, AlterConfigs,
//! CreateTopics).
//!
//! Values come from clients: they are parsed as in Kafka, without human-readable units and without
//! placeholders (rule X18).

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{TopicName, enumeration};
use ketcd_base::warn;

use super::checks::{WITH_RULES, broken_rule};
use super::dynamic::Dynamic;
use super::key::{Check, Key, Kind, Support, Update};
use super::load::Config;
use super::merge::{key_of_listener, why_ignored};
use super::registry::{
    BROKER_KEYS, DEAD_LETTER_TOPIC, DeadLetterTopic, GROUP_KEYS, Range, Scope, TOPIC_KEYS, TopicConfig,
    connection_overrides,
};
use super::value::{self, Value};

const READ_ONLY: &str = "Cannot update these configs dynamically: ";

enumeration! {
    /// What to do with a key, with the numbers of `AlterConfigOp.OpType`.
    pub enum AlterOp {
        /// Give it a value.
        Set = 0,
        /// Remove its value.
        Delete = 1,
        /// Add entries to a list.
        Append = 2,
        /// Take entries out of a list.
        Subtract = 3,
    }
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub name: String,
    /// What to do.
    pub op: AlterOp,
    /// The value; needed for everything but [`AlterOp::Delete`].
    pub value: Option<String>,
}

impl Change {
    pub fn new(name: &str, op: AlterOp, value: Option<&str>) -> Self {
        Self { name: name.to_owned(), op, value: value.map(str::to_owned) }
    }
}

/// A resource that has a dynamic configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    Topic,
    Group,
    Broker,
    /// The values for all brokers without their own.
    AllBrokers,
}

impl Owner {
    /// Fails if it has no key of this name.
    pub fn check_key(self, name: &str) -> Result<(), AlterError> {
        self.keys().0.get(name).map(drop).ok_or_else(|| unknown(self, name))
    }

    /// The name of the key follows.
    fn unknown_key_message(self) -> String {
        format!("Unknown {} config name: ", self.keys().1)
    }

    /// The keys, and what an error message calls the owner.
    fn keys(self) -> (&'static Scope, &'static str) {
        match self {
            Self::Topic => (&TOPIC_KEYS, "topic"),
            Self::Group => (&GROUP_KEYS, "group"),
            Self::Broker | Self::AllBrokers => (&BROKER_KEYS, "broker"),
        }
    }
}

/// Why a change is refused, as a text for the response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AlterError {
    /// The request itself is malformed (INVALID_REQUEST).
    #[error("{0}")]
    Request(String),
    /// A key cannot change, or not to this value (INVALID_CONFIG).
    #[error("{0}")]
    Config(String),
}

impl AlterError {
    /// The error for an invalid value. The reason is the end of a sentence that starts with "it".
    pub fn invalid(name: &str, value: &str, rule: &str) -> Self {
        Self::Config(format!("Invalid value {value} for configuration {name}: it {rule}"))
    }

    fn read_only(name: &str) -> Self {
        let hint = read_only_hint(name);
        if hint.is_empty() && key_of_listener(name).is_none() {
            return Self::Request(format!("{READ_ONLY}[{name}]"));
        }
        Self::Config(format!(
            "configuration {name} cannot be changed at run time: set it in the broker's file and \
             restart{hint}"
        ))
    }

    fn refused(name: &str, hint: &str) -> Self {
        Self::Config(format!("configuration {name} is refused: {hint}"))
    }

    /// `left` may not be more than `right`.
    fn contradiction(left: &str, left_value: i64, right: &str, right_value: i64) -> Self {
        Self::Config(format!("{left} = {left_value} is more than {right} = {right_value}"))
    }
}

/// The hint for a key that Kafka can change at run time, but ketcd cannot.
fn read_only_hint(name: &str) -> &'static str {
    if name == "num.replica.fetchers" {
        return " (a partition cannot move between running fetchers: both could write its log)";
    }
    // Kafka's administrators set the same file again when its certificate has been renewed.
    let is_file = name.ends_with("ssl.keystore.location") || name.ends_with("ssl.truststore.location");
    if is_file { " (the broker reads a file that changes again by itself)" } else { "" }
}

/// A configuration before and after a request.
#[derive(Clone, Copy)]
struct Diff<'a> {
    current: &'a BTreeMap<String, String>,
    after: &'a BTreeMap<String, String>,
}

impl<'a> Diff<'a> {
    fn changes(self, name: &str) -> bool {
        self.after.get(name) != self.current.get(name)
    }

    /// The value of a key that the request sets to another value than before.
    fn new_value(self, name: &str) -> Option<&'a String> {
        if self.changes(name) { self.after.get(name) } else { None }
    }
}

/// The configuration of `owner` after `changes` to `current`. Rules across keys apply only to keys that
/// change: values that were stored before may break them, for example after the broker's file changed.
pub fn validate_change(
    config: &Config,
    dynamic: &Dynamic<'_>,
    owner: Owner,
    current: &BTreeMap<String, String>,
    changes: &[Change],
) -> Result<BTreeMap<String, String>, AlterError> {
    let under = |key: &Key| match owner {
        Owner::Topic | Owner::Group => config.settings().topic_default(key, dynamic),
        Owner::Broker | Owner::AllBrokers => Some(config.settings().get(key.name)?.value),
    };
    let after = apply(owner, current, changes, under)?;
    let diff = Diff { current, after: &after };
    match owner {
        Owner::Topic => {
            check_topic(config, dynamic, diff)?;
            check_tiering(config, dynamic, diff)?;
        }
        Owner::Group => check_group(config, dynamic, diff)?,
        Owner::Broker | Owner::AllBrokers => {
            check_broker(changes, diff)?;
            let dynamic = match owner {
                Owner::Broker => Dynamic { broker: Some(&after), ..*dynamic },
                _ => Dynamic { broker: None, cluster: Some(&after) },
            };
            check_connection_limits(config, &dynamic, diff)?;
        }
    }
    Ok(after)
}

/// A whole topic configuration: of a new topic, or of AlterConfigs, which replaces everything.
pub fn validate_topic_configs<'a>(
    config: &Config,
    dynamic: &Dynamic<'_>,
    entries: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<BTreeMap<String, String>, AlterError> {
    let changes: Vec<Change> =
        entries.into_iter().map(|(name, value)| Change::new(name, AlterOp::Set, value)).collect();
    validate_change(config, dynamic, Owner::Topic, &BTreeMap::new(), &changes)
}

/// Whether the key can change at run time.
fn may_change(owner: Owner, key: &Key) -> Result<(), AlterError> {
    match (key.update, owner) {
        (Update::ReadOnly, _) => Err(AlterError::read_only(key.name)),
        (Update::PerBroker, Owner::AllBrokers) => {
            let text = format!("configuration {} cannot be set for all brokers: set it for each", key.name);
            Err(AlterError::Config(text))
        }
        _ => Ok(()),
    }
}

/// Rules across keys, and those that Kafka has only for requests.
fn check_broker(changes: &[Change], diff: Diff<'_>) -> Result<(), AlterError> {
    for name in WITH_RULES {
        let Some(value) = diff.new_value(name) else { continue };
        if let Some(rule) = value.parse().ok().and_then(|value| broken_rule(name, value)) {
            return Err(AlterError::invalid(name, value, rule));
        }
    }
    // As in Kafka, only the broker's file can end compaction this way. An earlier version may have stored it.
    let name = "log.cleaner.threads";
    let is_requested = changes.iter().any(|change| change.name == name);
    if is_requested && diff.after.get(name).is_some_and(|threads| threads == "0") {
        return Err(AlterError::invalid(name, "0", "must be at least 1"));
    }
    Ok(())
}

/// Refuses limits that lock out all clients: they are stored in etcd, and only a client could take them back.
/// `dynamic` includes the changes.
fn check_connection_limits(config: &Config, dynamic: &Dynamic<'_>, diff: Diff<'_>) -> Result<(), AlterError> {
    const PER_IP: &str = "max.connections.per.ip";
    const OVERRIDES: &str = "max.connections.per.ip.overrides";
    if let Some(text) = diff.new_value(OVERRIDES)
        && let Some(entry) = connection_overrides(text).1.first()
    {
        let rule = format!("has {entry:?}, which is not IP-ADDRESS:COUNT");
        return Err(AlterError::invalid(OVERRIDES, text, &rule));
    }
    let limits = config.connection_limits(dynamic);
    let admits_none = limits.per_ip_max == 0 && limits.per_ip_overrides.values().all(|max| *max == 0);
    if admits_none && (diff.changes(PER_IP) || diff.changes(OVERRIDES)) {
        let rule = format!("can be 0 only while {OVERRIDES} admits an address");
        return Err(AlterError::invalid(PER_IP, "0", &rule));
    }
    let totals =
        [("max.connections", limits.max == 0), ("max.connection.creation.rate", limits.per_second == 0)];
    if let Some((name, _)) = totals.into_iter().find(|(name, is_zero)| *is_zero && diff.changes(name))
        && config.broker().protected_listener().is_none()
    {
        let rule = "must be at least 1, unless brokers have a listener of their own";
        return Err(AlterError::invalid(name, "0", rule));
    }
    Ok(())
}

fn apply(
    owner: Owner,
    current: &BTreeMap<String, String>,
    changes: &[Change],
    under: impl Fn(&Key) -> Option<Value>,
) -> Result<BTreeMap<String, String>, AlterError> {
    let mut after = current.clone();
    let mut seen = BTreeSet::new();
    for Change { name, op, value } in changes {
        if !seen.insert(name) {
            return Err(AlterError::Request(format!("configuration {name} occurs twice in the request")));
        }
        // As in Kafka, an unknown key can be deleted: tools delete keys that only older versions had.
        if *op == AlterOp::Delete {
            after.remove(name);
            continue;
        }
        let Some(key) = owner.keys().0.get(name) else { return Err(unknown(owner, name)) };
        let text = value
            .as_deref()
            .ok_or_else(|| AlterError::Request(format!("Null value not supported for : {name}")))?;
        may_change(owner, key)?;
        let value = match *op {
            AlterOp::Append | AlterOp::Subtract => changed_list(key, *op, text, &after, &under)?,
            AlterOp::Set | AlterOp::Delete => checked(key, text)?,
        };
        let text = value.to_text();
        if let Support::Refused(hint) = key.tier
            && Some(text.as_str()) != key.default
        {
            return Err(AlterError::refused(key.name, hint));
        }
        if let Support::NoEffect(reason) = key.tier
            && Some(text.as_str()) != key.default
        {
            warn!(key = key.name, reason, "a client sets a key that has no effect");
        }
        after.insert(key.name.to_owned(), text);
    }
    Ok(after)
}

/// The error for a key that `owner` does not have. Keys of single listeners exist, but only in the broker's
/// file.
fn unknown(owner: Owner, name: &str) -> AlterError {
    let (_, kind) = owner.keys();
    let is_broker = kind == "broker";
    if is_broker && key_of_listener(name).is_some() {
        return AlterError::read_only(name);
    }
    if is_broker && let Some(hint) = why_ignored(name) {
        return AlterError::refused(name, hint);
    }
    AlterError::Config(owner.unknown_key_message() + name)
}

/// What a person should know beside the message of an error. That is Kafka's own, because programs search for
/// it.
pub fn advice(message: &str) -> Option<String> {
    if message.strip_prefix(READ_ONLY) == Some("[log.level]") {
        return Some(
            "change the level of running brokers with ketcd config set --loggers root=LEVEL".to_owned(),
        );
    }
    if message.starts_with(READ_ONLY) {
        return Some("it cannot be changed at run time: set it in the broker's file and restart".to_owned());
    }

    [Owner::Topic, Owner::Group, Owner::Broker].into_iter().find_map(|owner| {
        let meant = owner.keys().0.nearest(message.strip_prefix(&owner.unknown_key_message())?)?;
        Some(format!("did you mean {meant}?"))
    })
}

fn checked(key: &Key, text: &str) -> Result<Value, AlterError> {
    let once = if key.kind == Kind::List { without_repetitions(text) } else { text.to_owned() };
    value::parse(key, &once).map_err(|rule| match refusal_of_kafka(key, &once) {
        Some(message) => AlterError::Config(message),
        None => AlterError::invalid(key.name, &key.shown(text), &rule),
    })
}

/// The message of Kafka's `ConfigDef` for an invalid value, if it has the rule that the value breaks.
fn refusal_of_kafka(key: &Key, text: &str) -> Option<String> {
    let message =
        |value: &str, why: &str| Some(format!("Invalid value {value} for configuration {}: {why}", key.name));
    let value = match value::parse_type(key.kind, text) {
        Ok(value) => value,
        Err(_) if key.kind == Kind::Boolean => {
            return message(text, "Expected value to be either true or false");
        }
        Err(_) => return message(text, &format!("Not a number of type {}", key.kind.name().to_uppercase())),
    };

    let one_of = |texts: &[&str]| format!("String must be one of: {}", texts.join(", "));
    let why = match (&key.check, &value) {
        (Check::AtLeast(least) | Check::Between(least, _), Value::Integer(number)) if number < least => {
            format!("Value must be at least {least}")
        }
        (Check::Fraction(least, _), Value::Double(number)) if number < least => {
            format!("Value must be at least {least}")
        }
        (Check::Between(_, most), _) => format!("Value must be no more than {most}"),
        (Check::Fraction(_, most), _) => format!("Value must be no more than {most}"),
        (Check::OneOf(texts), _) => one_of(texts),
        (Check::ListOf(texts, _), Value::List(entries)) => {
            return message(entries.iter().find(|entry| !texts.contains(&entry.as_str()))?, &one_of(texts));
        }
        _ => return None,
    };
    message(&value.to_text(), &why)
}

/// Kafka refuses `delete,delete` in a broker's file, but treats it as `delete` in a request.
fn without_repetitions(text: &str) -> String {
    let mut entries: Vec<&str> = Vec::new();
    for entry in text.split(',').map(str::trim) {
        if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    entries.join(",")
}

fn changed_list(
    key: &Key,
    op: AlterOp,
    text: &str,
    after: &BTreeMap<String, String>,
    under: &impl Fn(&Key) -> Option<Value>,
) -> Result<Value, AlterError> {
    if key.kind != Kind::List {
        let operation = if op == AlterOp::Append { "APPEND" } else { "SUBTRACT" };
        return Err(AlterError::Config(format!(
            "Can't {operation} to key {} because its type is not LIST.",
            key.name
        )));
    }
    let before = match after.get(key.name) {
        Some(text) => value::parse(key, text).ok(),
        None => under(key),
    };
    let mut entries = match before {
        Some(Value::List(entries)) => entries,
        _ => Vec::new(),
    };
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        match op {
            AlterOp::Append if !entries.iter().any(|one| one == entry) => entries.push(entry.to_owned()),
            AlterOp::Subtract => entries.retain(|one| one != entry),
            AlterOp::Append | AlterOp::Set | AlterOp::Delete => {}
        }
    }
    checked(key, &entries.join(","))
}

/// Rules across keys (`LogConfig.validateTopicLogConfigValues`).
fn check_topic(config: &Config, dynamic: &Dynamic<'_>, diff: Diff<'_>) -> Result<(), AlterError> {
    if !diff.changes("min.compaction.lag.ms") && !diff.changes("max.compaction.lag.ms") {
        return Ok(());
    }
    let topic = config.topic_config(diff.after, dynamic);
    if topic.min_compaction_lag_ms > topic.max_compaction_lag_ms {
        let min = topic.min_compaction_lag_ms;
        let max = topic.max_compaction_lag_ms;
        return Err(AlterError::contradiction("min.compaction.lag.ms", min, "max.compaction.lag.ms", max));
    }
    Ok(())
}

const TIERED: &str = "remote.storage.enable";

/// The rules for a topic that is or was tiered (`LogConfig.validateRemoteStorage...`).
fn check_tiering(config: &Config, dynamic: &Dynamic<'_>, diff: Diff<'_>) -> Result<(), AlterError> {
    let is_tiered = |values: &BTreeMap<String, String>| {
        values.contains_key(TIERED) && config.topic_config(values, dynamic).remote_storage_enable
    };
    let before = is_tiered(diff.current);
    let after = is_tiered(diff.after);
    if !before && !after {
        return Ok(());
    }
    // With this key, the configuration would not show that it asks for compaction.
    let mut others = diff.after.clone();
    others.remove(TIERED);
    let topic = config.topic_config(&others, dynamic);
    let rule = match (before, after) {
        (_, false) if topic.remote_delete_on_disable => return Ok(()),
        (_, false) => {
            "deletes the records in the bucket, so it needs remote.log.delete.on.disable=true; to keep them \
             and copy no more, set remote.log.copy.disable=true instead"
        }
        (false, true) if config.broker().store.url.is_none() => "needs remote.storage.url on all brokers",
        _ if topic.cleanup_compact && (!before || diff.changes("cleanup.policy")) => {
            "cannot be combined with cleanup.policy=compact"
        }
        _ => return check_local_retention(&topic, diff),
    };
    Err(AlterError::invalid(TIERED, &after.to_string(), rule))
}

fn check_local_retention(topic: &TopicConfig, diff: Diff<'_>) -> Result<(), AlterError> {
    let signed = |bytes: Option<u64>| bytes.map(u64::cast_signed);
    for (total_key, total, local) in [
        ("retention.ms", topic.retention_ms, topic.local_retention_ms),
        ("retention.bytes", signed(topic.retention_bytes), signed(topic.local_retention_bytes)),
    ] {
        let key = format!("local.{total_key}");
        let rule = if total.is_some_and(|total| local.is_none_or(|local| local > total)) {
            "must not keep more than"
        } else if topic.remote_copy_disable && local != total {
            "must, with remote.log.copy.disable=true, be -2 or equal to"
        } else {
            continue;
        };
        if [TIERED, "remote.log.copy.disable", total_key, &key].iter().any(|name| diff.changes(name)) {
            let rule = format!("{rule} {total_key} = {}", total.unwrap_or(-1));
            return Err(AlterError::invalid(&key, &local.unwrap_or(-1).to_string(), &rule));
        }
    }
    Ok(())
}

/// Rules across keys (`GroupConfig.validateValues`).
fn check_group(config: &Config, dynamic: &Dynamic<'_>, diff: Diff<'_>) -> Result<(), AlterError> {
    let number = |name: &str| {
        let key = GROUP_KEYS.get(name).expect("the caller names a key of the registry");
        let set = diff.after.get(name).and_then(|text| value::parse(key, text).ok());
        set.or_else(|| config.settings().topic_default(key, dynamic)).map_or(0, |value| value.integer())
    };
    for Key { name, .. } in GROUP_KEYS.iter().filter(|key| diff.new_value(key.name).is_some()) {
        let bound =
            |which| Range::bound_of(name, which).map(|it| (it.name, config.settings().integer(it.name)));
        if let Some((least, min)) = bound("min")
            && number(name) < min
        {
            return Err(AlterError::contradiction(least, min, name, number(name)));
        }
        if let Some((most, max)) = bound("max")
            && number(name) > max
        {
            return Err(AlterError::contradiction(name, number(name), most, max));
        }
    }
    if let Some(DeadLetterTopic { name, .. }) = DeadLetterTopic::of(Some(diff.after))
        && diff.changes(DEAD_LETTER_TOPIC)
        && (name.starts_with("__") || TopicName::new(name).is_err())
    {
        let rule = "must be the name of a topic, without __ at its start";
        return Err(AlterError::invalid(DEAD_LETTER_TOPIC, name, rule));
    }
    for (session, heartbeat) in [
        ("consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"),
        ("share.session.timeout.ms", "share.heartbeat.interval.ms"),
        ("streams.session.timeout.ms", "streams.heartbeat.interval.ms"),
    ] {
        if (diff.changes(session) || diff.changes(heartbeat)) && number(session) <= number(heartbeat) {
            let rule = format!("must be more than {heartbeat} = {}", number(heartbeat));
            return Err(AlterError::invalid(session, &number(session).to_string(), &rule));
        }
    }
    Ok(())
}
