//! Checks JSON against a JSON Schema. What is not checked allows everything.
//!
//! Validating crates have no limit of steps or depth, so a schema with many `$ref` could overflow the
//! broker's stack.

use std::cell::Cell;
use std::collections::HashSet;

use anyhow::{Context as _, Result, ensure};
use apache_avro::BigDecimal;
use regex::RegexBuilder;
use serde_json::Value;

use super::input::{Budget, Input};
use super::registry::Sources;

/// The most memory of a compiled `pattern`, and what it costs of the budget to compile one.
const PATTERN_BYTES_MAX: usize = 1 << 20;
const PATTERN_WORK: usize = 16 << 10;
const UNCHECKED: &[&str] = &[
    "format",
    "unevaluatedProperties",
    "unevaluatedItems",
    "minContains",
    "maxContains",
    "$dynamicRef",
    "$recursiveRef",
];

/// The files with their names. The schema itself is the last.
pub struct JsonSchema(Vec<(String, Value)>);

impl JsonSchema {
    pub fn parse(sources: &Sources) -> Result<Self> {
        let files = sources.files.iter().map(|(name, text)| Ok((name.clone(), serde_json::from_str(text)?)));
        files.collect::<Result<_>>().map(Self)
    }

    pub fn check(&self, input: Input<'_>) -> Result<()> {
        let file = &self.0.last().context("the schema is empty")?.1;
        Checker { all: self, file, has_skipped: &Cell::new(false) }.check(input, file, &mut Budget::default())
    }
}

#[derive(Clone, Copy)]
struct Checker<'a> {
    all: &'a JsonSchema,
    /// The file in which `#` is resolved.
    file: &'a Value,
    /// A rule was not checked, so what has passed may still be wrong.
    has_skipped: &'a Cell<bool>,
}

enum Fit {
    Yes,
    Perhaps,
    No(anyhow::Error),
}

impl Checker<'_> {
    fn check(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<()> {
        budget.descend(input, |budget| {
            ensure!(schema.as_bool() != Some(false), "the schema does not allow it");
            if let Some(reference) = schema.get("$ref").and_then(Value::as_str) {
                let result = self.reference(input, reference, budget);
                self.note_skipped(result.is_none());
                return result.unwrap_or(Ok(()));
            }

            let value = serde_json::from_str(input.text())?;
            for (keyword, rule) in schema.as_object().into_iter().flatten() {
                budget.spend(rule.as_array().map_or(0, Vec::len))?;
                self.note_skipped(UNCHECKED.contains(&keyword.as_str()));
                ensure!(allows(keyword, rule, &value), input.is_not(&format!("{keyword} {rule}")));
            }

            match value {
                Value::Object(_) => self.properties(input, schema, budget)?,
                Value::Array(_) => self.items(input, schema, budget)?,
                Value::String(text) => self.pattern(&text, schema, budget)?,
                _ => {}
            }
            self.combinations(input, schema, budget)?;
            self.conditions(input, schema, budget)
        })
    }

    fn note_skipped(self, has_skipped: bool) {
        self.has_skipped.set(self.has_skipped.get() || has_skipped);
    }

    /// Checks a schema that the input need not fit.
    fn attempt(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<Fit> {
        let has_skipped = Cell::new(false);
        let result = Checker { all: self.all, file: self.file, has_skipped: &has_skipped }
            .check(input, schema, budget);
        self.note_skipped(has_skipped.get());
        // The end of the budget must not pass for a misfit.
        budget.spend(0)?;

        Ok(match result {
            Ok(()) if has_skipped.get() => Fit::Perhaps,
            Ok(()) => Fit::Yes,
            Err(error) => Fit::No(error),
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
        let mut required = vec![list(schema, "required")];
        for (name, field) in &fields {
            self.property(name, *field, schema, budget).with_context(|| name.clone())?;
            for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
                match schema.get(keyword).and_then(|all| all.get(name)) {
                    Some(Value::Array(names)) => required.push(names),
                    Some(dependent) => self.check(input, dependent, budget)?,
                    None => {}
                }
            }
        }

        for name in required.into_iter().flatten().filter_map(Value::as_str) {
            budget.spend(0)?;
            ensure!(fields.contains_key(name), "the field {name:?} is missing");
        }
        Ok(())
    }

    fn property(self, name: &str, field: Input<'_>, object: &Value, budget: &mut Budget) -> Result<()> {
        if let Some(names) = object.get("propertyNames") {
            self.check(Input::parse(&serde_json::to_vec(name)?)?, names, budget)?;
        }

        let mut schemas = Vec::from_iter(object.get("properties").and_then(|all| all.get(name)));
        for (pattern, schema) in
            object.get("patternProperties").and_then(Value::as_object).into_iter().flatten()
        {
            match self.matches(pattern, name, budget)? {
                Some(true) => schemas.push(schema),
                Some(false) => {}
                None => schemas.push(&Value::Bool(true)),
            }
        }
        if schemas.is_empty() {
            schemas.extend(object.get("additionalProperties"));
        }
        schemas.into_iter().try_for_each(|schema| self.check(field, schema, budget))
    }

    fn items(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<()> {
        let items = input.array()?;
        let is_tuple = schema.get("items").is_some_and(Value::is_array);
        let first = list(schema, if is_tuple { "items" } else { "prefixItems" });
        let others = schema.get(if is_tuple { "additionalItems" } else { "items" });
        for (index, item) in items.iter().enumerate() {
            if let Some(schema) = first.get(index).or(others) {
                self.check(*item, schema, budget).context(index)?;
            }
        }

        if let Some(wanted) = schema.get("contains")
            && schema.get("minContains").and_then(Value::as_u64) != Some(0)
        {
            ensure!(
                items.iter().any(|item| self.check(*item, wanted, budget).is_ok()),
                "no item fits {wanted}"
            );
        }
        Ok(())
    }

    fn combinations(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<()> {
        list(schema, "allOf").iter().try_for_each(|part| self.check(input, part, budget))?;
        self.count_fitting(input, list(schema, "anyOf"), budget)?;
        ensure!(
            self.count_fitting(input, list(schema, "oneOf"), budget)? <= 1,
            "it fits several choices of oneOf"
        );
        Ok(())
    }

    /// Counts the choices that certainly fit. If no choice can fit, it returns the error of the last choice.
    fn count_fitting(self, input: Input<'_>, choices: &[Value], budget: &mut Budget) -> Result<usize> {
        let fits = choices.iter().map(|choice| self.attempt(input, choice, budget));
        let mut fits = fits.collect::<Result<Vec<_>>>()?;
        if fits.iter().all(|fit| matches!(fit, Fit::No(_)))
            && let Some(Fit::No(error)) = fits.pop()
        {
            return Err(error);
        }
        Ok(fits.iter().filter(|fit| matches!(fit, Fit::Yes)).count())
    }

    fn conditions(self, input: Input<'_>, schema: &Value, budget: &mut Budget) -> Result<()> {
        if let Some(forbidden) = schema.get("not") {
            ensure!(
                !matches!(self.attempt(input, forbidden, budget)?, Fit::Yes),
                "it must not fit {forbidden}"
            );
        }

        let Some(condition) = schema.get("if") else { return Ok(()) };
        let branch = match self.attempt(input, condition, budget)? {
            Fit::Yes => schema.get("then"),
            Fit::No(_) => schema.get("else"),
            Fit::Perhaps => None,
        };
        branch.map_or(Ok(()), |branch| self.check(input, branch, budget))
    }

    fn pattern(self, text: &str, schema: &Value, budget: &mut Budget) -> Result<()> {
        let Some(pattern) = schema.get("pattern").and_then(Value::as_str) else { return Ok(()) };
        ensure!(
            self.matches(pattern, text, budget)? != Some(false),
            "it does not match the pattern {pattern}"
        );
        Ok(())
    }

    /// `None` for a pattern that the crate does not compile, such as one with a look-ahead.
    fn matches(self, pattern: &str, text: &str, budget: &mut Budget) -> Result<Option<bool>> {
        budget.spend(PATTERN_WORK + pattern.len() + text.len())?;
        let compiled = RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build().ok();
        self.note_skipped(compiled.is_none());
        Ok(compiled.map(|compiled| compiled.is_match(text)))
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
    let fields = value.as_object().map(|fields| fields.len() as f64);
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
        ("minProperties", _) => holds(fields, f64::ge),
        ("maxProperties", _) => holds(fields, f64::le),
        ("multipleOf", _) => is_multiple(value, rule).unwrap_or(true),
        ("uniqueItems", Value::Bool(true)) => {
            value.as_array().is_none_or(|items| items.iter().collect::<HashSet<_>>().len() == items.len())
        }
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

/// It divides decimals, because as floats 0.07 is no multiple of 0.01. `None` if the rule does not apply.
fn is_multiple(value: &Value, step: &Value) -> Option<bool> {
    let decimal = |number: &Value| number.as_number()?.to_string().parse::<BigDecimal>().ok();
    let zero = BigDecimal::default();
    let step = decimal(step).filter(|step| *step > zero)?;
    Some(decimal(value)? % step == zero)
}
