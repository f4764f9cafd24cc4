//! The loggers of a process and their levels, as Kafka's tools see them (KIP-412). It does no I/O.
//!
//! A logger is [`ROOT`] or a module. A module without a level of its own has the level of the nearest module
//! above it. The levels come from the filter that the process was started with, and from changes at run time.
//! For example, a broker starts with `info,ketcd::log=warn`, and an operator sets `root` to `DEBUG`. Then
//! `ketcd::server` logs at `DEBUG`, and `ketcd::log::cleaner` stays at `WARN`.

use std::collections::BTreeMap;

use tracing_subscriber::filter::{Directive, ParseError};

use crate::types::enumeration;

/// The logger from which all others inherit their level. It also applies to the libraries that ketcd uses.
pub const ROOT: &str = "root";

/// The modules whose level can be changed at run time. The list is fixed, because Kafka's tool refuses a
/// logger that the broker does not list, and a module is unknown to `tracing` until it has logged.
pub const MODULES: &[&str] = &[
    "ketcd",
    "ketcd::broker",
    "ketcd::broker::admin",
    "ketcd::broker::auth",
    "ketcd::broker::context",
    "ketcd::broker::controller",
    "ketcd::broker::coordinators",
    "ketcd::broker::election",
    "ketcd::broker::links",
    "ketcd::broker::metadata",
    "ketcd::broker::reconcile",
    "ketcd::broker::replica_fetcher",
    "ketcd::broker::replicas",
    "ketcd::broker::share",
    "ketcd::broker::strays",
    "ketcd::broker::tiering",
    "ketcd::broker::transactions",
    "ketcd::cli",
    "ketcd::config",
    "ketcd::coordinator",
    "ketcd::coordinator::group",
    "ketcd::coordinator::runtime",
    "ketcd::embedded_etcd",
    "ketcd::handlers",
    "ketcd::handlers::dispatch",
    "ketcd::handlers::produce",
    "ketcd::log",
    "ketcd::log::cleaner",
    "ketcd::log::dirs",
    "ketcd::log::log_dir",
    "ketcd::log::moves",
    "ketcd::log::partition_log",
    "ketcd::log::segment",
    "ketcd::metadata",
    "ketcd::metadata::changes",
    "ketcd::metadata::etcd",
    "ketcd::metadata::handle",
    "ketcd::metadata::restore",
    "ketcd::metadata::session",
    "ketcd::metadata::watch",
    "ketcd::net",
    "ketcd::node",
    "ketcd::replication",
    "ketcd::server",
    "ketcd::sys",
    "ketcd::tier",
    "ketcd::web",
];

/// The loggers that record, at `INFO`, who was denied a request and who changed the cluster. An operator who
/// wants a quieter log does not mean to lose these lines, so only a change that names such a logger hides
/// them.
const AUDIT: [&str; 2] = ["ketcd::handlers::dispatch", "ketcd::metadata::handle"];

enumeration! {
    /// A level by its name in Kafka. Each level has more lines than the one before it.
    pub enum Level {
        /// Only a filter at the start can have this level.
        Off => "OFF",
        /// ketcd has no lines of this level, so it has the effect of [`Level::Off`].
        Fatal => "FATAL",
        Error => "ERROR",
        Warn => "WARN",
        Info => "INFO",
        Debug => "DEBUG",
        Trace => "TRACE",
    }
}

impl Level {
    /// The levels that Kafka accepts in a request.
    pub const SETTABLE: [Self; 6] =
        [Self::Fatal, Self::Error, Self::Warn, Self::Info, Self::Debug, Self::Trace];

    fn in_filter(self) -> String {
        if self == Self::Fatal { "off".to_owned() } else { self.name().to_ascii_lowercase() }
    }
}

/// A logger and its new level. `None` undoes the earlier changes of that logger.
pub type LevelChange<'a> = (&'a str, Option<Level>);

/// The levels of all loggers. The maps have the paths of modules as keys, as filters do.
#[derive(Debug, Clone, Default)]
pub(super) struct Levels {
    at_start: BTreeMap<String, Level>,
    changed: BTreeMap<String, Level>,
    /// The parts of the filter at the start that select lines by a span or a field, and so are no loggers.
    other_directives: Vec<String>,
}

impl Levels {
    /// Reads a filter such as `info,ketcd::log=debug`.
    pub fn parse(filter: &str) -> Result<Self, ParseError> {
        let mut levels = Self::default();
        for text in filter.split(',').filter(|text| !text.is_empty()) {
            // A filter has several spellings for a level, such as `4` for `debug`. The parser prints only
            // one.
            let directive = text.parse::<Directive>()?.to_string();
            let (logger, level) = directive.rsplit_once('=').unwrap_or((ROOT, &directive));

            match Level::named(&level.to_ascii_uppercase()) {
                Some(level) if !logger.contains('[') => {
                    levels.at_start.insert(logger.to_owned(), level);
                }
                _ => levels.other_directives.push(text.to_owned()),
            }
        }
        Ok(levels)
    }

    /// Skips the changes of loggers that [`Levels::list`] does not have.
    pub fn change(&mut self, changes: &[LevelChange<'_>]) {
        for &(logger, level) in changes {
            let module = self.modules().find(|module| name_of(module) == name_of(logger));
            let Some(module) = module.map(str::to_owned) else { continue };
            match level {
                Some(level) => self.changed.insert(module, level),
                None => self.changed.remove(&module),
            };
        }
    }

    /// The name of each logger, with the level that applies to it.
    pub fn list(&self) -> BTreeMap<String, Level> {
        let own = self.own();
        self.modules().map(|module| (name_of(module), level_in(&own, module))).collect()
    }

    /// The filter at the start may name more than [`MODULES`].
    fn modules(&self) -> impl Iterator<Item = &str> {
        MODULES.iter().copied().chain([ROOT]).chain(self.at_start.keys().map(String::as_str))
    }

    /// The filter that has these levels.
    pub fn filter(&self) -> String {
        let directive = |(logger, level): (String, Level)| {
            if logger == ROOT { level.in_filter() } else { format!("{logger}={}", level.in_filter()) }
        };
        let directives = self.own().into_iter().map(directive).chain(self.other_directives.iter().cloned());
        directives.collect::<Vec<_>>().join(",")
    }

    /// The loggers that do not inherit their level.
    fn own(&self) -> BTreeMap<String, Level> {
        let mut own = self.at_start.clone();
        own.extend(self.changed.clone());

        for logger in AUDIT.into_iter().filter(|logger| !self.changed.contains_key(*logger)) {
            if level_in(&self.at_start, logger) >= Level::Info && level_in(&own, logger) < Level::Info {
                own.insert(logger.to_owned(), Level::Info);
            }
        }
        own
    }
}

/// The level of `logger`, found as the filter finds it: by the longest name with which the logger's begins.
fn level_in(own: &BTreeMap<String, Level>, logger: &str) -> Level {
    let nearest = own.iter().rfind(|(name, _)| logger.starts_with(name.as_str()));
    nearest.map(|(_, level)| level).or_else(|| own.get(ROOT)).copied().unwrap_or(Level::Off)
}

/// The name of a module as a logger, such as `ketcd.log`. Kafka's tool refuses a name with a colon.
pub fn name_of(module: &str) -> String {
    module.replace("::", ".")
}

/// The name of the nearest of `loggers` above `logger`, or else [`ROOT`].
pub fn parent<'a>(logger: &str, loggers: impl IntoIterator<Item = &'a str>) -> &'a str {
    let is_above = |name: &&str| logger.strip_prefix(*name).is_some_and(|rest| rest.starts_with('.'));
    loggers.into_iter().filter(is_above).max_by_key(|name| name.len()).unwrap_or(ROOT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(filter: &str, changes: &[LevelChange<'_>]) -> Levels {
        let mut levels = Levels::parse(filter).unwrap();
        levels.change(changes);
        levels
    }

    #[test]
    fn filter_keeps_its_meaning_in_every_spelling() {
        for (written, read) in [
            ("INFO", "info"),
            ("4,,h2", "h2=trace,debug"),
            ("warn,info,ketcd::log=off", "ketcd::log=off,info"),
            ("ketcd::log[{partition}]=debug,warn", "warn,ketcd::log[{partition}]=debug"),
            ("", ""),
        ] {
            assert_eq!(changed(written, &[]).filter(), read);
        }
    }

    #[test]
    fn logger_inherits_from_the_nearest_one_with_a_level() {
        let levels = changed("info,ketcd::log=warn,h2=error", &[(ROOT, Some(Level::Debug))]).list();

        assert_eq!(levels["ketcd.server"], Level::Debug);
        assert_eq!(levels["ketcd.log.cleaner"], Level::Warn);
        assert_eq!(levels["h2"], Level::Error);
        assert_eq!(changed("ketcd::log=debug", &[]).list()[ROOT], Level::Off);
    }

    #[test]
    fn undone_change_leaves_the_level_of_the_start() {
        let changes = [("ketcd::log", Some(Level::Trace)), ("ketcd::log", None)];
        assert_eq!(changed("info,ketcd::log=warn", &changes).list()["ketcd.log"], Level::Warn);
    }

    #[test]
    fn audit_logger_is_quieter_than_info_only_by_its_name_or_from_the_start() {
        let quiet = (ROOT, Some(Level::Error));
        for logger in &AUDIT.map(name_of) {
            assert_eq!(changed("info", &[quiet]).list()[logger], Level::Info);
            assert_eq!(changed("info", &[(logger, Some(Level::Warn))]).list()[logger], Level::Warn);
            assert_eq!(changed("warn", &[quiet]).list()[logger], Level::Error);
        }
    }

    /// The filter compares text, so a level for `ketcd::log` would also apply to a `ketcd::login`.
    #[test]
    fn name_of_a_logger_begins_only_the_names_below_it() {
        for above in MODULES {
            let rests = MODULES.iter().filter_map(|module| module.strip_prefix(above));
            assert!(rests.into_iter().all(|rest| rest.is_empty() || rest.starts_with("::")), "{above}");
        }
    }
}
