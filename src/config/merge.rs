//! Merges the entries of all sources into one checked value per key, and keeps the values that it overrides.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ketcd_security::Secret;
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::jaas::JaasFile;

use super::StoreConfig;
use super::key::{Check, Key};
use super::problem::{Problem, Severity};
use super::registry::{BROKER_KEYS, TOPIC_KEYS};
use super::sources::advertised;
use super::sources::origin::{Entry, Origin, ReadText};
use super::sources::placeholder::{Providers, fill_in};
use super::value::{self, Value};

/// A checked value and where it comes from.
#[derive(Debug, Clone, PartialEq)]
pub struct Setting {
    pub value: Value,
    pub origin: Origin,
}

/// The values of all broker keys.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Settings {
    /// By key, lowest precedence first: the last one is effective.
    by_key: BTreeMap<&'static str, Vec<Setting>>,
    /// Values for one listener.
    of_listeners: BTreeMap<ListenerKey, Setting>,
    /// Has no sections unless a variable names a file.
    pub(super) jaas_file: JaasFile,
    /// The variable that names a JAAS file which cannot be read or parsed.
    pub(super) broken_jaas_file: Option<Origin>,
    /// The values of the keys that are not in the registry and have no effect. Some of them are passwords.
    pub(super) ignored: BTreeMap<String, (Secret, Origin)>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListenerKey {
    /// The listener's name, normalized by [`listener_id`]: in lower case, with dots for `_` and `-`.
    pub listener: String,
    /// The SASL mechanism that the value is for.
    mechanism: Option<Mechanism>,
    pub name: &'static str,
}

impl fmt::Display for ListenerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{LISTENER_PREFIX}{}.", self.listener)?;
        if let Some(mechanism) = self.mechanism {
            write!(f, "{}.", mechanism.name().to_ascii_lowercase())?;
        }
        f.write_str(self.name)
    }
}

/// A listener's name in lower case, with dots for `_` and `-`: environment variables do not always
/// distinguish them.
pub(super) fn listener_id(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}

impl ListenerKey {
    fn new(listener: &str, mechanism: Option<Mechanism>, name: &'static str) -> Self {
        Self { listener: listener_id(listener), mechanism, name }
    }

    /// Parses `listener.name.`, the listener, an optional SASL mechanism, and a security key.
    pub fn parse(name: &str) -> Option<Self> {
        let text = name.strip_prefix(LISTENER_PREFIX)?;
        text.match_indices('.').find_map(|(dot, _)| {
            let listener = text.get(..dot)?;
            let rest = text.get(dot + 1..)?;
            let of_mechanism = Mechanism::ALL.into_iter().find_map(|mechanism| {
                let prefix = mechanism.name().to_ascii_lowercase();
                let rest =
                    rest.strip_prefix(&prefix).or_else(|| rest.strip_prefix(&prefix.replace('-', ".")))?;
                Some((Some(mechanism), rest.strip_prefix('.')?))
            });
            let (mechanism, name) = of_mechanism.unwrap_or((None, rest));
            let key = BROKER_KEYS.get(name).filter(|key| is_security_key(key.name))?;
            Some(Self::new(listener, mechanism, key.name))
        })
    }

    /// The security key that a misspelt name probably means.
    fn nearest(name: &str) -> Option<&'static str> {
        let text = name.strip_prefix(LISTENER_PREFIX)?;
        let mut keys = text.match_indices('.').filter_map(|(dot, _)| text.get(dot + 1..));
        if keys.clone().any(|key| BROKER_KEYS.get(key).is_some()) {
            return None;
        }
        keys.find_map(|key| BROKER_KEYS.nearest(key).filter(|key| is_security_key(key)))
    }
}

/// Whether a key of TLS, SASL or access control can differ between listeners.
pub(super) fn is_security_key(name: &str) -> bool {
    ["ssl.", "sasl.", "connections.max.reauth.ms", "principal.builder.class"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

impl Settings {
    /// The store of tiered storage, for a command that needs nothing else of a broker's configuration.
    pub fn store(&self) -> StoreConfig {
        StoreConfig::new(&|name| self.value(name))
    }

    /// All values that were set for `name`, highest precedence first, without the key's default.
    pub fn layers(&self, name: &str) -> impl Iterator<Item = &Setting> {
        self.by_key.get(name).into_iter().flat_map(|layers| layers.iter().rev())
    }

    /// Effective value of `name`: the one that was set last, else the default; `None` for a key without
    /// either.
    pub fn get(&self, name: &str) -> Option<Setting> {
        self.layers(name).next().cloned().or_else(|| {
            let value = BROKER_KEYS.get(name)?.default_value()?;
            Some(Setting { value, origin: Origin::Default })
        })
    }

    /// Whether anything but the key's default or the mode's bundle sets `name`.
    pub fn is_set_by_user(&self, name: &str) -> bool {
        self.layers(name).any(|setting| !matches!(setting.origin, Origin::Mode | Origin::Default))
    }

    /// Origin of the effective value.
    pub fn origin(&self, name: &str) -> Origin {
        self.get(name).map_or(Origin::Default, |setting| setting.origin)
    }

    /// An error at the origin of `name`. `what` is the rest of a sentence that starts with the name.
    pub(super) fn error(&self, name: &str, what: &str) -> Problem {
        Problem::error(format!("{name} {what}")).about(name).at(&self.origin(name))
    }

    /// Returns a warning about a probable mistake, at the origin of `name`. `what` is the rest of a sentence
    /// that starts with the name.
    pub(super) fn warning(&self, name: &str, what: &str) -> Problem {
        Problem { severity: Severity::Warning, ..self.error(name, what) }
    }

    /// The value of `name`; an empty text if it has none.
    pub(super) fn value(&self, name: &str) -> Value {
        self.get(name).map_or(Value::UNSET, |setting| setting.value)
    }

    /// The number of `name`; 0 if it has no value.
    pub fn integer(&self, name: &str) -> i64 {
        self.value(name).integer()
    }

    /// The text of `name`; `None` if it has no value or an empty one.
    pub fn text(&self, name: &str) -> Option<String> {
        self.value(name).into()
    }

    /// The value of `name` for a listener, and for a SASL mechanism there.
    pub(super) fn value_of_listener(
        &self,
        listener: &str,
        mechanism: Option<Mechanism>,
        name: &str,
    ) -> Value {
        let setting = self.setting_of_listener(listener, mechanism, name);
        setting.map_or_else(|| self.value(name), |setting| setting.value.clone())
    }

    pub(super) fn origin_of_listener(&self, listener: &str, name: &str) -> Origin {
        let setting = self.setting_of_listener(listener, None, name);
        setting.map_or_else(|| self.origin(name), |setting| setting.origin.clone())
    }

    /// The value of `name` for a listener, without that for all listeners.
    pub(super) fn setting_of_listener(
        &self,
        listener: &str,
        mechanism: Option<Mechanism>,
        name: &str,
    ) -> Option<&Setting> {
        let name = BROKER_KEYS.get(name)?.name;
        let get = |mechanism| self.of_listeners.get(&ListenerKey::new(listener, mechanism, name));
        get(mechanism).or_else(|| get(None))
    }

    /// Whether `name` is true.
    pub fn boolean(&self, name: &str) -> bool {
        self.value(name).into()
    }

    /// The entries of the list `name`.
    pub fn list(&self, name: &str) -> Vec<String> {
        self.value(name).into()
    }

    /// The keys that any source sets.
    pub fn set_keys(&self) -> impl Iterator<Item = &'static str> {
        self.by_key.keys().copied()
    }

    /// The values for single listeners.
    pub(super) fn of_listeners(&self) -> impl Iterator<Item = (&ListenerKey, &Setting)> {
        self.of_listeners.iter()
    }

    pub(super) fn put(&mut self, name: &'static str, setting: Setting) {
        self.by_key.entry(name).or_default().push(setting);
    }
}

/// State of the merge.
pub(super) struct Merger<'a> {
    pub env: &'a BTreeMap<String, String>,
    pub read: &'a ReadText,
    pub settings: Settings,
    pub problems: Vec<Problem>,
    /// `advertised.listeners`, if its effective value names files.
    pub advertised_files: Option<Entry>,
    /// Keys without effect that are not in the registry, with the reason.
    pub without_effect: BTreeMap<String, &'static str>,
    warned: BTreeSet<String>,
    providers: Providers,
}

impl<'a> Merger<'a> {
    pub fn new(env: &'a BTreeMap<String, String>, read: &'a ReadText) -> Self {
        Self {
            env,
            read,
            settings: Settings::default(),
            problems: Vec::new(),
            advertised_files: None,
            without_effect: BTreeMap::new(),
            warned: BTreeSet::new(),
            providers: Providers::default(),
        }
    }

    /// Adds a layer of entries above the existing ones. An unknown key is an error if `strict`; otherwise it
    /// is a warning, because Kafka ignores it.
    pub fn add(&mut self, mut entries: Vec<Entry>, strict: bool) {
        entries.retain(|entry| !self.providers.add(&entry.name, &entry.value));
        for entry in entries {
            self.add_one(Entry { value: self.providers.rename(&entry.value), ..entry }, strict);
        }
    }

    fn add_one(&mut self, entry: Entry, strict: bool) {
        let of_listener = ListenerKey::parse(&entry.name);
        let Some(key) = BROKER_KEYS.get(of_listener.as_ref().map_or(&entry.name, |key| key.name)) else {
            self.unknown(&entry, strict);
            return;
        };
        let filled = if key.name == advertised::KEY {
            self.advertised_files = Some(entry.clone()).filter(advertised::names_a_file);
            advertised::fill_in_addresses(&entry, self.env, self.read, &mut self.problems)
        } else {
            fill_in(key.name, &entry.value, self.env, self.read)
        };
        let parsed = filled.and_then(|text| value::parse_human(key, &text));
        match (parsed, of_listener) {
            (Ok(value), Some(of_listener)) => {
                self.settings.of_listeners.insert(of_listener, Setting { value, origin: entry.origin });
            }
            (Ok(value), None) => self.settings.put(key.name, Setting { value, origin: entry.origin }),
            (Err(rule), _) => {
                // The plug-in class is not available, so the default applies.
                let is_class = matches!(key.check, Check::BuiltInClass(_));
                let severity = if is_class { Severity::Warning } else { Severity::Error };
                self.problems.push(Problem { severity, ..invalid(key, &entry, &rule) });
            }
        }
    }

    fn unknown(&mut self, entry: &Entry, strict: bool) {
        let meant = ListenerKey::nearest(&entry.name);
        if meant.is_some() {
            // A mere warning could leave a listener unprotected.
            let problem = Problem::unknown(&entry.name, &entry.name, Severity::Error);
            self.problems.push(problem.at(&entry.origin).did_you_mean(meant));
            return;
        }
        if let Some(reason) = why_ignored(&entry.name) {
            self.without_effect.insert(entry.name.clone(), reason);
            let value = (entry.value.as_str().into(), entry.origin.clone());
            self.settings.ignored.insert(entry.name.clone(), value);
            return;
        }
        if !self.warned.insert(entry.name.clone()) {
            return;
        }
        let severity = if strict { Severity::Error } else { Severity::Warning };
        let mut problem = Problem::unknown(&entry.name, &entry.name, severity).at(&entry.origin);
        if let Some(key) = TOPIC_KEYS.get(&entry.name) {
            problem = problem.detail("it is a key of topics");
            problem = match key.synonyms.first() {
                Some(synonym) => problem.help(format!("the key for all topics is {}", synonym.name)),
                None => problem.help(format!("ketcd topic alter NAME --set {}={}", key.name, entry.value)),
            };
        } else {
            problem = problem.did_you_mean(BROKER_KEYS.nearest(&entry.name));
        }
        self.problems.push(problem);
    }
}

/// The prefix of the keys of a single listener.
pub(super) const LISTENER_PREFIX: &str = "listener.name.";

/// Prefixes of keys whose names contain a part that users choose, and why these keys have no effect.
const IGNORED_PREFIXES: &[(&str, &str)] = &[
    (LISTENER_PREFIX, "only keys of TLS and SASL can differ between listeners"),
    ("rsm.config.", "it configures a plug-in of Kafka; see remote.storage.url"),
    ("rlmm.config.", "it configures a plug-in of Kafka; see remote.storage.url"),
    ("config.providers.", "placeholders of env, file and directory are built in"),
    ("confluent.", "it belongs to Confluent's server"),
    ("zookeeper.", "Kafka 4 has no ZooKeeper"),
    ("KAFKA_", "it configures the JVM or a script of Kafka's images"),
];

/// The general key behind a security key of one listener: `ssl.client.auth` for
/// `listener.name.out.ssl.client.auth`.
pub(super) fn key_of_listener(name: &str) -> Option<&'static Key> {
    BROKER_KEYS.get(ListenerKey::parse(name)?.name)
}

/// Why a key that is not in the registry has no effect, if its prefix is known.
pub(super) fn why_ignored(name: &str) -> Option<&'static str> {
    IGNORED_PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, reason)| *reason)
}

/// Formats `name = "value"`, and hides the value of a secret. `name` is the name of `key`, or the form of
/// that name for a single listener.
pub(super) fn shown(name: &str, key: &Key, value: &str) -> String {
    // A URL that is refused may have a password in it.
    if key.sensitive() || matches!(key.check, Check::Url(_)) {
        format!("{name} = (hidden)")
    } else {
        format!("{name} = {:?}", key.shown(value))
    }
}

fn invalid(key: &Key, entry: &Entry, rule: &str) -> Problem {
    let problem = Problem::error(format!("{} {rule}", shown(&entry.name, key, &entry.value)))
        .about(&entry.name)
        .at(&entry.origin);
    let example = match (key.unit.name(), key.default) {
        ("", Some(default)) if !default.is_empty() && !key.sensitive() => {
            format!("{}, for example {}={default} (its default)", key.kind.name(), key.name)
        }
        ("", _) => key.kind.name().to_owned(),
        ("bytes", _) => format!("{} in bytes; sizes such as 64MiB are understood", key.kind.name()),
        (unit, _) => format!("{} in {unit}; times such as 7d or 1h are understood", key.kind.name()),
    };
    problem
        .help(format!("{} is of type {example}", key.name))
        .help(format!("details: `ketcd config explain {}`", key.name))
}
