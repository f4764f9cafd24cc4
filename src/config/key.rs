//! A configuration key and its properties.

use std::fmt;

use ketcd_base::types::enumeration;
use ketcd_base::types::text::{HIDDEN, url_without_secrets};

enumeration! {
    /// The type of a value, like Kafka's `ConfigDef.Type`. The numbers are the codes of
    /// `DescribeConfigsResponse.ConfigType`.
    pub enum Kind {
        /// `true` or `false`.
        Boolean = 1 => "boolean",
        /// Any text.
        String = 2 => "string",
        /// 32 bits, signed.
        Int = 3 => "int",
        /// 16 bits, signed.
        Short = 4 => "short",
        /// 64 bits, signed.
        Long = 5 => "long",
        /// A floating point number.
        Double = 6 => "double",
        /// Texts separated by commas.
        List = 7 => "list",
        /// The name of a Java class.
        Class = 8 => "class",
        /// A secret text, which is never shown.
        Password = 9 => "password",
    }
}

impl Kind {
    /// Whether values are numbers.
    pub const fn is_number(self) -> bool {
        matches!(self, Self::Int | Self::Short | Self::Long | Self::Double)
    }
}

/// The valid values of a key, besides its type. These are Kafka's validators.
#[derive(Debug, Clone, PartialEq)]
pub enum Check {
    /// Every value of the type. A list may be empty, but has no empty and no repeated entry.
    Any,
    /// A number not below this.
    AtLeast(i64),
    /// A number from the first to the second, both included.
    Between(i64, i64),
    /// A number from the first to the second, both included, or the third.
    BetweenOr(i64, i64, i64),
    /// A fraction from the first to the second, both included.
    Fraction(f64, f64),
    /// One of these texts.
    OneOf(Vec<&'static str>),
    /// One of these texts, in any case.
    OneOfAnyCase(Vec<&'static str>),
    /// One of these Java classes, which are built in. Their package may be omitted.
    BuiltInClass(Vec<&'static str>),
    /// A list of these entries, each at most once. The flag: it may be empty.
    ListOf(Vec<&'static str>, bool),
    /// A list or a text that is not empty.
    NonEmpty,
    /// `partition:broker` pairs, or `*`.
    ThrottledReplicas,
    /// A value of `share.auto.offset.reset`.
    OffsetReset,
    /// Nothing, or a URL with one of these schemes and without credentials.
    Url(Vec<&'static str>),
}

impl fmt::Display for Check {
    /// The rule as the end of a sentence that starts with "must be".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("of its type"),
            Self::AtLeast(least) => write!(f, "at least {least}"),
            Self::Between(least, most) => write!(f, "from {least} to {most}"),
            Self::BetweenOr(least, most, or) => write!(f, "from {least} to {most}, or {or}"),
            Self::Fraction(least, most) => write!(f, "from {least} to {most}"),
            Self::OneOf(texts) | Self::OneOfAnyCase(texts) => write!(f, "one of {}", texts.join(", ")),
            Self::BuiltInClass(texts) => {
                write!(f, "one of {}: others would need a JVM, which ketcd does not have", texts.join(", "))
            }
            Self::ListOf(texts, _) => write!(f, "a list of {}, each at most once", texts.join(", ")),
            Self::Url(schemes) => write!(f, "a URL that begins with {}://", schemes.join(":// or ")),
            Self::NonEmpty => f.write_str("not empty"),
            Self::OffsetReset => f.write_str("earliest, latest, or by_duration: and a duration such as PT1H"),
            Self::ThrottledReplicas => f.write_str("* or a list of partition:broker pairs"),
        }
    }
}

/// The name of a Java class without its package.
pub fn short_class(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

enumeration! {
    /// What a number counts. Values may then have a unit: `7d`, `1GiB`.
    pub enum Unit {
        /// A plain number.
        None => "",
        /// Milliseconds.
        Millis => "milliseconds",
        Seconds => "seconds",
        Minutes => "minutes",
        Hours => "hours",
        Bytes => "bytes",
    }
}

impl Unit {
    /// Returns the unit at the end of a key's name, as Kafka names its keys (`log.retention.ms`,
    /// `fetch.max.bytes`).
    pub(super) fn of(name: &str) -> Self {
        match name.rsplit('.').next() {
            Some("ms") => Self::Millis,
            Some("seconds") => Self::Seconds,
            Some("minutes") => Self::Minutes,
            Some("hours") => Self::Hours,
            Some("bytes") => Self::Bytes,
            _ => Self::None,
        }
    }

    /// Length of one unit of time, in milliseconds; `None` if this is not a time.
    pub const fn millis(self) -> Option<i64> {
        match self {
            Self::Millis => Some(1),
            Self::Seconds => Some(1000),
            Self::Minutes => Some(60_000),
            Self::Hours => Some(3_600_000),
            Self::None | Self::Bytes => None,
        }
    }
}

/// Importance of a key, as Kafka's `ConfigDef.Importance`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Importance {
    /// Every user should know it.
    High,
    /// Most keys.
    Medium,
    /// For special cases.
    Low,
}

/// When a key may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// Only by a restart.
    ReadOnly,
    /// At run time, for one broker at a time.
    PerBroker,
    /// At run time, for one broker or for all.
    ClusterWide,
    /// At run time, for one topic.
    Topic,
    /// At run time, for one group.
    Group,
}

/// How far ketcd supports a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The key takes effect.
    Effective,
    /// The key is accepted without effect. The reason is logged once at start.
    NoEffect(&'static str),
    /// A value other than the default is an error, because ignoring it would be dangerous. The text states
    /// what to do instead.
    Refused(&'static str),
}

/// One configuration key.
#[derive(Debug, Clone, PartialEq)]
pub struct Key {
    /// Kafka's dotted name.
    pub name: &'static str,
    /// Type of the value.
    pub kind: Kind,
    /// Default in Kafka's text form; `None` where Kafka has none (`null`).
    pub default: Option<&'static str>,
    /// Valid values.
    pub check: Check,
    /// What a number counts.
    pub unit: Unit,
    /// Importance for users.
    pub importance: Importance,
    /// When it may change.
    pub update: Update,
    /// Not listed by DescribeConfigs unless it is set, like Kafka's internal keys.
    pub internal: bool,
    /// Whether only ketcd has this key, not Kafka.
    pub ketcd: bool,
    /// What ketcd does with it.
    pub tier: Support,
    /// Heading above the key in `config/ketcd.toml`.
    pub heading: &'static str,
    /// Description for users.
    pub doc: &'static str,
    /// For a key of topics or groups: the broker keys that set its value if the topic or group does not,
    /// finest first.
    pub synonyms: Vec<Synonym>,
    /// Related keys.
    pub see: Vec<&'static str>,
}

/// The broker key behind a key of topics or groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Synonym {
    /// Name of the broker key.
    pub name: &'static str,
    /// The factor that converts the broker key's unit to the unit of the topic key or group key, for example
    /// 3,600,000 from hours to milliseconds.
    pub factor: i64,
}

impl Key {
    /// Whether the value is a secret.
    pub const fn sensitive(&self) -> bool {
        matches!(self.kind, Kind::Password)
    }

    /// Returns `text`, a value of this key, without the secrets in it.
    pub fn shown(&self, text: &str) -> String {
        if self.sensitive() {
            HIDDEN.to_owned()
        } else if [".url", ".endpoint", ".endpoints"].iter().any(|end| self.name.ends_with(end)) {
            url_without_secrets(text)
        } else {
            text.to_owned()
        }
    }

    /// Whether setting the key changes anything.
    pub const fn takes_effect(&self) -> bool {
        matches!(self.tier, Support::Effective)
    }
}
