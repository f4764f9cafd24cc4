//! `ketcd config`: lists and explains configuration keys, checks files, shows where values come from,
//! converts files; and changes the configuration of a running cluster.

mod compare;
mod dynamic;
mod loggers;
mod mirror_maker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use ketcd_base::sys;
use ketcd_config::key::{Key, Support, Update};
use ketcd_config::problem::Severity;
use ketcd_config::registry::{BROKER_KEYS, TOPIC_KEYS, topic_synonym_of};
use ketcd_config::{self as config, ConfigErrors, LoadOptions, Mode, Problem, Settings, StoreConfig};
use ketcd_node::security::Security;

use super::prelude::*;

/// Finds what the image `kafka` would refuse in these settings. The image is a higher layer.
pub type CheckOfImage = fn(&LoadOptions) -> Option<Problem>;

commands! {
    /// What to do with configuration.
    ConfigCommand(of_image: CheckOfImage) {
        /// List the configuration keys
        List(ListArgs) => list,
        /// Explain a key: type, default, current value, effect
        Explain(ExplainArgs) => explain,
        /// Check a configuration file and its certificates, and print all errors
        Check(CheckArgs) => check [of_image],
        /// Show the values that a broker would use with this file and environment
        Show(ShowArgs) => show,
        /// Convert a server.properties file to TOML
        Convert(ConvertArgs) => convert,
        /// Check that the target cluster of MirrorMaker 2 would not delete or refuse records that its source
        /// keeps
        Compare(compare::CompareArgs) => compare::run,
        /// Show the settings of brokers, a topic or a group that were changed at run time
        Describe(dynamic::DescribeArgs) => dynamic::describe,
        /// Change the configuration of a running cluster
        Set(dynamic::SetArgs) => dynamic::set,
        /// Remove settings that were changed at run time
        Unset(dynamic::UnsetArgs) => dynamic::unset,
    }
}

/// Options of `ketcd config list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ketcd config list retention
  ketcd config list --topic
  ketcd config list --all -o json")]
pub struct ListArgs {
    /// Only keys with this text in their name
    pattern: Option<String>,
    /// List topic keys instead of broker keys
    #[arg(long)]
    topic: bool,
    /// Include Kafka's keys that have no effect or are refused
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Sources of values, besides the environment.
#[derive(Debug, Args)]
pub struct SourceArgs {
    /// Configuration file: TOML if it ends in .toml, else Kafka's properties
    #[arg(short, long, value_name = "FILE", env = "KETCD_CONFIG")]
    config: Option<PathBuf>,
    /// Set a key, as for `ketcd broker`
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Use the defaults of `ketcd dev`
    #[arg(long)]
    dev: bool,
}

/// Options of `ketcd config explain`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ketcd config explain min.insync.replicas
  ketcd config explain log.retention.ms --config server.properties -o json")]
pub struct ExplainArgs {
    /// Name of the key
    key: String,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `ketcd config check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ketcd config check server.properties
  ketcd config check ketcd.toml -o json

Exit code 78: a broker would not start with this file.")]
pub struct CheckArgs {
    /// Configuration file
    file: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `ketcd config show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ketcd config show --origin --config server.properties
  ketcd config show --dev --all")]
pub struct ShowArgs {
    /// Also print where each value comes from, and which values it overrides
    #[arg(long)]
    origin: bool,
    /// Include keys that have their default value
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `ketcd config convert`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ketcd config convert server.properties
  ketcd config convert /opt/kafka/config/server.properties > ketcd.toml")]
pub struct ConvertArgs {
    /// File in the format of server.properties
    file: PathBuf,
}

/// Prints every configuration error on stderr; the returned error prints nothing more.
pub fn refuse(errors: &ConfigErrors) -> Error {
    output::messages(&Screen::lines(&errors.to_string()));
    Error::reported(ErrorKind::InvalidConfig)
}

impl SourceArgs {
    fn options(&self) -> LoadOptions {
        let mode = if self.dev { Mode::Dev } else { Mode::Broker };
        LoadOptions { set: self.set.clone(), ..load_options(mode, self.config.clone(), Vec::new()) }
    }

    /// The loaded values; errors go to stderr.
    fn settings(&self) -> Outcome<Settings> {
        let (settings, problems) = config::inspect(&self.options());
        unless_errors(settings, problems)
    }

    /// The settings of the store, with the values of a command's flags. Other settings may be valid only in a
    /// broker's pod.
    pub(super) fn store_with(&self, flags: Vec<config::Entry>) -> Outcome<StoreConfig> {
        let (settings, mut problems) = config::inspect(&LoadOptions { flags, ..self.options() });
        let is_given = self.config.is_some() || !self.set.is_empty();
        problems.retain(|problem| {
            // A file that cannot be read, or a misspelt name, may hide a setting of the store.
            problem.concerns_store() || (is_given && !problem.concerns_known_key())
        });
        Ok(unless_errors(settings, problems)?.store())
    }
}

fn unless_errors(settings: Settings, problems: Vec<Problem>) -> Outcome<Settings> {
    if problems.iter().any(|problem| problem.severity == Severity::Error) {
        return Err(refuse(&ConfigErrors { problems }));
    }
    Ok(settings)
}

#[derive(Debug, Serialize)]
struct KeyRow {
    name: &'static str,
    #[serde(rename = "type")]
    kind: &'static str,
    default: Option<&'static str>,
    unit: &'static str,
    importance: String,
    change: &'static str,
    effect: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    documentation: &'static str,
}

impl KeyRow {
    fn new(key: &'static Key) -> Self {
        let (effect, reason) = match key.tier {
            Support::Effective => ("yes", None),
            Support::NoEffect(reason) => ("none", Some(reason)),
            Support::Refused(hint) => ("refused", Some(hint)),
        };
        Self {
            name: key.name,
            kind: key.kind.name(),
            default: key.default,
            unit: key.unit.name(),
            importance: format!("{:?}", key.importance).to_ascii_lowercase(),
            change: change(key.update).0,
            effect,
            reason,
            documentation: key.doc,
        }
    }
}

/// When a key can change: for programs, and in a sentence.
const fn change(update: Update) -> (&'static str, &'static str) {
    match update {
        Update::ReadOnly => ("restart", "no, by a restart"),
        Update::PerBroker => ("per-broker", "yes, per broker"),
        Update::ClusterWide => ("cluster-wide", "yes, cluster-wide"),
        Update::Topic => ("topic", "yes, per topic"),
        Update::Group => ("group", "yes, per group"),
    }
}

async fn list(args: ListArgs) -> Outcome {
    let scope = if args.topic { &TOPIC_KEYS } else { &BROKER_KEYS };
    let pattern = args.pattern.as_deref().unwrap_or_default();
    let rows: Vec<KeyRow> = scope
        .iter()
        .filter(|key| key.name.contains(pattern) && (args.all || (key.takes_effect() && !key.internal)))
        .map(KeyRow::new)
        .collect();
    let table = Table::new(&["KEY", "TYPE", "DEFAULT", "EFFECT"]);
    args.output.list(&rows, table.wide(&["UNIT", "IMPORTANCE", "CHANGE", "DOCUMENTATION"]), |it| {
        json!([it.name, it.kind, it.default, it.effect, it.unit, it.importance, it.change, it.documentation])
    })
}

/// A key with its current value.
#[derive(Debug, Serialize)]
struct Explained {
    #[serde(flatten)]
    key: KeyRow,
    value: Option<String>,
    origin: String,
    synonym: Option<&'static str>,
    see: &'static [&'static str],
}

async fn explain(args: ExplainArgs) -> Outcome {
    let name = args.key.trim();
    let settings = args.source.settings()?;
    let (key, synonym, now) = if let Some(key) = BROKER_KEYS.get(name) {
        (key, topic_synonym_of(name).map(|key| key.name), settings.get(name))
    } else if let Some(key) = TOPIC_KEYS.get(name) {
        (key, key.synonyms.first().map(|synonym| synonym.name), None)
    } else {
        let error = Error::failure(format!("{name} is not a key of Kafka or ketcd"));
        return Err(match BROKER_KEYS.nearest(name).or_else(|| TOPIC_KEYS.nearest(name)) {
            Some(near) => error.help(format!("did you mean {near}?")),
            None => error.help("`ketcd config list --all` shows every key"),
        });
    };
    let explained = Explained {
        key: KeyRow::new(key),
        value: now.as_ref().map(|now| key.shown(&now.value.to_text())),
        origin: now.map_or_else(|| "default".to_owned(), |now| now.origin.to_string()),
        synonym,
        see: &key.see,
    };
    args.output.print(&explained, |_| explained.screen(key, &settings))
}

/// Returns `text`, a value of the broker key or topic key called `name`, without its secrets.
fn shown_of(name: &str, text: &str) -> String {
    let key = BROKER_KEYS.get(name).or_else(|| TOPIC_KEYS.get(name));
    key.map_or_else(|| text.to_owned(), |key| key.shown(text))
}

impl Explained {
    fn screen(&self, key: &Key, settings: &Settings) -> Screen {
        let default = match key.default {
            Some("") => "empty",
            default => default.unwrap_or("none"),
        };
        let mut text = format!("{}  {}  default {default}", key.name, key.kind.name());
        if !key.unit.name().is_empty() {
            text.push_str(&format!(" {}", key.unit.name()));
        }
        if let Some(value) = &self.value {
            text.push_str(&format!("   now {value} ({})", self.origin));
        }
        let mut screen = Screen::line(text);
        let mut text = format!("  {}", key.doc);
        if let Some(synonym) = self.synonym {
            let scope = if key.update == Update::Topic { "Broker" } else { "Topic" };
            text.push_str(&format!(" {scope} synonym: {synonym}."));
        }
        screen.push(text);
        if key.check != config::key::Check::Any {
            screen.push(format!("  Must be {}.", key.check));
        }
        let mut text = format!("  Change at run time: {}.", change(key.update).1);
        let see = self.see.iter().map(|name| match settings.get(name) {
            Some(setting) => format!("{name} (now {})", shown_of(name, &setting.value.to_text())),
            None => (*name).to_owned(),
        });
        let see: Vec<String> = see.collect();
        if !see.is_empty() {
            text.push_str(&format!(" See also: {}", see.join(", ")));
        }
        screen.push(text);
        match key.tier {
            Support::NoEffect(reason) => screen.and(format!("  No effect: {reason}.")),
            Support::Refused(hint) => screen.and(format!("  Refused unless it has its default: {hint}.")),
            Support::Effective => screen,
        }
    }
}

#[derive(Debug, Serialize)]
struct Checked {
    file: String,
    errors: Vec<String>,
    warnings: Vec<String>,
    without_effect: BTreeMap<&'static str, Vec<String>>,
}

/// Warns that no script can read the admin port on loopback. A broker does not log this, because nothing is
/// wrong unless there is such a script.
fn closed_admin_port(keys: &config::BrokerConfig) -> Option<Problem> {
    let is_local = keys.admin_listen.is_some_and(|address| address.ip().is_loopback());
    (is_local && keys.is_secured() && keys.admin_token.is_none()).then(|| {
        Problem::warning(
            "the cluster has logins or ACLs, so the web UI and its JSON routes need a user's password, also \
             on loopback: set admin.token for scripts, and for people without a password",
        )
    })
}

async fn check(args: CheckArgs, of_image: CheckOfImage) -> Outcome {
    let options = load_options(Mode::Broker, Some(args.file.clone()), Vec::new());
    let (problems, without_effect) = match config::load(&options) {
        Ok(config) => {
            let security = Security::of_files(config.broker());
            let of_certificates =
                security.iter().flat_map(|loaded| loaded.certificate_warnings(config.broker()));
            let mut problems = config.warnings().to_vec();
            problems.extend(of_certificates.map(Problem::warning));
            problems.extend(closed_admin_port(config.broker()));
            problems.extend(security.err().map(|error| Problem::error(format!("{error:#}"))));
            (problems, config.without_effect())
        }
        Err(mut errors) => {
            errors.problems.extend(of_image(&options));
            (errors.problems, BTreeMap::new())
        }
    };
    let valid = problems.iter().all(|problem| problem.severity != Severity::Error);
    let of = |severity: Severity| -> Vec<String> {
        problems.iter().filter(|problem| problem.severity == severity).map(Problem::to_string).collect()
    };
    if args.output.format == Format::Json {
        let file = args.file.display().to_string();
        let checked =
            Checked { file, errors: of(Severity::Error), warnings: of(Severity::Warning), without_effect };
        output::json(&checked)?;
        return if valid { Ok(()) } else { Err(Error::reported(ErrorKind::InvalidConfig)) };
    }
    if !valid {
        return Err(refuse(&ConfigErrors { problems }));
    }
    let mut text = Screen::default();
    for warning in of(Severity::Warning) {
        text += Screen::lines(&warning);
    }
    for (reason, keys) in &without_effect {
        text.push(format!("no effect: {} ({reason})", keys.join(", ")));
    }
    text.push(format!("{}: a broker would start with it", args.file.display()));
    output::text(&text)
}

#[derive(Debug, Serialize)]
struct ConfigRow {
    name: &'static str,
    value: Option<String>,
    origin: String,
    overrides: Vec<String>,
}

async fn show(args: ShowArgs) -> Outcome {
    let settings = args.source.settings()?;
    let rows: Vec<ConfigRow> = BROKER_KEYS
        .iter()
        .filter(|key| {
            settings.layers(key.name).next().is_some() || (args.all && key.takes_effect() && !key.internal)
        })
        .map(|key| ConfigRow {
            name: key.name,
            value: settings.get(key.name).map(|setting| key.shown(&setting.value.to_text())),
            origin: settings.origin(key.name).to_string(),
            overrides: settings
                .layers(key.name)
                .skip(1)
                .map(|under| format!("{} ({})", key.shown(&under.value.to_text()), under.origin))
                .collect(),
        })
        .collect();
    if args.origin {
        let table = Table::new(&["KEY", "VALUE", "ORIGIN", "OVERRIDES"]);
        return args
            .output
            .list(&rows, table, |it| json!([it.name, it.value, it.origin, it.overrides.join(", ")]));
    }
    args.output.list(&rows, Table::new(&["KEY", "VALUE"]), |it| json!([it.name, it.value]))
}

async fn convert(args: ConvertArgs) -> Outcome {
    let path = args.file.display().to_string();
    let text = sys::files::read::text(&args.file).map_err(|error| {
        Error::failure(format!("{path} cannot be read: {error}")).help("name a server.properties file")
    })?;
    let (toml, problems) = config::sources::convert::to_toml(&path, &text);
    if problems.iter().any(|problem| problem.severity == Severity::Error) {
        return Err(refuse(&ConfigErrors { problems }));
    }
    output::file(&toml)
}

pub fn load_options(mode: Mode, file: Option<PathBuf>, set: Vec<(String, String)>) -> LoadOptions {
    let mut options = LoadOptions::from_process(mode, Arc::new(sys::files::read::text));
    options.file = file;
    options.set = set.into_iter().map(|(key, value)| format!("{key}={value}")).collect();
    options
}
