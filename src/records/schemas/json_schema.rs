//! Checks JSON against the common keywords of JSON Schema. Other keywords allow everything.
//!
//! Validating crates have no limit of steps or depth, so a schema with many `$ref` could overflow the broker's stack.

use anyhow::{Context as _, Result, bail, ensure};
use regex::RegexBuilder;
use serde_json::Value;

use super::input::{Budget, Input};
use super::registry::Sources;

/// The most memory of a compiled `pattern`, and what it costs of the budget to compile one.
const PATTERN_BYTES_MAX: usize = 1 << 20;
const PATTERN_WORK: usize = 16 << 10;

/// The files with their names. The schema itself is the last.
pub struct JsonSchema(Vec<(String, Value)>);

impl JsonSchema {
    pub fn parse(sources: &Sources) -> Result<Self> {
        let files = sources.files.iter().map(|(name, text)| Ok((name.clone(), serde_json::from_str(text)?)));
        files.collect::<Result<_>>().map(Self)
    }

    pub fn check(&self, input: Input<'_>) -> Result<()> {
        let file = &self.0.last().context("the schema is empty")?.1;
        Checker { all: self, file }.check(input, file, &mut Budget::default())
    }
}

#[derive(Clone, Copy)]
struct Checker<'a> {
    all: &'a JsonSchema,
    /// The file in which `#` is resolved.
    file: &'a Value,
}

impl Checker<'_> {
    fn check(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<()> {
        budget.descend(input, |budget| {
            ensure!(schema.as_bool() != Some(false), "the schema does not allow it");
            if let Some(reference) = schema.get("$ref").and_then(Value::as_str) {
                return self.reference(input, reference, budget).unwrap_or(Ok(()));
            }

            let value = serde_json::from_str(input.text())?;
            for (keyword, rule) in schema.as_object().into_iter().flatten() {
                budget.spend(rule.as_array().map_or(0, Vec::len))?;
                ensure!(allows(keyword, rule, &value), input.is_not(&format!("{keyword} {rule}")));
            }

            match value {
                Value::Object(_) => self.properties(input, schema, budget)?,
                Value::Array(_) => self.items(input, schema, budget)?,
                Value::String(text) => check_pattern(&text, schema, budget)?,
                _ => {}
            }
            self.combinations(input, schema, budget)
        })
    }

    /// `None` if the reference is not a file of the registry or a JSON pointer.
    fn reference(self, input: Input<'_>, reference: &str, budget: &mut Budget) -> Option<Result<()>> {
        let mut parts = reference.splitn(2, '#');
        let file = match parts.next()? {
            "" => self.file,
            wanted => &self.all.0.iter().find(|(name, _)| name == wanted)?.1,
        };
        let schema = file.pointer(parts.next().unwrap_or_default())?;
        Some(Self { file, ..self }.check(input, schema, budget))
    }

    fn properties(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<()> {
        let fields = input.object()?;
        for name in list(schema, "required").iter().filter_map(Value::as_str) {
            ensure!(fields.contains_key(name), "the field {name:?} is missing");
        }

        let has_patterns = schema.get("patternProperties").is_some();
        let additional = if has_patterns { None } else { schema.get("additionalProperties") };
        for (name, field) in fields {
            if let Some(schema) = schema.get("properties").and_then(|all| all.get(&name)).or(additional) {
                self.check(field, schema, budget).context(name)?;
            }
        }
        Ok(())
    }

    fn items(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<()> {
        for (index, item) in input.array()?.into_iter().enumerate() {
            let own = list(schema, "prefixItems").get(index).or(list(schema, "items").get(index));
            if let Some(schema) = own.or(schema.get("items")) {
                self.check(item, schema, budget).context(index)?;
            }
        }
        Ok(())
    }

    /// `oneOf` counts as `anyOf`, because its choices may differ only in keywords that are not checked.
    fn combinations(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<()> {
        list(schema, "allOf").iter().try_for_each(|part| self.check(input, part, budget))?;
        for keyword in ["anyOf", "oneOf"] {
            let mut result = Ok(());
            for choice in list(schema, keyword) {
                budget.spend(0)?;
                result = self.check(input, choice, budget);
                if result.is_ok() {
                    break;
                }
            }
            result?;
        }
        Ok(())
    }
}

fn list<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    schema.get(keyword).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Decides the keywords that contain no schema.
fn allows(keyword: &str, rule: &Value, value: &Value) -> bool {
    let holds = |measure: Option<f64>, compare: fn(&f64, &f64) -> bool| {
        measure.zip(rule.as_f64()).is_none_or(|(measure, limit)| compare(&measure, &limit))
    };
    let length = || value.as_str().map(|text| text.chars().count() as f64);
    let items = value.as_array().map(|items| items.len() as f64);
    let equals = |other: &Value| {
        other == value || (other.is_f64() || value.is_f64()) && other.as_f64() == value.as_f64()
    };

    match (keyword, rule) {
        ("type", Value::Array(names)) => names.iter().any(|name| has_type(value, name)),
        ("type", name) => has_type(value, name),
        ("enum", Value::Array(choices)) => choices.iter().any(equals),
        ("const", only) => equals(only),
        ("minimum", _) => holds(value.as_f64(), f64::ge),
        ("maximum", _) => holds(value.as_f64(), f64::le),
        ("exclusiveMinimum", _) => holds(value.as_f64(), f64::gt),
        ("exclusiveMaximum", _) => holds(value.as_f64(), f64::lt),
        ("minLength", _) => holds(length(), f64::ge),
        ("maxLength", _) => holds(length(), f64::le),
        ("minItems", _) => holds(items, f64::ge),
        ("maxItems", _) => holds(items, f64::le),
        _ => true,
    }
}

fn has_type(value: &Value, name: &Value) -> bool {
    match name.as_str().unwrap_or_default() {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.as_f64().is_some_and(|number| number.fract() == 0.0),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        _ => true,
    }
}

/// A pattern that the crate does not compile, such as one with a look-ahead, allows everything.
fn check_pattern(text: &str, schema: &Value, budget: &mut Budget) -> Result<()> {
    let Some(pattern) = schema.get("pattern").and_then(Value::as_str) else { return Ok(()) };
    budget.spend(PATTERN_WORK + pattern.len())?;

    match RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build() {
        Ok(compiled) if !compiled.is_match(text) => bail!("it does not match the pattern {pattern}"),
        _ => Ok(()),
    }
}
