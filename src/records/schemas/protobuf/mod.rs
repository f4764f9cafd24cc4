//! Protobuf. Fields have the names and the order of the schema; one without presence is also shown if it has its default.

mod files;

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use apache_avro::{BigDecimal, Decimal};
use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{
    DynamicMessage, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, SerializeOptions,
    Value,
};

use super::json::{DEPTH_MAX, JsonWriter};
use super::registry::Sources;

/// The most memory for the values of a record.
const MEMORY_MAX: usize = 32 << 20;
/// About what the crate allocates for a message with a field.
const MESSAGE_BYTES: usize = 800;

pub struct ProtobufSchema(FileDescriptor);

impl ProtobufSchema {
    pub fn parse(sources: &Sources) -> Result<Self> {
        files::compile(sources).map(Self)
    }

    pub fn decode(&self, mut payload: &[u8], json: &mut JsonWriter) -> Result<()> {
        let descriptor = self.message_type(&mut payload)?;
        let mut writer = MessageWriter { memory: 0 };
        let message = writer.read(descriptor, payload)?;
        writer.message(&message, json)
    }

    /// Reads the indexes that lead to a message of the file, perhaps a nested one. No index means the first message.
    fn message_type(&self, payload: &mut &[u8]) -> Result<MessageDescriptor> {
        let mut found: Option<MessageDescriptor> = None;
        for _ in 0..read_index(payload)? {
            let index = read_index(payload)?;
            let next = match found {
                None => self.0.messages().nth(index),
                Some(outer) => outer.child_messages().nth(index),
            };
            found = Some(next.with_context(|| format!("the schema has no message with index {index}"))?);
        }
        found.or_else(|| self.0.messages().next()).context("the schema has no message")
    }
}

/// Indexes are in zigzag encoding, where the lowest bit is the sign.
fn read_index(payload: &mut &[u8]) -> Result<usize> {
    let zigzag = decode_varint(payload)?;
    ensure!(zigzag % 2 == 0, "a message index is negative");
    Ok(usize::try_from(zigzag / 2)?)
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

    /// Estimates the memory before the crate allocates it. Unknown fields are refused: they show that the bytes have another schema.
    fn check(&mut self, descriptor: &MessageDescriptor, bytes: &mut &[u8], depth: usize) -> Result<()> {
        ensure!(depth < DEPTH_MAX, "it is nested more than {DEPTH_MAX} deep");
        // Absent fields count too, because each takes time when the message is written.
        self.memory += MESSAGE_BYTES + 8 * descriptor.fields().len();
        while !bytes.is_empty() {
            let ((number, wire_type), before) = (decode_key(bytes)?, bytes.len());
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
    (message.descriptor().full_name() == "confluent.type.Decimal").then_some(())?;
    let digits = Decimal::new(message.get_field_by_name("value")?.as_bytes()?).ok()?;
    Some(BigDecimal::new(digits.into(), message.get_field_by_name("scale")?.as_i32()?.into()))
}

/// The type and the bytes in an `Any`, if the schema knows that type.
fn packed_in(message: &DynamicMessage) -> Option<(MessageDescriptor, bytes::Bytes)> {
    let descriptor = Some(message.descriptor()).filter(|it| it.full_name() == "google.protobuf.Any")?;
    let url = message.get_field_by_name("type_url")?;
    let packed = descriptor.parent_pool().get_message_by_name(url.as_str()?.rsplit('/').next()?)?;
    Some((packed, message.get_field_by_name("value")?.as_bytes()?.clone()))
}

/// The usual JSON of times, wrappers and structs. The crate gets no type that can contain an `Any`, which it would unpack without limit.
fn well_known_json(message: &DynamicMessage) -> Option<serde_json::Value> {
    const TYPES: &str = "Timestamp Duration FieldMask Struct Value ListValue BoolValue StringValue BytesValue \
                         Int32Value Int64Value UInt32Value UInt64Value FloatValue DoubleValue";
    let descriptor = message.descriptor();
    let name = descriptor.full_name().strip_prefix("google.protobuf.")?;
    TYPES.split(' ').find(|known| *known == name)?;
    let options = SerializeOptions::new().stringify_64_bit_integers(false);
    message.serialize_with_options(serde_json::value::Serializer, &options).ok()
}
