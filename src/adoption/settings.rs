//! Compares Kafka's `server.properties` with the settings that ketcd will run with. Kafka's log directories
//! contain neither set of settings, so the user has to pass both.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ketcd_base::sys::files::read;
use ketcd_config::compare::{self, Changed, Regression};
use ketcd_config::problem::Severity;
use ketcd_config::sources::properties;
use ketcd_config::{self as config, ConfigErrors, Dynamic, LoadOptions, Mode, PlugIn, Problem, Settings};
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_migration::replicas::Difference;
use ketcd_operations::prelude::*;

use super::dynamic;
use super::properties::read_properties;
use super::reporter::Reporter;

/// Kafka 2.8 takes its address from these keys if it has no `listeners`.
const OLD_ADDRESS_KEYS: [&str; 4] = ["port", "host.name", "advertised.port", "advertised.host.name"];
/// Kafka 4.0 lowered the default of this setting to one hour, which is ketcd's default too.
const FUTURE_TIMESTAMPS: &str = "log.message.timestamp.after.max.ms";
const TIERED: &str = "remote.log.storage.system.enable";
const RACK: &str = "broker.rack";
/// Kafka's default of `log.dir`.
const DEFAULT_OF_KAFKA: &str = "/tmp/kafka-logs";

/// Where Kafka's settings and ketcd's come from.
pub struct SettingsSources {
    /// Kafka's `server.properties`.
    pub kafka_config: Option<PathBuf>,
    /// Whether the user has said, in the place of that file, that Kafka has run with its default retention.
    pub had_default_retention: bool,
    pub ketcd: LoadOptions,
}

impl SettingsSources {
    /// Reads Kafka's file, if there is one.
    pub fn read(&self, reporter: &dyn Reporter) -> Outcome<BothSettings> {
        let kafka = self.kafka_config.as_deref().map(|path| read_of_kafka(path, reporter)).transpose()?;
        Ok(BothSettings {
            kafka,
            had_default_retention: self.had_default_retention,
            ketcd: self.ketcd.clone(),
        })
    }
}

/// Kafka's settings and ketcd's.
pub struct BothSettings {
    /// It is `None` without `--kafka-config`.
    kafka: Option<KafkaSettings>,
    /// Whether the user has said so in the place of Kafka's file.
    had_default_retention: bool,
    pub ketcd: LoadOptions,
}

struct KafkaSettings {
    /// Where they come from, for error messages.
    place: String,
    values: Settings,
    /// Whether they set a rack. That may be a placeholder which only Kafka's machine can fill in.
    has_rack: bool,
    /// The keys that ketcd ignores.
    left_out: Vec<Difference>,
}

impl BothSettings {
    /// For a container whose settings Kafka has run with, and ketcd will.
    pub fn same(options: &LoadOptions) -> Self {
        let kafka = KafkaSettings {
            place: "the container's settings".to_owned(),
            values: config::inspect(options).0,
            has_rack: false,
            left_out: Vec::new(),
        };
        Self { kafka: Some(kafka), had_default_retention: false, ketcd: options.clone() }
    }

    /// Whether the user has said how long Kafka has kept its records.
    pub const fn knows_retention(&self) -> bool {
        self.kafka.is_some() || self.had_default_retention
    }

    pub fn kafka_has_kraft(&self) -> bool {
        self.kafka.as_ref().is_some_and(|kafka| kafka.values.is_set_by_user("process.roles"))
    }

    /// The directories in Kafka's `log.dirs` and `metadata.log.dir`.
    pub fn directories_of_kafka(&self) -> Vec<PathBuf> {
        let Some(KafkaSettings { values, .. }) = &self.kafka else { return Vec::new() };
        let mut directories =
            if sets_log_dirs(values) { config::log_dirs(values) } else { vec![DEFAULT_OF_KAFKA.into()] };
        directories.extend(self.metadata_directory().filter(|path| !directories.contains(path)));
        directories
    }

    /// Kafka's `metadata.log.dir`.
    pub fn metadata_directory(&self) -> Option<PathBuf> {
        self.kafka.as_ref()?.values.text("metadata.log.dir").map(PathBuf::from)
    }

    /// Whether ketcd's settings name its log directories.
    pub fn sets_log_dirs(&self) -> bool {
        sets_log_dirs(&config::inspect(&self.ketcd).0)
    }

    /// Fails if ketcd's settings might keep fewer records than Kafka's, or would protect them less. Otherwise
    /// returns what will differ for the cluster whose metadata is `image`.
    pub fn compare(&self, image: &ClusterImage, reporter: &dyn Reporter) -> Outcome<Vec<Difference>> {
        let (new, problems) = config::inspect(&self.ketcd);
        refuse_any(problems, |problem| problem.severity == Severity::Error, reporter)?;
        let mut differences = match &self.kafka {
            Some(kafka) => {
                check_no_regression(&kafka.values, &new, image).map_err(|error| error.at(&kafka.place))?;
                kafka.changes(&new, image)
            }
            None if self.had_default_retention => {
                check_no_regression(&Settings::default(), &new, image)?;
                vec![unchecked()]
            }
            None => return Err(unknown_retention()),
        };

        differences.extend(dynamic::overrides(image, &new));
        differences.push(old_clients());
        Ok(differences)
    }
}

fn check_no_regression(old: &Settings, new: &Settings, image: &ClusterImage) -> Outcome {
    if old.boolean(TIERED) {
        return Err(tiered());
    }

    // The dynamic defaults for all brokers come over, so they apply to both sides.
    let cluster = image.configs.get(&ConfigEntity::ClusterDefault).map(AsRef::as_ref);
    let regressions = compare::regressions(old, new, &Dynamic { broker: None, cluster });
    if regressions.is_empty() { Ok(()) } else { Err(refusal(regressions)) }
}

impl KafkaSettings {
    /// Lists the settings that will change. A value that dynamic settings override changes nothing.
    fn changes(&self, new: &Settings, image: &ClusterImage) -> Vec<Difference> {
        let mut changes: Vec<(&str, String)> = compare::changes(&self.values, new)
            .into_iter()
            .map(|Changed { name, old, new }| (name, format!("{new:?} instead of {old:?}")))
            .collect();
        if !new.is_set_by_user(FUTURE_TIMESTAMPS) {
            let why = "timestamps more than an hour ahead are refused, which Kafka before 4.0 accepts";
            changes.push((FUTURE_TIMESTAMPS, why.to_owned()));
        }
        if self.has_rack && new.text(RACK).is_none() {
            let why = "left out: new and moved replicas are not spread over racks, and consumers do not \
                       read from a replica in their rack";
            changes.push((RACK, why.to_owned()));
        }

        changes.retain(|(name, _)| !dynamic::is_overridden(image, name));
        let changes =
            changes.into_iter().map(|(name, why)| Difference { what: format!("setting {name}"), why });
        changes.chain(self.left_out.iter().cloned()).collect()
    }
}

fn sets_log_dirs(settings: &Settings) -> bool {
    settings.is_set_by_user("log.dirs") || settings.is_set_by_user("log.dir")
}

/// ketcd has the protocol versions of Kafka 4 (KIP-896).
fn old_clients() -> Difference {
    Difference {
        what: "clients older than Kafka 2.1".to_owned(),
        why: "will stop working, as they do with Kafka 4: see docs/compatibility.md".to_owned(),
    }
}

fn tiered() -> Error {
    Error::failure(
        "Kafka has tiered storage: topics with remote.storage.enable would be left out, with all their \
         records",
    )
    .help("move such a cluster with MirrorMaker")
    .help(format!("if you need no such topic, remove {TIERED} from this file"))
}

fn unknown_retention() -> Error {
    Error::failure(
        "Kafka's directories do not show its retention, so ketcd might delete records that Kafka has kept",
    )
    .help("add --kafka-config server.properties, and ketcd's settings with --config FILE or --set")
    .help("or, if Kafka had the default retention and cleanup policy, add --kafka-default-retention")
}

fn unchecked() -> Difference {
    Difference {
        what: "ACL and login settings of server.properties".to_owned(),
        why: "not checked, and by default ketcd enforces neither: use --kafka-config server.properties, and \
             give ketcd's settings with --config FILE or --set"
            .to_owned(),
    }
}

/// Reads Kafka's `server.properties`. ketcd ignores the keys that name a Java class, and those in
/// [`OLD_ADDRESS_KEYS`].
fn read_of_kafka(path: &Path, reporter: &dyn Reporter) -> Outcome<KafkaSettings> {
    let mut options = LoadOptions::from_process(Mode::Broker, Arc::new(read::text));
    options.file = Some(path.to_owned());
    // `KETCD_*` and `KAFKA_*` variables configure ketcd, and must not count as Kafka's settings. `KAFKA_OPTS`
    // stays, because it may name a JAAS file.
    options.env.retain(|name, _| {
        name == "KAFKA_OPTS" || !(name.starts_with("KETCD_") || name.starts_with("KAFKA_"))
    });
    let (settings, problems) = config::inspect(&options);

    let is_left_out = |name: &str| {
        // Only Kafka's own file uses its config providers.
        let is_class = name.ends_with(".class") && !name.starts_with("config.providers.");
        is_class || name.contains("policy.class") || OLD_ADDRESS_KEYS.contains(&name)
    };
    let plug_ins = PlugIn::all_in(&settings);
    let left_out = read_properties(path, is_left_out, |errors| reporter.refuse(errors))?;
    let left_out = left_out.into_keys().filter(|name| {
        !settings.is_set_by_user(name) && !plug_ins.iter().any(|plug_in| name.ends_with(plug_in.key()))
    });
    let left_out = left_out.map(|name| {
        let why = if name.contains("class") {
            "ketcd runs no Java classes"
        } else {
            "set listeners and advertised.listeners instead"
        };
        Difference { what: format!("setting {name}"), why: format!("left out: {why}") }
    });
    let left_out = plug_ins.iter().map(lost_plug_in).chain(left_out).collect();

    refuse_any(problems, compare::prevents_comparison, reporter)?;
    if !["zookeeper.connect", "process.roles"].iter().any(|key| settings.is_set_by_user(key)) {
        return Err(Error::failure(
            "no broker has run with this file alone: it has neither zookeeper.connect nor process.roles",
        )
        .at(path.display())
        .help("add the settings that Kafka got from variables or from --override"));
    }
    Ok(KafkaSettings {
        place: path.display().to_string(),
        values: settings,
        has_rack: has_rack(path)?,
        left_out,
    })
}

/// Whether the file at `path` sets a rack. Placeholders stay as they are.
fn has_rack(path: &Path) -> Outcome<bool> {
    let text = read::text(path).map_err(|error| Error::cannot_read(path, &error))?;
    let entries = properties::read(&path.display().to_string(), &text, &mut Vec::new());
    Ok(entries.iter().rfind(|entry| entry.name == RACK).is_some_and(|entry| !entry.value.trim().is_empty()))
}

fn lost_plug_in(plug_in: &PlugIn) -> Difference {
    Difference {
        what: format!("setting {}", plug_in.setting),
        why: format!("left out: ketcd cannot run {}, so {}", plug_in.class, plug_in.consequence()),
    }
}

fn refuse_any(mut problems: Vec<Problem>, matters: fn(&Problem) -> bool, reporter: &dyn Reporter) -> Outcome {
    problems.retain(matters);
    if problems.is_empty() { Ok(()) } else { Err(reporter.refuse(&ConfigErrors { problems })) }
}

fn refusal(regressions: Vec<Regression>) -> Error {
    let mut error = Error::failure("ketcd's settings keep or protect less than Kafka's");
    for Regression { what, repair } in regressions {
        error.details.push(what);
        error = error.help(repair);
    }
    error.help(
        "ketcd's settings are those of --config FILE, --set and variables; in the chart, `config` and \
         `security`",
    )
}
