//! Loads a [`Config`] from all sources, or returns all problems.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use ketcd_security::sasl::jaas::JaasLocation;

use super::checks::TIERED;
use super::key::Support;
use super::merge::{Merger, Setting, Settings};
use super::problem::{ConfigErrors, Problem, Severity};
use super::registry::{AdvertisedListener, BROKER_KEYS, BrokerConfig};
use super::security::{plug_ins, restrictions, unused};
use super::sources::origin::{Entry, Mode, Origin, ReadText};
use super::sources::{advertised, environment, machine, properties, toml_file};
use super::{broker, listeners, value};

/// The sources of a configuration.
#[derive(Clone)]
pub struct LoadOptions {
    /// Selects the defaults with the lowest precedence.
    pub mode: Mode,
    /// The configuration file: TOML if it ends in `.toml`, variables if it has only such, else Kafka's
    /// properties.
    pub file: Option<PathBuf>,
    /// The environment, as `std::env::vars()` gives it.
    pub env: BTreeMap<String, String>,
    /// Values of single flags, such as `--port`.
    pub flags: Vec<Entry>,
    /// Arguments of `--set`: `key=value`.
    pub set: Vec<String>,
    /// How files are read.
    pub read: ReadText,
}

impl fmt::Debug for LoadOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The environment may hold secrets.
        f.debug_struct("LoadOptions")
            .field("mode", &self.mode)
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

impl LoadOptions {
    /// The options of this process: its environment, no file, no flags. A value that is not UTF-8 is Latin-1,
    /// as in files.
    pub fn from_process(mode: Mode, read: ReadText) -> Self {
        let latin_1 = |value: OsString| value.as_encoded_bytes().iter().copied().map(char::from).collect();
        let env = std::env::vars_os()
            .filter_map(|(name, value)| {
                Some((name.into_string().ok()?, value.into_string().unwrap_or_else(latin_1)))
            })
            .collect();
        Self { mode, file: None, env, flags: Vec::new(), set: Vec::new(), read }
    }
}

/// A configuration without errors.
#[derive(Debug, Clone)]
pub struct Config {
    options: LoadOptions,
    settings: Settings,
    broker: BrokerConfig,
    warnings: Vec<Problem>,
    others_without_effect: BTreeMap<String, &'static str>,
    /// `advertised.listeners`, if it names files.
    advertised_files: Option<Entry>,
}

/// Reads all sources, lowest precedence first: defaults, the mode's bundle, the file, `KAFKA_*`, `KETCD_*`,
/// flags, `--set`.
pub fn load(options: &LoadOptions) -> Result<Config, ConfigErrors> {
    let Merger { settings, mut problems, advertised_files, without_effect, .. } = merge(options);
    let broker = broker::build(&options.env, &options.read, &settings, &mut problems);
    unused::check(&settings, &broker, &mut problems);
    problems.extend(plug_ins::refusals(&settings));
    problems.extend(restrictions::refusals(&settings));
    if problems.iter().any(|problem| problem.severity == Severity::Error) {
        return Err(ConfigErrors { problems });
    }
    Ok(Config {
        options: options.clone(),
        settings,
        broker,
        warnings: problems,
        others_without_effect: without_effect,
        advertised_files,
    })
}

/// Returns every value with its origin, and the problems of single values. Leaves out the checks across keys
/// that a start needs.
pub fn inspect(options: &LoadOptions) -> (Settings, Vec<Problem>) {
    let merger = merge(options);
    (merger.settings, merger.problems)
}

fn merge(options: &LoadOptions) -> Merger<'_> {
    let mut merger = Merger::new(&options.env, &options.read);
    let bundle = options.mode.bundle().iter().map(|(name, value)| Entry::new(name, value, Origin::Mode));
    merger.add(bundle.collect(), true);
    if let Some(file) = &options.file {
        read_file(file, &mut merger);
    }
    read_variables(&options.env, &mut merger);
    merger.add(options.flags.clone(), true);
    for text in &options.set {
        let origin =
            Origin::Flag { flag: format!("--set {}", text.split('=').next().unwrap_or_default().trim()) };
        match text.split_once('=') {
            Some((name, value)) => merger.add(vec![Entry::new(name.trim(), value, origin)], true),
            None => merger.problems.push(
                Problem::error(format!("{text:?} is not key=value"))
                    .at(&origin)
                    .help("--set num.partitions=3"),
            ),
        }
    }
    if merger.settings.text("remote.storage.url").is_some() && !merger.settings.is_set_by_user(TIERED) {
        let origin = merger.settings.origin("remote.storage.url");
        merger.add(vec![Entry::new(TIERED, "true", origin)], true);
    }
    merger
}

fn read_variables(variables: &BTreeMap<String, String>, merger: &mut Merger<'_>) {
    let entries = environment::read(variables, merger.read, &mut merger.problems);
    merger.add(entries, false);

    let Some(location) = JaasLocation::find(variables) else { return };
    merger.without_effect.remove(location.variable);
    match location.load(&**merger.read) {
        Ok(file) => merger.settings.jaas_file = file,
        // The file may be meant only for ZooKeeper, so the broker starts if it can do without.
        Err(error) => {
            let origin = Origin::Env { name: location.variable.to_owned() };
            let problem = Problem::warning(error.to_string()).at(&origin);
            merger.problems.push(problem.detail("the users in this file cannot log in"));
            merger.settings.broken_jaas_file = Some(origin);
        }
    }
}

fn read_file(file: &Path, merger: &mut Merger<'_>) {
    let path = file.display().to_string();
    let text = match (merger.read)(file) {
        Ok(text) => text,
        Err(error) => {
            merger.problems.push(
                Problem::error(format!("configuration file {path:?} cannot be read"))
                    .detail(error.to_string())
                    .help("name a file with --config FILE"),
            );
            return;
        }
    };
    if let Some(variables) = environment::in_file(&text) {
        return read_variables(&variables, merger);
    }
    let toml = file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
    let read = if toml { toml_file::read } else { properties::read };
    let entries = read(&path, &text, &mut merger.problems);
    merger.add(entries, toml);
}

impl Config {
    /// The broker's values, typed.
    pub const fn broker(&self) -> &BrokerConfig {
        &self.broker
    }

    /// How ketcd was started.
    pub const fn mode(&self) -> Mode {
        self.options.mode
    }

    /// Every value with its origins.
    pub const fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Probable mistakes. To be logged once, at WARN.
    pub fn warnings(&self) -> &[Problem] {
        &self.warnings
    }

    /// The keys that a user set and that have no effect, by reason. To be logged once, at INFO, in one list.
    pub fn without_effect(&self) -> BTreeMap<&'static str, Vec<String>> {
        let mut by_reason: BTreeMap<&'static str, Vec<String>> = BTreeMap::new();
        for name in self.settings.set_keys().filter(|name| self.settings.is_set_by_user(name)) {
            if let Some(Support::NoEffect(reason)) = BROKER_KEYS.get(name).map(|key| key.tier) {
                by_reason.entry(reason).or_default().push(name.to_owned());
            }
        }
        for (of_listener, _) in self.settings.of_listeners() {
            if let Some(Support::NoEffect(reason)) = BROKER_KEYS.get(of_listener.name).map(|key| key.tier) {
                by_reason.entry(reason).or_default().push(of_listener.to_string());
            }
        }
        for (name, reason) in &self.others_without_effect {
            by_reason.entry(reason).or_default().push(name.clone());
        }
        by_reason
    }

    /// Returns the configuration that a start would get now. Reads files.
    pub fn load_again(&self) -> Result<Self, ConfigErrors> {
        load(&self.options)
    }

    /// Returns `etcd.password` as its source has it now, for example a file that was replaced since the
    /// start. Reads files.
    pub fn etcd_password_now(&self) -> Option<String> {
        inspect(&self.options).0.text("etcd.password")
    }

    /// Whether `advertised.listeners` names files, which may change while the broker runs.
    pub const fn advertises_from_files(&self) -> bool {
        self.advertised_files.is_some()
    }

    /// Returns the advertised listeners with the current contents of the files in `advertised.listeners`.
    /// Reads files.
    pub fn advertised_now(&self) -> Result<Vec<AdvertisedListener>, ConfigErrors> {
        let Some(entry) = &self.advertised_files else {
            return Ok(self.broker().advertised_listeners.clone());
        };
        let Some(key) = BROKER_KEYS.get(advertised::KEY) else {
            return Ok(self.broker().advertised_listeners.clone());
        };
        let LoadOptions { env, read, .. } = &self.options;
        let mut problems = Vec::new();
        let filled = advertised::fill_in_addresses(entry, env, read, &mut problems);
        let value = filled.and_then(|text| value::parse_human(key, &text));
        let refused = |reason| ConfigErrors {
            problems: vec![
                Problem::error(format!("{} {reason}", key.name)).about(key.name).at(&entry.origin),
            ],
        };
        let mut settings = self.settings().clone();
        settings.put(key.name, Setting { value: value.map_err(refused)?, origin: entry.origin.clone() });
        let listeners = listeners::build(&settings, &machine::host_name(env, read), &mut problems);
        problems.retain(|problem| problem.severity == Severity::Error);
        if problems.is_empty() { Ok(listeners.advertised) } else { Err(ConfigErrors { problems }) }
    }
}
