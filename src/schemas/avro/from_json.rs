//! Makes an Avro value of the JSON that decoding shows. The crate's own conversion drops unknown fields and
//! reads no logical types.

use anyhow::{Context as _, Result, bail, ensure};
use apache_avro::schema::{
    DecimalSchema, InnerDecimalSchema, NamesRef, RecordField, RecordSchema, SchemaKind,
};
use apache_avro::types::Value;
use apache_avro::{Decimal, Schema};

use super::DEFAULT;
use super::times::{self, DAY, MICRO, MILLI, NANO, TimeKind};
use crate::input::{Budget, Input};
use crate::json::DECIMAL_MAX;

#[derive(Clone, Copy)]
pub struct Reader<'a> {
    pub names: &'a NamesRef<'a>,
    /// The JSON is a default of the schema. There, bytes and decimals are strings with a character for each
    /// byte.
    pub is_default: bool,
}

impl Reader<'_> {
    pub fn read(self, input: Input<'_>, schema: &Schema, budget: &mut Budget) -> Result<Value> {
        budget.descend(input, |budget| match schema {
            Schema::Ref { name } => {
                self.read(input, self.names.get(name).context("a type is unknown")?, budget)
            }
            Schema::Union(union) => self.union(input, union.variants(), budget),
            Schema::Record(record) => self.record(input, record, budget),
            Schema::Array(array) => {
                let items = input.array()?.into_iter().enumerate();
                let items = items.map(|(index, item)| self.read(item, &array.items, budget).context(index));
                items.collect::<Result<_>>().map(Value::Array)
            }
            Schema::Map(map) => {
                let entries = input.object()?.into_iter();
                let entries = entries.map(|(key, value)| {
                    Ok((key.clone(), self.read(value, &map.types, budget).context(key)?))
                });
                entries.collect::<Result<_>>().map(Value::Map)
            }
            Schema::Decimal(decimal) => self.decimal(input, decimal, budget),
            _ => self.scalar(input, schema),
        })
    }

    fn record(self, input: Input<'_>, record: &RecordSchema, budget: &mut Budget) -> Result<Value> {
        let given = input.object()?;
        if let Some(unknown) = given.keys().find(|name| !record.lookup.contains_key(*name)) {
            bail!("{} has no field {unknown:?}", record.name.name());
        }

        let mut values = Vec::new();
        for field in &record.fields {
            budget.spend(field.name.len())?;
            let value = match given.get(&field.name) {
                Some(value) => self.read(*value, &field.schema, budget),
                None => self.default_of(field, budget),
            };
            values.push((field.name.clone(), value.with_context(|| field.name.clone())?));
        }
        Ok(Value::Record(values))
    }

    fn default_of(self, field: &RecordField, budget: &mut Budget) -> Result<Value> {
        let default = field.custom_attributes.get(DEFAULT).and_then(|text| text.as_str());
        let default = Input::parse(default.context("the field is missing, and has no default")?.as_bytes())?;
        Self { is_default: true, ..self }.read(default, &field.schema, budget).context("its default")
    }

    /// Chooses the type that fits best. Avro's own JSON, such as `{"string": "a"}`, names one.
    fn union(self, input: Input<'_>, variants: &[Schema], budget: &mut Budget) -> Result<Value> {
        let mut fitting = Vec::new();
        let mut error = input.is_not("null");
        for (index, variant) in (0..).zip(variants) {
            budget.spend(0)?;
            match self.read(input, variant, budget) {
                Ok(value) if self.is_default => return Ok(Value::Union(index, Box::new(value))),
                Ok(value) => fitting.push(Fit { index, variant, value }),
                Err(_) if matches!(variant, Schema::Null) => {}
                Err(other) => error = other,
            }
        }

        if let Some(best) = best_of(fitting, input)? {
            return Ok(Value::Union(best.index, Box::new(best.value)));
        }
        self.wrapped(input, variants, budget).unwrap_or(Err(error))
    }

    /// `None` unless the input is an object whose only field has the name of a variant.
    fn wrapped(self, input: Input<'_>, variants: &[Schema], budget: &mut Budget) -> Option<Result<Value>> {
        let wrapper = input.object().ok().filter(|fields| fields.len() == 1)?;
        (0..).zip(variants).find_map(|(index, variant)| {
            let value = self.read(*wrapper.get(&name_of(variant))?, variant, budget);
            Some(value.map(|value| Value::Union(index, Box::new(value))))
        })
    }

    fn scalar(self, input: Input<'_>, schema: &Schema) -> Result<Value> {
        Ok(match schema {
            Schema::Null if input.is_null() => Value::Null,
            Schema::Boolean => Value::Boolean(input.literal("true or false")?),
            Schema::Int => Value::Int(input.literal("an int")?),
            Schema::Long => Value::Long(input.literal("a long")?),
            Schema::Float => Value::Float(input.float()?),
            Schema::Double => Value::Double(input.float()?),
            Schema::String => Value::String(input.string()?),
            Schema::Bytes => Value::Bytes(self.bytes(input)?),
            Schema::Fixed(fixed) => {
                let bytes = self.bytes(input)?;
                ensure!(bytes.len() == fixed.size, input.is_not(&format!("{} bytes", fixed.size)));
                Value::Fixed(fixed.size, bytes)
            }
            Schema::Enum(known) => {
                let symbol = input.string()?;
                let index = known.symbols.iter().position(|one| *one == symbol);
                let index = index.ok_or_else(|| input.is_not(&known.symbols.join(" or ")))?;
                Value::Enum(index.try_into()?, symbol)
            }
            Schema::BigDecimal => Value::BigDecimal(input.decimal()?),
            Schema::Uuid(_) => Value::Uuid(input.unquoted("a UUID")?),
            Schema::Date => Value::Date(TimeKind::Date.count(input, DAY)?),
            Schema::TimeMillis => Value::TimeMillis(TimeKind::TimeOfDay.count(input, MILLI)?),
            Schema::TimeMicros => Value::TimeMicros(TimeKind::TimeOfDay.count(input, MICRO)?),
            Schema::TimestampMillis => Value::TimestampMillis(TimeKind::Instant.count(input, MILLI)?),
            Schema::TimestampMicros => Value::TimestampMicros(TimeKind::Instant.count(input, MICRO)?),
            Schema::TimestampNanos => Value::TimestampNanos(TimeKind::Instant.count(input, NANO)?),
            Schema::LocalTimestampMillis => Value::LocalTimestampMillis(TimeKind::Local.count(input, MILLI)?),
            Schema::LocalTimestampMicros => Value::LocalTimestampMicros(TimeKind::Local.count(input, MICRO)?),
            Schema::LocalTimestampNanos => Value::LocalTimestampNanos(TimeKind::Local.count(input, NANO)?),
            Schema::Duration(_) => {
                let duration = times::duration(&input.string()?);
                Value::Duration(duration.ok_or_else(|| input.is_not("a duration like P1M2DT0.003S"))?)
            }
            _ => return Err(input.is_not(&name_of(schema))),
        })
    }

    fn bytes(self, input: Input<'_>) -> Result<Vec<u8>> {
        if !self.is_default {
            return input.bytes();
        }
        Ok(input.string()?.chars().map(u8::try_from).collect::<Result<_, _>>()?)
    }

    fn decimal(self, input: Input<'_>, schema: &DecimalSchema, budget: &mut Budget) -> Result<Value> {
        ensure!(schema.scale as u64 <= DECIMAL_MAX, "a decimal has too many digits");
        if let InnerDecimalSchema::Fixed(fixed) = &schema.inner {
            ensure!(fixed.size as u64 <= DECIMAL_MAX, "a decimal has too many digits");
            budget.spend(fixed.size)?;
        }
        if self.is_default {
            return Ok(Value::Decimal(Decimal::new(self.bytes(input)?)?));
        }

        let number = input.decimal()?;
        let scaled = number.with_scale(schema.scale.try_into()?);
        if scaled != number || scaled.digits() > schema.precision.get() as u64 {
            return Err(input.is_not(&format!(
                "at most {} digits, {} of them after the point",
                schema.precision, schema.scale
            )));
        }
        Ok(Value::Decimal(Decimal::new(scaled.as_bigint_and_scale().0.to_signed_bytes_be())?))
    }
}

/// A variant of a union that can hold the input.
struct Fit<'a> {
    index: u32,
    variant: &'a Schema,
    value: Value,
}

/// Two records with the same fields, such as `Created` and `Deleted`, mean different things. So neither is
/// guessed.
fn best_of<'a>(mut fitting: Vec<Fit<'a>>, input: Input<'_>) -> Result<Option<Fit<'a>>> {
    if fitting.len() < 2 {
        return Ok(fitting.pop());
    }

    let given_fields = input.object().map_or(0, |fields| fields.len());
    let rank = |fit: &Fit<'_>| match &fit.value {
        Value::Record(fields) => u8::from(fields.len() != given_fields),
        Value::Double(_) | Value::Bytes(_) | Value::Fixed(..) | Value::Map(_) => 2,
        Value::Float(_) => 3,
        Value::Decimal(_) | Value::BigDecimal(_) if !input.is_string() => 4,
        _ => 0,
    };
    fitting.sort_by_key(rank);

    if let [first, second, ..] = fitting.as_slice()
        && matches!(first.value, Value::Record(_))
        && rank(first) == rank(second)
    {
        let name = name_of(first.variant);
        bail!("both {name} and {} fit: choose one, as in {{{name:?}: {{...}}}}", name_of(second.variant));
    }
    Ok(fitting.into_iter().next())
}

/// The name of a variant in Avro's JSON, where a logical type has the name of the type that stores it.
fn name_of(schema: &Schema) -> String {
    if let Some(name) = schema.name() {
        return name.fullname(None);
    }

    let kind = match SchemaKind::from(schema) {
        SchemaKind::Date | SchemaKind::TimeMillis => SchemaKind::Int,
        SchemaKind::Decimal | SchemaKind::BigDecimal => SchemaKind::Bytes,
        SchemaKind::Uuid => SchemaKind::String,
        SchemaKind::TimeMicros
        | SchemaKind::TimestampMillis
        | SchemaKind::TimestampMicros
        | SchemaKind::TimestampNanos
        | SchemaKind::LocalTimestampMillis
        | SchemaKind::LocalTimestampMicros
        | SchemaKind::LocalTimestampNanos => SchemaKind::Long,
        other => other,
    };
    format!("{kind:?}").to_lowercase()
}
