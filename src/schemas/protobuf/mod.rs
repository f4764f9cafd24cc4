//! Protobuf. Fields have the names and the order of the schema; one without presence is also shown if it has
//! its default.

mod built_in;
mod editions;
mod files;
mod from_json;
mod indexes;
mod names;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use apache_avro::{BigDecimal, Decimal};
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{
    DynamicMessage, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, SerializeOptions,
    Value,
};

use self::indexes::MapEntries;
use super::input::{Budget, Input};
use super::json::{DEPTH_MAX, JsonWriter};
use super::registry::Sources;

/// The most memory for the values of a record.
const MEMORY_MAX: usize = 32 << 20;
/// About what the crate allocates for a message with a field.
const MESSAGE_BYTES: usize = 800;

const ANY: &str = "google.protobuf.Any";
const DECIMAL: &str = "confluent.type.Decimal";

pub struct ProtobufSchema {
    file: FileDescriptor,
    /// How the serializer that has registered the file in this form counts.
    map_entries: MapEntries,
    edition: Option<String>,
}

impl ProtobufSchema {
    pub fn parse(sources: &Sources) -> Result<Self> {
        files::compile(sources)
    }

    pub fn decode(&self, payload: &[u8], json: &mut JsonWriter) -> Result<()> {
        let mut writer = MessageWriter { memory: 0 };
        let mut read = |map_entries| {
            let mut rest = payload;
            let descriptor = indexes::read(&self.file, map_entries, &mut rest)?;
            writer.read(descriptor, rest)
        };

        let message = read(self.map_entries).or_else(|error| read(self.map_entries.other()).or(Err(error)));
        let message = message.map_err(|error| match &self.edition {
            Some(edition) => {
                error.context(format!("Protobuf edition {edition} is read without its features"))
            }
            None => error,
        })?;
        writer.message(&message, json)
    }

    /// Exactly one of the `candidates` must fit.
    pub fn encode(&self, input: Input<'_>, candidates: &Candidates) -> Result<Vec<u8>> {
        let mut budget = Budget::default();
        let mut fitting: Option<DynamicMessage> = None;
        let mut reasons = Vec::new();
        for candidate in &candidates.messages {
            budget.spend(0)?;
            match (from_json::message(input, candidate, &mut budget), &fitting) {
                (Ok(message), None) => fitting = Some(message),
                (Ok(_), Some(first)) => {
                    bail!(
                        "both {} and {} fit: name the message",
                        first.descriptor().full_name(),
                        candidate.full_name()
                    )
                }
                (Err(error), _) => reasons.push(format!("{error:#}")),
            }
        }

        let Some(message) = fitting else {
            ensure!(!reasons.is_empty(), "the schema has no message {}", candidates.name);
            bail!(reasons.join("; "));
        };
        Ok([indexes::write(&message.descriptor(), self.map_entries), message.encode_to_vec()].concat())
    }

    /// The messages with this name. Without one, the first message and those that are not just a part of
    /// another.
    pub fn candidates(&self, name: Option<&str>) -> Candidates {
        let all = self.file.parent_pool().all_messages();
        let mut messages: Vec<_> = all.filter(|message| message.parent_file() == self.file).collect();
        let parts: BTreeSet<String> = messages.iter().flat_map(parts_of).collect();
        let first = self.file.messages().next();

        messages.retain(|message| match name {
            _ if message.is_map_entry() => false,
            Some(name) => message.full_name() == name || message.name() == name,
            None => Some(message) == first.as_ref() || !parts.contains(message.full_name()),
        });
        Candidates { messages, name: name.unwrap_or_default().to_owned() }
    }
}

/// The messages that a record may be encoded as.
#[derive(Default)]
pub struct Candidates {
    messages: Vec<MessageDescriptor>,
    /// The name by which the user has chosen them.
    name: String,
}

/// The names of the other messages that are types of its fields.
fn parts_of(message: &MessageDescriptor) -> Vec<String> {
    let types = message.fields().filter_map(|field| Some(field.kind().as_message()?.full_name().to_owned()));
    types.filter(|name| name != message.full_name()).collect()
}

struct MessageWriter {
    /// The estimate for all messages of the record, also those packed into an `Any`.
    memory: usize,
}

impl MessageWriter {
    fn read(&mut self, descriptor: MessageDescriptor, bytes: &[u8]) -> Result<DynamicMessage> {
        self.memory += bytes.len();
        self.check(&descriptor, &mut &*bytes, 0)?;
        Ok(DynamicMessage::decode(descriptor, bytes)?)
    }

    /// Estimates the memory before the crate allocates it. Unknown fields are refused: they show that the
    /// bytes have another schema.
    fn check(&mut self, descriptor: &MessageDescriptor, bytes: &mut &[u8], depth: usize) -> Result<()> {
        ensure!(depth < DEPTH_MAX, "it is nested more than {DEPTH_MAX} deep");
        // Absent fields count too, because each takes time when the message is written.
        self.memory += MESSAGE_BYTES + 8 * descriptor.fields().len();
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(bytes)?;
            let before = bytes.len();
            let field = descriptor.get_field(number);
            match (wire_type, field.map(|field| field.kind())) {
                (WireType::EndGroup, _) => break,
                (_, None) => bail!("{} has no field {number}", descriptor.full_name()),
                (WireType::StartGroup, Some(Kind::Message(inner))) => self.check(&inner, bytes, depth + 1)?,
                (WireType::LengthDelimited, Some(Kind::Message(inner))) => {
                    let length = usize::try_from(decode_varint(bytes)?)?;
                    let mut content = bytes.split_off(..length).context("the bytes end within a message")?;
                    self.check(&inner, &mut content, depth + 1)?;
                }
                (_, Some(kind)) => {
                    skip_field(wire_type, number, bytes, DecodeContext::default())?;
                    // In a packed list, each byte may be a value.
                    let is_packed =
                        wire_type == WireType::LengthDelimited && !matches!(kind, Kind::String | Kind::Bytes);
                    self.memory += size_of::<Value>() * if is_packed { before - bytes.len() } else { 1 };
                }
            }
            ensure!(self.memory <= MEMORY_MAX, "its values need more than {MEMORY_MAX} bytes of memory");
        }
        Ok(())
    }

    fn message(&mut self, message: &DynamicMessage, json: &mut JsonWriter) -> Result<()> {
        let descriptor = message.descriptor();
        if let Some(number) = decimal_in(message) {
            return json.decimal(&number);
        }
        if let Some((packed, bytes)) = packed_in(message) {
            let packed = self.read(packed, &bytes)?;
            return json.object(|json| {
                json.key("@type")?.value(packed.descriptor().full_name())?;
                self.message(&packed, json.key("value")?)
            });
        }
        if let Some(value) = well_known_json(message) {
            return json.value(value);
        }
        let declared = descriptor.descriptor_proto().field.iter();
        let fields = declared.filter_map(|field| descriptor.get_field_by_name(field.name()));
        json.object(|json| {
            let mut shown = fields.filter(|field| !field.supports_presence() || message.has_field(field));
            shown.try_for_each(|field| {
                self.value(&message.get_field(&field), &field.kind(), json.key(field.name())?)
            })
        })
    }

    fn value(&mut self, value: &Value, kind: &Kind, json: &mut JsonWriter) -> Result<()> {
        match value {
            Value::Bool(value) => json.value(value),
            Value::I32(number) => json.value(number),
            Value::I64(number) => json.value(number),
            Value::U32(number) => json.value(number),
            Value::U64(number) => json.value(number),
            Value::F32(number) => json.float(*number),
            Value::F64(number) => json.float(*number),
            Value::String(text) => json.value(text),
            Value::Bytes(bytes) => json.bytes(bytes),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|names| names.get_value(*number)) {
                Some(known) => json.value(known.name()),
                None => json.value(number),
            },
            Value::Message(message) => self.message(message, json),
            Value::List(items) => {
                json.array(|json| items.iter().try_for_each(|item| self.value(item, kind, json)))
            }
            Value::Map(entries) => json.object(|json| {
                let kind = kind.as_message().context("a map has no type")?.map_entry_value_field().kind();
                let mut sorted = BTreeMap::from_iter(entries).into_iter();
                sorted.try_for_each(|(key, value)| self.value(value, &kind, json.key(&text_of(key))?))
            }),
        }
    }
}

fn text_of(key: &MapKey) -> String {
    match key {
        MapKey::String(text) => text.clone(),
        other => Value::from(other.clone()).to_string(),
    }
}

fn decimal_in(message: &DynamicMessage) -> Option<BigDecimal> {
    if message.descriptor().full_name() != DECIMAL {
        return None;
    }
    let digits = Decimal::new(message.get_field_by_name("value")?.as_bytes()?).ok()?;
    Some(BigDecimal::new(digits.into(), message.get_field_by_name("scale")?.as_i32()?.into()))
}

/// The type and the bytes in an `Any`, if the schema knows that type.
fn packed_in(message: &DynamicMessage) -> Option<(MessageDescriptor, bytes::Bytes)> {
    let descriptor = Some(message.descriptor()).filter(|it| it.full_name() == ANY)?;
    let url = message.get_field_by_name("type_url")?;
    let packed = descriptor.parent_pool().get_message_by_name(url.as_str()?.rsplit('/').next()?)?;
    Some((packed, message.get_field_by_name("value")?.as_bytes()?.clone()))
}

/// Times, wrappers and structs have their usual JSON. The crate gets no type that can contain an `Any`, which
/// it would unpack without limit.
fn is_well_known(descriptor: &MessageDescriptor) -> bool {
    const TYPES: &str = "Timestamp Duration FieldMask Struct Value ListValue BoolValue StringValue \
        BytesValue Int32Value Int64Value UInt32Value UInt64Value FloatValue DoubleValue";
    let name = descriptor.full_name().strip_prefix("google.protobuf.");
    TYPES.split(' ').any(|known| Some(known) == name)
}

fn well_known_json(message: &DynamicMessage) -> Option<serde_json::Value> {
    if !is_well_known(&message.descriptor()) {
        return None;
    }

    let options = SerializeOptions::new().stringify_64_bit_integers(false);
    message.serialize_with_options(serde_json::value::Serializer, &options).ok()
}
