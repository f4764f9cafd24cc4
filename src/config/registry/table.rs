//! The declarations of keys.
//!
//! A key whose value is a field of a struct is declared with that field, by [`keys!`]. All others are in
//! `broker.txt`, `topic.txt` and `group.txt`, one per line, below headings:
//!
//! ```text
//! [Transactions] no effect: transactions are not implemented
//! transaction.max.timeout.ms = 900000 (int >=1 high) Maximum timeout of a transaction.
//! ```
//!
//! To implement such a key, declare a field for it and delete its line, or move the line below a heading
//! without a reason.
//!
//! A heading states `no effect: REASON` or `refused: REASON` if its keys do not take effect. A key has a
//! name, a default, a type and a description. There is no `=` if Kafka's default is `null`. A broker key
//! without a description takes the description of its topic key. These words can follow the type:
//!
//! - `>=1`, `1..9`, `1..9|-1`: range of a number
//! - `none|ack`: the valid texts, or the valid entries of a list; `any-case=A|B`: the same in any case;
//!   `class=A|B`: built-in Java classes
//! - `not-empty`, `offset-reset`, `throttled-replicas`, `url=SCHEME|SCHEME`: other checks
//! - `high`, `low`: the importance, if it is not medium
//! - `per-broker`, `cluster-wide`: the key can change at run time
//! - `internal`: the key is listed only if it is set
//! - `ketcd`: Kafka has no such key
//! - `ms`, `bytes`: the unit, if the name does not end in it
//! - `from=a,b`: the broker keys that set the value if the topic or group does not, the finest first
//! - `see=a,b`: related keys

use crate::key::{Check, Importance, Key, Kind, Support, Synonym, Unit, Update};
use crate::value::Value;

/// Returns the value of the key with a name.
pub(crate) type Values<'a> = &'a dyn Fn(&str) -> Value;

/// Declares a struct whose fields are the values of keys.
///
/// ```text
/// /// Description of the key.
/// field: Type = "NAME = DEFAULT (TYPE WORDS)", conversion;
/// ```
///
/// Without a conversion, `Type` implements `From<Value>`. A field without a key has a conversion from
/// [`Values`], or is set by other code. `["Heading"]` is above the keys that follow.
macro_rules! keys {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $(
                $([$heading:literal])?
                $(#[doc = $doc:literal])+
                $field:ident: $type:ty $(= $key:literal)? $(, $conversion:expr)?;
            )+
        }
    ) => {
        $(#[$attribute])*
        pub struct $name {
            $(
                $(#[doc = $doc])+
                $(#[doc = concat!("\n\n`", $key, "`")])?
                pub $field: $type,
            )+
        }

        impl $name {
            /// The keys, as in `broker.txt`.
            pub(super) const KEYS: &str =
                concat!($($("[", $heading, "]\n",)? keys!(@line $($key)?; $($doc)+),)+);

            /// Converts the values of the keys.
            pub(crate) fn new(values: super::table::Values<'_>) -> Self {
                Self { $($field: keys!(@value values; $($key)?; $($conversion)?),)+ }
            }
        }

        /// Kafka's defaults.
        impl Default for $name {
            fn default() -> Self {
                Self::new(&super::default_value)
            }
        }
    };
    (@line; $($doc:literal)+) => { "" };
    (@line $key:literal; $($doc:literal)+) => { concat!($key, $($doc,)+ "\n") };
    (@value $values:ident;;) => { Default::default() };
    (@value $values:ident;; $conversion:expr) => { super::table::apply($values, $conversion) };
    (@value $values:ident; $key:literal;) => { $values(super::table::name_of($key)).into() };
    (@value $values:ident; $key:literal; $conversion:expr) => {
        super::table::apply($values(super::table::name_of($key)), $conversion)
    };
}
pub(super) use keys;

/// Calls `function`. This way the compiler can infer the type of a closure's parameter.
pub(super) fn apply<A, T>(argument: A, function: impl FnOnce(A) -> T) -> T {
    function(argument)
}

/// A conversion for fields that depend on several keys: the code that builds the struct sets them.
pub(super) fn set_later<T: Default>(_: Value) -> T {
    T::default()
}

/// The name at the start of a declaration.
pub(super) fn name_of(declaration: &str) -> &str {
    declaration.split(' ').next().unwrap_or_default()
}

/// Reads headings and keys. `update` applies to keys that do not state when they can change.
pub(super) fn read(text: &'static str, update: Update) -> Vec<Key> {
    let mut heading = "";
    let mut tier = Support::Effective;
    let mut keys = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some((title, effect)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
            heading = title;
            tier = match effect.trim_start().split_once(": ") {
                Some(("no effect", reason)) => Support::NoEffect(reason),
                Some(("refused", hint)) => Support::Refused(hint),
                _ => Support::Effective,
            };
        } else {
            let key = read_key(line, update);
            let key = key.unwrap_or_else(|| panic!("this line does not declare a key: {line}"));
            keys.push(Key { heading, tier, ..key });
        }
    }
    keys
}

fn read_key(line: &'static str, update: Update) -> Option<Key> {
    let (head, rest) = line.split_once('(')?;
    let (words, doc) = rest.split_once(')')?;
    let (name, default) = match head.split_once('=') {
        Some((name, default)) => (name.trim_end(), Some(default.trim())),
        None => (head.trim_end(), None),
    };
    let mut words = words.split(' ');
    let mut key = Key {
        name,
        kind: Kind::named(words.next()?)?,
        default,
        check: Check::Any,
        unit: Unit::of(name),
        importance: Importance::Medium,
        update,
        internal: false,
        ketcd: false,
        tier: Support::Effective,
        heading: "",
        doc: doc.trim_start(),
        synonyms: Vec::new(),
        see: Vec::new(),
    };
    words.try_for_each(|word| read_word(&mut key, word))?;
    Some(key)
}

fn read_word(key: &mut Key, word: &'static str) -> Option<()> {
    let (word, value) = word.split_once('=').unwrap_or((word, ""));
    let texts = || value.split('|').collect();
    match word {
        ">" => key.check = Check::AtLeast(value.parse().ok()?),
        "any-case" => key.check = Check::OneOfAnyCase(texts()),
        "class" => key.check = Check::BuiltInClass(texts()),
        "url" => key.check = Check::Url(texts()),
        "not-empty" => match &mut key.check {
            Check::ListOf(_, may_be_empty) => *may_be_empty = false,
            check => *check = Check::NonEmpty,
        },
        "offset-reset" => key.check = Check::OffsetReset,
        "throttled-replicas" => key.check = Check::ThrottledReplicas,
        "high" => key.importance = Importance::High,
        "low" => key.importance = Importance::Low,
        "per-broker" => key.update = Update::PerBroker,
        "cluster-wide" => key.update = Update::ClusterWide,
        "internal" => key.internal = true,
        "ketcd" => key.ketcd = true,
        "ms" => key.unit = Unit::Millis,
        "bytes" => key.unit = Unit::Bytes,
        "from" => key.synonyms = value.split(',').map(|name| synonym(name, key.unit)).collect(),
        "see" => key.see = value.split(',').collect(),
        _ => key.check = range_or_texts(key.kind, word)?,
    }
    Some(())
}

/// Reads `1..9`, `1..9|-1` or `a|b`.
fn range_or_texts(kind: Kind, word: &'static str) -> Option<Check> {
    let Some((least, most)) = word.split_once("..") else {
        let texts = word.contains('|').then(|| word.split('|').collect())?;
        return match kind {
            Kind::String => Some(Check::OneOf(texts)),
            Kind::List => Some(Check::ListOf(texts, true)),
            _ => None,
        };
    };
    if kind == Kind::Double {
        return Some(Check::Fraction(least.parse().ok()?, most.parse().ok()?));
    }
    let least = least.parse().ok()?;
    match most.split_once('|') {
        Some((most, or)) => Some(Check::BetweenOr(least, most.parse().ok()?, or.parse().ok()?)),
        None => Some(Check::Between(least, most.parse().ok()?)),
    }
}

/// The broker key `name` behind a key that counts in `unit`.
fn synonym(name: &'static str, unit: Unit) -> Synonym {
    let factor = match (Unit::of(name).millis(), unit.millis()) {
        (Some(broker), Some(own)) => broker / own,
        _ => 1,
    };
    Synonym { name, factor }
}
