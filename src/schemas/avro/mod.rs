//! Avro. Unions are shown without a wrapper, and logical types as people write them.

mod from_json;
mod names;
mod times;

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{NamesRef, ResolvedSchema};
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{BigDecimal, Schema, util};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use serde_json::json;

use self::from_json::Reader;
use super::NAME_BYTES_MAX;
use super::input::{Budget, Input};
use super::json::{DEPTH_MAX, JsonWriter};
use super::registry::{Purpose, Sources};

/// The most memory for the values of a record. Items such as nulls have no bytes, so the record's size is no
/// limit.
const MEMORY_MAX: usize = 16 << 20;
/// The most JSON values of a schema. The parser copies each type once for every record around it.
const PARTS_MAX: usize = 30_000;
/// The attributes that decoding needs. Without the others, the parser does not refuse a default that Java's
/// has accepted.
const ATTRIBUTES: &[&str] = &[
    "type",
    "name",
    "namespace",
    "fields",
    "symbols",
    "items",
    "values",
    "size",
    "logicalType",
    "precision",
    "scale",
];
/// The attribute that has the text of a default, where the parser does not check it.
const DEFAULT: &str = "ketcd_default";

/// A record with a field for each reference and a last one for the schema itself, so that each can use the
/// names of those before it.
pub struct AvroSchema(Schema);

impl AvroSchema {
    pub fn parse(sources: &Sources) -> Result<Self> {
        // These limits hold for the process. For the crate, a union and a reference are levels too.
        util::max_allocation_bytes(MEMORY_MAX);
        util::max_decode_recursion_depth(4 * DEPTH_MAX);
        names::allow_all();

        let mut fields = Vec::new();
        let mut parts = 0;
        for (index, (_, text)) in sources.files.iter().enumerate() {
            let mut schema = serde_json::from_str(text)?;
            reduce(&mut schema, sources.purpose, &mut parts)?;
            fields.push(json!({ "name": format!("file{index}"), "type": schema }));
        }
        let all = json!({ "type": "record", "name": "ketcd_files", "fields": fields });
        Ok(Self(Schema::parse_str(&all.to_string())?))
    }

    pub fn decode(&self, mut payload: &[u8], json: &mut JsonWriter) -> Result<()> {
        let schema = self.root()?;
        // Confluent's serializers write bytes alone without their length.
        if matches!(schema, Schema::Bytes) {
            return json.bytes(payload);
        }

        let resolved = ResolvedSchema::new(&self.0)?;
        let reader =
            GenericDatumReader::builder(schema).resolved_writer_schemata(resolved.clone()).build()?;
        let value = reader.read_value(&mut payload)?;
        ensure!(payload.is_empty(), "{} bytes are left after the value", payload.len());
        write(&value, schema, resolved.get_names(), json)
    }

    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>> {
        let schema = self.root()?;
        let resolved = ResolvedSchema::new(&self.0)?;
        let reader = Reader { names: resolved.get_names(), is_default: false };
        let value = match schema {
            Schema::Bytes => return Input::parse(json)?.bytes(),
            // People type a key without quotes.
            Schema::String if !json.starts_with(b"\"") => Value::String(str::from_utf8(json)?.to_owned()),
            _ => reader.read(Input::parse(json)?, schema, &mut Budget::default())?,
        };

        let writer =
            GenericDatumWriter::builder(schema).resolved_schemata(resolved).validate(false).build()?;
        Ok(writer.write_value_to_vec(value)?)
    }

    fn root(&self) -> Result<&Schema> {
        let Schema::Record(files) = &self.0 else { bail!("the schema is empty") };
        Ok(&files.fields.last().context("the schema is empty")?.schema)
    }
}

/// Removes what the purpose does not need, and checks the limits.
fn reduce(schema: &mut serde_json::Value, purpose: Purpose, parts: &mut usize) -> Result<()> {
    *parts += 1;
    ensure!(*parts <= PARTS_MAX, "it has more than {PARTS_MAX} parts");
    match schema {
        serde_json::Value::String(name) => ensure!(name.len() <= NAME_BYTES_MAX, "a name is too long"),
        serde_json::Value::Array(items) => {
            items.iter_mut().try_for_each(|item| reduce(item, purpose, parts))?
        }
        serde_json::Value::Object(attributes) => {
            match attributes.get("type").and_then(|kind| kind.as_str()) {
                // A string is readable as it is, and the crate would refuse one that is marked as a UUID and
                // is none.
                Some("string") if purpose == Purpose::Decoding => {
                    attributes.remove("logicalType");
                }
                Some("error") if attributes.contains_key("fields") => {
                    attributes.insert("type".to_owned(), json!("record"));
                }
                _ => {}
            }

            let default = attributes.remove("default");
            attributes.retain(|key, _| ATTRIBUTES.contains(&key.as_str()));
            attributes.values_mut().try_for_each(|value| reduce(value, purpose, parts))?;
            if let Some(default) = default
                && purpose == Purpose::Encoding
            {
                attributes.insert(DEFAULT.to_owned(), json!(default.to_string()));
            }
        }
        _ => {}
    }
    Ok(())
}

/// The schema goes along with the value, because only it has the scale of a decimal.
fn write(value: &Value, schema: &Schema, names: &NamesRef, json: &mut JsonWriter) -> Result<()> {
    match (value, schema) {
        (_, Schema::Ref { name }) => write(value, names.get(name).context("a type is unknown")?, names, json),
        (Value::Union(index, value), Schema::Union(union)) => {
            write(value, union.variants().get(*index as usize).context("a type is unknown")?, names, json)
        }
        (Value::Record(values), Schema::Record(record)) => json.object(|json| {
            let mut fields = values.iter().zip(&record.fields);
            fields.try_for_each(|((name, value), field)| write(value, &field.schema, names, json.key(name)?))
        }),
        (Value::Array(items), Schema::Array(array)) => {
            json.array(|json| items.iter().try_for_each(|item| write(item, &array.items, names, json)))
        }
        (Value::Map(entries), Schema::Map(map)) => json.object(|json| {
            let mut sorted = BTreeMap::from_iter(entries).into_iter();
            sorted.try_for_each(|(key, value)| write(value, &map.types, names, json.key(key)?))
        }),
        (Value::Decimal(digits), Schema::Decimal(decimal)) => {
            json.decimal(&BigDecimal::new(digits.clone().into(), decimal.scale.try_into()?))
        }
        _ => write_scalar(value, json),
    }
}

fn write_scalar(value: &Value, json: &mut JsonWriter) -> Result<()> {
    use SignedDuration as Since;
    let instant = |time: DateTime| format!("{time}Z");
    let local = |time: DateTime| time.to_string();
    let date = |time: DateTime| time.date().to_string();
    let clock = |time: DateTime| time.time().to_string();
    match value {
        Value::Null => json.value(()),
        Value::Boolean(value) => json.value(value),
        Value::Int(number) => json.value(number),
        Value::Long(number) => json.value(number),
        Value::Float(number) => json.float(*number),
        Value::Double(number) => json.float(*number),
        Value::BigDecimal(number) => json.decimal(number),
        Value::String(text) | Value::Enum(_, text) => json.value(text),
        Value::Bytes(bytes) | Value::Fixed(_, bytes) => json.bytes(bytes),
        Value::Uuid(id) => json.value(id),
        Value::Date(days) => write_time((*days).into(), |days| Since::from_hours(24 * days), date, json),
        Value::TimeMillis(count) => write_time((*count).into(), Since::from_millis, clock, json),
        Value::TimeMicros(count) => write_time(*count, Since::from_micros, clock, json),
        Value::TimestampMillis(count) => write_time(*count, Since::from_millis, instant, json),
        Value::TimestampMicros(count) => write_time(*count, Since::from_micros, instant, json),
        Value::TimestampNanos(count) => write_time(*count, Since::from_nanos, instant, json),
        Value::LocalTimestampMillis(count) => write_time(*count, Since::from_millis, local, json),
        Value::LocalTimestampMicros(count) => write_time(*count, Since::from_micros, local, json),
        Value::LocalTimestampNanos(count) => write_time(*count, Since::from_nanos, local, json),
        Value::Duration(span) => {
            let [months, days, millis]: [u32; 3] =
                [span.months().into(), span.days().into(), span.millis().into()];
            json.value(format_args!("P{months}M{days}DT{}.{:03}S", millis / 1000, millis % 1000))
        }
        _ => bail!("a value does not have the type of its schema"),
    }
}

/// A time beyond the year 9999, which some programs write for "never", stays a number.
fn write_time(
    count: i64,
    since_epoch: fn(i64) -> SignedDuration,
    text: fn(DateTime) -> String,
    json: &mut JsonWriter,
) -> Result<()> {
    match times::EPOCH.checked_add(since_epoch(count)) {
        Ok(time) => json.value(text(time)),
        Err(_) => json.value(count),
    }
}
