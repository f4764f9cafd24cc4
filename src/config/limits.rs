//! The limits that an operator sets for all topics whose names begin with a prefix.
//!
//! The metadata stores them as text, like settings: numbers without a unit, in milliseconds and bytes, and
//! lists with commas. [`Limit::stored`] makes that text of what a person has written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ketcd_base::types::{Millis, enumeration, words};

use super::registry::TOPIC_KEYS;

const DAY_MS: u64 = 86_400_000;

enumeration! {
    /// What a limit restricts.
    pub enum Limit {
        /// The most partitions of all topics together.
        Partitions => "partitions",
        /// The fewest replicas of a partition.
        Replicas => "replicas",
        /// The longest time for which a topic keeps its records.
        Retention => "retention",
        /// The most bytes of all topics together on one broker.
        Bytes => "bytes",
        /// The settings in which no topic may differ from the cluster.
        Locked => "locked",
    }
}

impl Limit {
    /// Finds the limit of this name. The error lists all names.
    pub fn parse(name: &str) -> Result<Self, String> {
        let all = || Self::ALL.map(Self::name).join(", ");
        let found = Self::ALL.into_iter().find(|limit| limit.name() == name);
        found.ok_or_else(|| format!("{name:?} is no limit: the limits are {}", all()))
    }

    /// Converts a value as a person writes it, such as `7d` or `50GiB`, to the text that is stored.
    pub fn stored(self, text: &str) -> Result<String, String> {
        let text = text.trim();
        let plain = text.parse::<u64>().ok();
        let (number, example) = match self {
            Self::Locked => return locked_settings(text),
            Self::Partitions | Self::Replicas => (plain, "a whole number, such as 3"),
            Self::Retention => {
                let time = || u64::try_from(humantime::parse_duration(text).ok()?.as_millis()).ok();
                (plain.or_else(time), "a time, such as 7d")
            }
            Self::Bytes => {
                let size = || Some(text.parse::<bytesize::ByteSize>().ok()?.as_u64());
                (plain.or_else(size), "a size, such as 50GiB")
            }
        };
        let number = number.and_then(|number| i64::try_from(number).ok());
        number
            .map(|number| number.to_string())
            .ok_or_else(|| format!("{}={text} is not {example}", self.name()))
    }

    /// Whether the stored value `new` allows something that `old` does not.
    pub fn is_looser(self, old: &str, new: &str) -> bool {
        let number = |stored: &str| stored.parse::<u64>().ok();
        match self {
            Self::Partitions | Self::Retention | Self::Bytes => number(new) > number(old),
            Self::Replicas => number(new) < number(old),
            Self::Locked => old.split(',').any(|name| !new.split(',').any(|kept| kept == name)),
        }
    }

    /// Formats a stored value for people.
    pub fn shown(self, stored: &str) -> String {
        match (self, stored.parse()) {
            // humantime would count months of 30.44 days.
            (Self::Retention, Ok(ms)) if ms > DAY_MS && ms % DAY_MS == 0 => format!("{}days", ms / DAY_MS),
            (Self::Retention, Ok(ms)) => humantime::format_duration(Duration::from_millis(ms)).to_string(),
            (Self::Bytes, Ok(bytes)) => words::bytes(bytes),
            _ => stored.to_owned(),
        }
    }
}

/// Checks and sorts a list of topic settings.
fn locked_settings(text: &str) -> Result<String, String> {
    let names: BTreeSet<&str> = text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    match names.iter().find(|name| TOPIC_KEYS.get(name).is_none()) {
        Some(unknown) => Err(format!("locked names {unknown:?}, which is no setting of topics")),
        None if names.is_empty() => Err("locked names no setting".to_owned()),
        None => Ok(words::list(names)),
    }
}

/// The limits of one prefix. [`Limit`] describes each of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits {
    pub partitions: Option<usize>,
    pub replicas: Option<usize>,
    pub retention_ms: Option<Millis>,
    pub bytes: Option<u64>,
    pub locked: Vec<String>,
}

impl Limits {
    /// Reads stored limits. Those that only a later version knows are left out.
    pub fn of(stored: &BTreeMap<String, String>) -> Self {
        let text = |limit: Limit| stored.get(limit.name());
        Self {
            partitions: text(Limit::Partitions).and_then(|it| it.parse().ok()),
            replicas: text(Limit::Replicas).and_then(|it| it.parse().ok()),
            retention_ms: text(Limit::Retention).and_then(|it| it.parse().ok()),
            bytes: text(Limit::Bytes).and_then(|it| it.parse().ok()),
            locked: text(Limit::Locked).into_iter().flat_map(|it| it.split(',')).map(str::to_owned).collect(),
        }
    }

    /// Whether `limit` is set.
    pub const fn has(&self, limit: Limit) -> bool {
        match limit {
            Limit::Partitions => self.partitions.is_some(),
            Limit::Replicas => self.replicas.is_some(),
            Limit::Retention => self.retention_ms.is_some(),
            Limit::Bytes => self.bytes.is_some(),
            Limit::Locked => !self.locked.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_stored_in_one_spelling() {
        for (name, written, stored) in [
            ("partitions", " 100", "100"),
            ("retention", "7d", "604800000"),
            ("retention", "604800000", "604800000"),
            ("bytes", "50GiB", "53687091200"),
            ("locked", "retention.ms, cleanup.policy,", "cleanup.policy,retention.ms"),
        ] {
            assert_eq!(Limit::parse(name).unwrap().stored(written).as_deref(), Ok(stored));
        }
    }

    #[test]
    fn wrong_name_or_value_is_explained() {
        let error = |name, text| Limit::parse(name).and_then(|limit| limit.stored(text)).unwrap_err();
        assert!(error("size", "1").ends_with("partitions, replicas, retention, bytes, locked"));
        assert_eq!(error("retention", "-1"), "retention=-1 is not a time, such as 7d");
        assert_eq!(error("replicas", "1.5"), "replicas=1.5 is not a whole number, such as 3");
        assert!(error("bytes", "18446744073709551615").contains("is not a size"));
        assert!(error("locked", "retention").contains("no setting of topics"));
    }
}
