//! Compares Kafka's `server.properties` with the settings that ketcd will run with. Kafka's log directories
//! contain neither set of settings, so the user has to pass both.

use std::path::{Path, PathBuf};

use ketcd_config::compare::{self, Changed, Regression};
use ketcd_config::problem::Severity;
use ketcd_config::{self as config, ConfigErrors, Dynamic, LoadOptions, Mode, Problem, Settings};
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::ConfigEntity;
use ketcd_migration::replicas::Difference;

use super::summary::with_differences;
use crate::config::{load_options, read_properties, refuse};
use crate::prelude::*;

/// Kafka 2.8 takes its address from these keys if it has no `listeners`.
const OLD_ADDRESS_KEYS: [&str; 4] = ["port", "host.name", "advertised.port", "advertised.host.name"];
/// Kafka 4.0 lowered the default of this setting to one hour, which is ketcd's default too.
const FUTURE_TIMESTAMPS: &str = "log.message.timestamp.after.max.ms";
const TIERED: &str = "remote.log.storage.system.enable";
const RACK: &str = "broker.rack";

#[derive(Debug, clap::Args)]
pub struct SettingsArgs {
    /// Kafka's server.properties: stop if ketcd's settings would shorten a retention, or not enforce ACLs or
    /// logins
    #[arg(long, value_name = "FILE")]
    pub kafka_config: Option<PathBuf>,
    /// The settings that ketcd will run with, as for `ketcd broker`; its variables count too
    #[arg(short, long, value_name = "FILE", env = "KETCD_CONFIG")]
    config: Option<PathBuf>,
    /// One more of those settings (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
}

impl SettingsArgs {
    pub fn of_ketcd(&self) -> LoadOptions {
        load_options(Mode::Broker, self.config.clone(), self.set.clone())
    }

    /// Runs `--check`. The check reads no metadata, so it ignores Kafka's dynamic cluster-wide defaults,
    /// which would override both files.
    pub fn print_check(&self, output: OutputArgs) -> Outcome {
        let differences = self.compare(&Dynamic::default())?;
        output.print(&differences, |_| {
            with_differences(
                Screen::line("ketcd's settings keep and protect as much as Kafka's"),
                &differences,
            )
        })
    }

    /// Fails if ketcd's settings would keep fewer records than Kafka's, or protect them less. Otherwise
    /// returns the differences between the settings. The dynamic cluster-wide defaults in `metadata` apply to
    /// both sides.
    pub fn check(&self, metadata: &Backup) -> Outcome<Vec<Difference>> {
        let image = metadata.image();
        let cluster = image.configs.get(&ConfigEntity::ClusterDefault).map(AsRef::as_ref);
        self.compare(&Dynamic { broker: None, cluster })
    }

    fn compare(&self, dynamic: &Dynamic<'_>) -> Outcome<Vec<Difference>> {
        let Some(path) = &self.kafka_config else { return Ok(vec![unchecked()]) };
        let (old, left_out) = read_of_kafka(path)?;
        let (new, problems) = config::inspect(&self.of_ketcd());
        refuse_any(problems, |problem| problem.severity == Severity::Error)?;

        if old.boolean(TIERED) {
            return Err(tiered().at(path.display()));
        }
        let regressions = compare::regressions(&old, &new, dynamic);
        if !regressions.is_empty() {
            return Err(refusal(regressions).at(path.display()));
        }

        let changed = compare::changes(&old, &new).into_iter().map(|Changed { name, old, new }| Difference {
            what: format!("setting {name}"),
            why: format!("{new:?} instead of {old:?}"),
        });
        let timestamps = (!new.is_set_by_user(FUTURE_TIMESTAMPS)).then(|| Difference {
            what: format!("setting {FUTURE_TIMESTAMPS}"),
            why: "timestamps more than an hour ahead are refused, which Kafka before 4.0 accepts".to_owned(),
        });
        let has_rack = |settings: &Settings| settings.text(RACK).is_some_and(|rack| !rack.is_empty());
        let rack = (has_rack(&old) && !has_rack(&new)).then(|| Difference {
            what: format!("setting {RACK}"),
            why: "left out: new and moved replicas are not spread over racks".to_owned(),
        });
        Ok(changed.chain(left_out).chain(timestamps).chain(rack).collect())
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

fn unchecked() -> Difference {
    Difference {
        what: "retention, ACL and login settings of server.properties".to_owned(),
        why: "not checked, and by default ketcd deletes records after 7 days: add --kafka-config \
             server.properties, and ketcd's settings with --config FILE or --set"
            .to_owned(),
    }
}

/// Reads Kafka's `server.properties`. Returns its settings, and a difference for each key that ketcd ignores
/// because the key names a Java class or is in [`OLD_ADDRESS_KEYS`].
fn read_of_kafka(path: &Path) -> Outcome<(Settings, Vec<Difference>)> {
    let mut options = load_options(Mode::Broker, Some(path.to_owned()), Vec::new());
    // `KETCD_*` and `KAFKA_*` variables configure ketcd, and must not count as Kafka's settings. `KAFKA_OPTS`
    // stays, because it may name a JAAS file.
    options.env.retain(|name, _| {
        name == "KAFKA_OPTS" || !(name.starts_with("KETCD_") || name.starts_with("KAFKA_"))
    });
    let (settings, problems) = config::inspect(&options);

    let is_left_out = |name: &str| {
        name.ends_with(".class") || name.contains("policy.class") || OLD_ADDRESS_KEYS.contains(&name)
    };
    let left_out =
        read_properties(path, is_left_out)?.into_keys().filter(|name| !settings.is_set_by_user(name));
    let left_out = left_out.map(|name| {
        let why = if name.contains("class") {
            "ketcd runs no Java classes"
        } else {
            "set listeners and advertised.listeners instead"
        };
        Difference { what: format!("setting {name}"), why: format!("left out: {why}") }
    });
    let left_out = left_out.collect();

    refuse_any(problems, compare::prevents_comparison)?;
    if !["zookeeper.connect", "process.roles"].iter().any(|key| settings.is_set_by_user(key)) {
        return Err(Error::failure(
            "no broker has run with this file alone: it has neither zookeeper.connect nor process.roles",
        )
        .at(path.display())
        .help("add the settings that Kafka got from variables or from --override"));
    }
    Ok((settings, left_out))
}

fn refuse_any(mut problems: Vec<Problem>, matters: fn(&Problem) -> bool) -> Outcome {
    problems.retain(matters);
    if problems.is_empty() { Ok(()) } else { Err(refuse(&ConfigErrors { problems })) }
}

fn refusal(regressions: Vec<Regression>) -> Error {
    let mut error = Error::failure("ketcd's settings keep or protect less than Kafka's");
    for Regression { what, repair } in regressions {
        error.details.push(what);
        error = error.help(format!("set {repair}"));
    }
    error.help(
        "ketcd's settings are those of --config FILE, --set and variables; in the chart, `config` and \
         `security`",
    )
}
