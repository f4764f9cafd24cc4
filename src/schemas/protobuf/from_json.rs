//! Makes a Protobuf message of the JSON that decoding shows. That differs from Protobuf's own JSON in bytes,
//! decimals and `Any`.

use std::collections::HashMap;

use anyhow::{Context as _, Result, bail, ensure};
use prost_reflect::prost::Message as _;
use prost_reflect::{Cardinality, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

use super::{ANY, DECIMAL, is_well_known};
use crate::input::{Budget, Input};

/// What a byte of a `Struct` costs of the budget: two bytes of JSON can be a message.
const WELL_KNOWN_WORK: usize = 64;

pub fn message(
    input: Input<'_>,
    descriptor: &MessageDescriptor,
    budget: &mut Budget,
) -> Result<DynamicMessage> {
    budget.descend(input, |budget| match descriptor.full_name() {
        DECIMAL if !input.is_object() => decimal(input, descriptor),
        ANY if input.object()?.contains_key("@type") => any(input, descriptor, budget),
        _ if is_well_known(descriptor) => {
            budget.spend(WELL_KNOWN_WORK * input.text().len())?;
            let mut json = serde_json::Deserializer::from_str(input.text());
            Ok(DynamicMessage::deserialize(descriptor.clone(), &mut json)?)
        }
        _ => fields(input, descriptor, budget),
    })
}

fn fields(input: Input<'_>, descriptor: &MessageDescriptor, budget: &mut Budget) -> Result<DynamicMessage> {
    budget.spend(descriptor.fields().len())?;
    let mut message = DynamicMessage::new(descriptor.clone());
    for (name, given) in input.object()? {
        let field = descriptor.get_field_by_name(&name).or_else(|| descriptor.get_field_by_json_name(&name));
        let field = field.with_context(|| format!("{} has no field {name:?}", descriptor.full_name()))?;
        let holds_null =
            field.kind().as_message().is_some_and(|kind| kind.full_name() == "google.protobuf.Value");
        if given.is_null() && !holds_null {
            continue;
        }

        if let Some(oneof) = field.containing_oneof() {
            ensure!(
                !oneof.fields().any(|one| message.has_field(&one)),
                "only one field of {} may be set",
                oneof.name()
            );
        }
        message.try_set_field(&field, field_value(given, &field, budget).context(name)?)?;
    }

    let mut required = descriptor.fields().filter(|field| field.cardinality() == Cardinality::Required);
    if let Some(missing) = required.find(|field| !message.has_field(field)) {
        bail!("the field {:?} is missing", missing.name());
    }
    Ok(message)
}

fn field_value(input: Input<'_>, field: &FieldDescriptor, budget: &mut Budget) -> Result<Value> {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => map(input, &entry, budget),
        kind if field.is_list() => {
            let items = input.array()?.into_iter().enumerate();
            let items = items.map(|(index, item)| value(item, &kind, budget).context(index));
            items.collect::<Result<_>>().map(Value::List)
        }
        kind => value(input, &kind, budget),
    }
}

fn map(input: Input<'_>, entry: &MessageDescriptor, budget: &mut Budget) -> Result<Value> {
    let mut entries = HashMap::new();
    for (name, given) in input.object()? {
        let quoted = serde_json::to_vec(&name)?;
        let key = value(Input::parse(&quoted)?, &entry.map_entry_key_field().kind(), budget)?;
        let key = key.into_map_key().context("a map has keys of a wrong type")?;
        entries.insert(key, value(given, &entry.map_entry_value_field().kind(), budget).context(name)?);
    }
    Ok(Value::Map(entries))
}

fn value(input: Input<'_>, kind: &Kind, budget: &mut Budget) -> Result<Value> {
    budget.spend(0)?;
    Ok(match kind {
        Kind::Bool => Value::Bool(input.unquoted("true or false")?),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(input.unquoted("an int32")?),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(input.unquoted("an int64")?),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(input.unquoted("a uint32")?),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(input.unquoted("a uint64")?),
        Kind::Float => Value::F32(input.float()?),
        Kind::Double => Value::F64(input.float()?),
        Kind::String => Value::String(input.string()?),
        Kind::Bytes => Value::Bytes(input.bytes()?.into()),
        Kind::Enum(known) => match input.string().ok().and_then(|name| known.get_value_by_name(&name)) {
            Some(named) => Value::EnumNumber(named.number()),
            None => Value::EnumNumber(input.literal(&format!("a value of {}", known.full_name()))?),
        },
        Kind::Message(descriptor) => Value::Message(message(input, descriptor, budget)?),
    })
}

fn decimal(input: Input<'_>, descriptor: &MessageDescriptor) -> Result<DynamicMessage> {
    let number = input.decimal()?;
    let digits = number.as_bigint_and_scale().0.to_signed_bytes_be();

    let mut message = DynamicMessage::new(descriptor.clone());
    message.try_set_field_by_name("value", Value::Bytes(digits.into()))?;
    message.try_set_field_by_name("precision", Value::U32(number.digits().try_into()?))?;
    message.try_set_field_by_name("scale", Value::I32(number.fractional_digit_count().try_into()?))?;
    Ok(message)
}

fn any(input: Input<'_>, descriptor: &MessageDescriptor, budget: &mut Budget) -> Result<DynamicMessage> {
    let given = input.object()?;
    let wrong = || input.is_not(r#"{"@type": ..., "value": ...}"#);
    ensure!(given.len() == 2, wrong());

    let url = given.get("@type").ok_or_else(wrong)?.string()?;
    let name = url.rsplit('/').next().unwrap_or_default();
    let kind = descriptor.parent_pool().get_message_by_name(name);
    let kind = kind.with_context(|| format!("the schema has no message {name:?}"))?;
    let packed = message(*given.get("value").ok_or_else(wrong)?, &kind, budget)?;

    let mut any = DynamicMessage::new(descriptor.clone());
    any.try_set_field_by_name("type_url", Value::String(format!("type.googleapis.com/{name}")))?;
    any.try_set_field_by_name("value", Value::Bytes(packed.encode_to_vec().into()))?;
    Ok(any)
}
