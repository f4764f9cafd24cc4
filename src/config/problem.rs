//! Problems of a configuration, each with its key, its location and its solution.

use std::fmt;

use ketcd_base::types::text::printable;

use super::checks::TIERED;
use super::registry::BROKER_KEYS;
use super::sources::origin::Origin;

/// How bad a [`Problem`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// ketcd does not start.
    Error,
    /// Probably a mistake.
    Warning,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// How bad it is.
    pub severity: Severity,
    /// Key, value and what is wrong with it, in one line.
    pub headline: String,
    /// Where it was written.
    pub place: Option<Origin>,
    /// Consequences and context.
    pub details: Vec<String>,
    /// What to do.
    pub help: Vec<String>,
    /// The setting that the headline begins with. `None` if the problem concerns a whole file, line or
    /// listener.
    pub(super) key: Option<String>,
    /// Whether neither Kafka nor ketcd has a setting called `key`.
    pub(super) is_unknown: bool,
}

impl Problem {
    pub fn error(headline: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            headline: headline.into(),
            place: None,
            details: Vec::new(),
            help: Vec::new(),
            key: None,
            is_unknown: false,
        }
    }

    /// `key` is unknown, and was written as `shown`.
    pub(super) fn unknown(key: &str, shown: &str, severity: Severity) -> Self {
        let headline = format!("{shown} is not a key of Kafka or ketcd");
        Self { severity, is_unknown: true, ..Self::error(headline).about(key) }
    }

    pub fn warning(headline: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::error(headline) }
    }

    /// An error if it matters, else a warning.
    pub(super) fn error_if(matters: bool, headline: impl Into<String>) -> Self {
        if matters { Self::error(headline) } else { Self::warning(headline) }
    }

    /// Returns whether the problem is about a setting of the object store.
    pub fn concerns_store(&self) -> bool {
        self.key.as_ref().is_some_and(|key| key.starts_with("remote.storage.") || key == TIERED)
    }

    /// Returns whether the problem is about one setting of a broker, and so hides no other setting.
    pub fn concerns_known_key(&self) -> bool {
        self.key.as_ref().is_some_and(|key| BROKER_KEYS.get(key).is_some())
    }

    pub(super) fn about(mut self, key: &str) -> Self {
        self.key = Some(key.to_owned());
        self
    }

    pub(super) fn at(mut self, place: &Origin) -> Self {
        self.place = Some(place.clone());
        self
    }

    pub(super) fn detail(mut self, line: impl Into<String>) -> Self {
        self.details.push(line.into());
        self
    }

    pub(super) fn help(mut self, line: impl Into<String>) -> Self {
        self.help.push(line.into());
        self
    }

    /// Adds "did you mean" if a known name is similar.
    pub(super) fn did_you_mean(self, name: Option<&str>) -> Self {
        match name {
            Some(name) => self.help(format!("did you mean {name}?")),
            None => self.help("`ketcd config list` shows every key"),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match self.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };
        write!(f, "{word}: {}", printable(&self.headline))?;
        if let Some(place) = &self.place {
            write!(f, "\n  --> {}", printable(&place.place()))?;
        }
        for line in &self.details {
            write!(f, "\n  {}", printable(line))?;
        }
        for (number, line) in self.help.iter().enumerate() {
            write!(f, "\n{} {}", if number == 0 { "help:" } else { "     " }, printable(line))?;
        }
        Ok(())
    }
}

/// All problems of a configuration: at least one error, and the warnings found before it. The caller exits
/// with 78 (EX_CONFIG).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors {
    /// In the order of the sources; errors and warnings mixed.
    pub problems: Vec<Problem>,
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for problem in &self.problems {
            writeln!(f, "{problem}")?;
        }
        let errors = self.problems.iter().filter(|p| p.severity == Severity::Error).count();
        write!(f, "{errors} configuration error{}", if errors == 1 { "" } else { "s" })
    }
}
