//! Splits a text of YAML or JSON into documents.
//!
//! A key that appears twice is reported with its document instead of failing the text, because it matters
//! only in a document that is used.

use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use serde_saphyr::{DuplicateKeyPolicy, UserMessageFormatter};

/// A document, or a value in one.
#[derive(Debug, Default)]
pub struct Parsed {
    /// Of a key that appears twice, it has the first value.
    pub value: Value,
    pub duplicates: Vec<Duplicate>,
}

/// A key that is repeated in its mapping.
#[derive(Debug)]
pub struct Duplicate {
    pub path: Vec<String>,
    pub value: Value,
}

/// Returns the documents in a text. Each item of a `List`, as `kubectl get` prints it, counts as a separate
/// document.
pub fn split(text: &str) -> Result<Vec<Parsed>, String> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_documents: 1_000_000,
            max_events: 50_000_000,
            max_nodes: 20_000_000,
            enforce_alias_anchor_ratio: false,
        },
        // `no` and `007` are read as strings, because they can be names.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        // A line near the error may have a secret.
        with_snippet: false,
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
    };
    let documents: Vec<Parsed> =
        serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
            format!("it is not YAML or JSON: {}", error.render_with_formatter(&UserMessageFormatter))
        })?;
    Ok(documents.into_iter().flat_map(Parsed::items).collect())
}

impl Parsed {
    /// The documents of a list, or else the document itself. A list with a duplicate key of its own stays
    /// whole, and is refused later.
    fn items(mut self) -> Vec<Self> {
        if self.value.is_null() {
            return Vec::new();
        }
        let is_list =
            self.value.get("kind").and_then(Value::as_str).is_some_and(|kind| kind.ends_with("List"))
                && self.duplicates.iter().all(|duplicate| duplicate.path.len() > 1);
        let mut items: Vec<Self> = match self.value.get_mut("items") {
            Some(Value::Array(items)) if is_list => items.drain(..).map(Self::from).collect(),
            Some(Value::Null) if is_list => Vec::new(),
            _ => return vec![self],
        };
        for Duplicate { path, value } in self.duplicates {
            if let [field, index, below @ ..] = path.as_slice()
                && field == "items"
                && let Some(item) = index.parse().ok().and_then(|index: usize| items.get_mut(index))
            {
                item.duplicates.push(Duplicate { path: below.to_vec(), value });
            }
        }
        items.into_iter().flat_map(Self::items).collect()
    }

    /// Returns the value, and hands its duplicates to its parent, in which it has the key or index `step`.
    fn below(self, step: &impl ToString, duplicates: &mut Vec<Duplicate>) -> Value {
        for mut duplicate in self.duplicates {
            duplicate.path.insert(0, step.to_string());
            duplicates.push(duplicate);
        }
        self.value
    }
}

impl From<Value> for Parsed {
    fn from(value: Value) -> Self {
        Self { value, duplicates: Vec::new() }
    }
}

impl<'de> Deserialize<'de> for Parsed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ParsedVisitor)
    }
}

struct ParsedVisitor;

impl<'de> Visitor<'de> for ParsedVisitor {
    type Value = Parsed;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number, a list or a mapping")
    }

    fn visit_unit<E>(self) -> Result<Parsed, E> {
        Ok(Parsed::default())
    }

    fn visit_none<E>(self) -> Result<Parsed, E> {
        Ok(Parsed::default())
    }

    fn visit_bool<E>(self, value: bool) -> Result<Parsed, E> {
        Ok(Value::from(value).into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Parsed, E> {
        Ok(Value::from(value).into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Parsed, E> {
        Ok(Value::from(value).into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Parsed, E> {
        Ok(Value::from(value).into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Parsed, E> {
        Ok(Value::from(value).into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Parsed, A::Error> {
        let mut items = Vec::new();
        let mut duplicates = Vec::new();
        while let Some(item) = access.next_element::<Parsed>()? {
            items.push(item.below(&items.len(), &mut duplicates));
        }
        Ok(Parsed { value: Value::Array(items), duplicates })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Parsed, A::Error> {
        let mut fields = Map::new();
        let mut duplicates = Vec::new();
        while let Some((key, field)) = access.next_entry::<String, Parsed>()? {
            if fields.contains_key(&key) {
                duplicates.push(Duplicate { path: vec![key], value: field.value });
            } else {
                let value = field.below(&key, &mut duplicates);
                fields.insert(key, value);
            }
        }
        Ok(Parsed { value: Value::Object(fields), duplicates })
    }
}
