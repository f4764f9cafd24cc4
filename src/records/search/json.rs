//! JSON that is taken apart level by level. Unlike [`serde_json::Value`], it keeps all digits of a number.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// Deeper values are not taken apart, so that a record cannot exhaust the stack.
const DEPTH_MAX: u8 = 32;

/// One valid value, as it is written.
#[derive(Debug, Clone, Copy)]
pub struct Json<'a> {
    pub text: &'a str,
    depth: u8,
}

/// The outermost level of a value.
pub enum Shape<'a> {
    Object(Vec<(String, Json<'a>)>),
    Array(Vec<Json<'a>>),
    String(String),
    /// A number, `true`, `false` or `null`, or a value that is too deep.
    Literal,
}

impl<'a> Json<'a> {
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        Some(Self { text: serde_json::from_slice::<&RawValue>(bytes).ok()?.get(), depth: 0 })
    }

    pub fn shape(self) -> Shape<'a> {
        let inner = |value: &'a RawValue| Self { text: value.get(), depth: self.depth + 1 };
        let shape = match self.text.chars().next().filter(|_| self.depth < DEPTH_MAX) {
            Some('{') => serde_json::from_str(self.text).map(|fields: BTreeMap<String, _>| {
                Shape::Object(fields.into_iter().map(|(name, field)| (name, inner(field))).collect())
            }),
            Some('[') => serde_json::from_str(self.text)
                .map(|items: Vec<_>| Shape::Array(items.into_iter().map(inner).collect())),
            Some('"') => serde_json::from_str(self.text).map(Shape::String),
            _ => Ok(Shape::Literal),
        };
        shape.unwrap_or(Shape::Literal)
    }
}

/// Whether two texts are the same number, such as `1.50` and `15e-1`. A float has too few digits to decide
/// that alone.
pub fn is_same_number(a: &str, b: &str) -> bool {
    let value = |text: &str| text.parse::<serde_json::Number>().ok()?.as_f64();
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    value(a).is_some_and(|first| Some(first) == value(b)) && digits(a) == digits(b)
}
