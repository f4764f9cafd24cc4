//! Makes a large request from a small one, by filling one of its arrays. The table of APIs says which arrays
//! a request has, so this works for each API without knowing it.

use bytes::BufMut as _;
use ketcd::protocol::apis::Api;
use ketcd::protocol::codec::fields::{Field, Kind};
use ketcd::protocol::codec::reader::Reader;
use ketcd::protocol::codec::writer::Writer;

/// One array in the requests of an API, at any depth.
#[derive(Debug, Clone)]
pub struct Array {
    /// The names of the fields that lead to it, such as `topics.partitions`.
    pub name: String,
    /// The place of each of those fields in its struct.
    path: Vec<usize>,
}

/// How the elements of a filled array differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Filling {
    /// Each element is the sample's, so each names something that exists.
    Repeated,
    /// Each element has a name or a number of its own.
    Distinct,
    /// The elements are distinct, and each name in them and around them has this many bytes.
    LongNames(usize),
}

/// A decoded body without its tagged fields.
#[derive(Debug, Clone)]
pub struct Body {
    version: i16,
    is_flexible: bool,
    fields: &'static [Field],
    values: Vec<Value>,
}

#[derive(Debug, Clone)]
enum Value {
    Fixed(Vec<u8>),
    Text(Option<String>),
    Bytes(Option<Vec<u8>>),
    /// The values of the fields that the version has.
    Struct(Option<Vec<Value>>),
    Array(Option<Vec<Value>>),
}

impl Body {
    pub fn parse(api: &Api, version: i16, bytes: &[u8]) -> Self {
        let is_flexible = version >= api.flexible_from;
        let values = read_struct(&mut Reader::new(bytes, version, is_flexible), api.request);
        Self { version, is_flexible, fields: api.request, values }
    }

    pub fn has_arrays(api: &Api, version: i16) -> bool {
        !arrays_in(api.request, version).is_empty()
    }

    pub fn arrays(&self) -> Vec<Array> {
        arrays_in(self.fields, self.version)
    }

    /// Encodes the body with `count` elements in `array`.
    pub fn filled(&self, array: &Array, count: usize, filling: Filling) -> Vec<u8> {
        let writer = Writer::new(0, self.version, self.is_flexible);
        let mut encoder = Encoder { writer, count, filling };
        encoder.fields(self.fields, &self.values, Some(&array.path));
        encoder.writer.buffer.to_vec()
    }
}

fn in_version(fields: &'static [Field], version: i16) -> impl Iterator<Item = &'static Field> {
    fields.iter().filter(move |field| field.is_in(version))
}

const fn element_of(kind: Kind) -> Option<Kind> {
    match kind {
        Kind::FixedArray(bytes) => Some(Kind::Fixed(bytes)),
        Kind::StringArray => Some(Kind::String),
        Kind::StructArray(fields) => Some(Kind::Struct(fields)),
        Kind::Fixed(_) | Kind::String | Kind::Bytes | Kind::Struct(_) => None,
    }
}

fn arrays_in(fields: &'static [Field], version: i16) -> Vec<Array> {
    let mut arrays = Vec::new();
    for (place, field) in in_version(fields, version).enumerate() {
        if element_of(field.kind).is_some() {
            arrays.push(Array { name: field.name.to_owned(), path: vec![place] });
        }
        if let Kind::Struct(inner) | Kind::StructArray(inner) = field.kind {
            arrays.extend(arrays_in(inner, version).into_iter().map(|array| Array {
                name: format!("{}.{}", field.name, array.name),
                path: [vec![place], array.path].concat(),
            }));
        }
    }
    arrays
}

fn read_struct(reader: &mut Reader<'_>, fields: &'static [Field]) -> Vec<Value> {
    let version = reader.version;
    let values =
        in_version(fields, version).map(|field| read(reader, field.kind, field.nullable.contain(version)));
    let values = values.collect();
    reader.tagged_fields(|_, _| Ok(None)).unwrap();
    values
}

fn read(reader: &mut Reader<'_>, kind: Kind, is_nullable: bool) -> Value {
    let take = |reader: &mut Reader<'_>, length| reader.take(length, "").unwrap().to_vec();
    match kind {
        Kind::Fixed(bytes) => Value::Fixed(take(reader, bytes)),
        Kind::String => {
            let length = reader.string_length("", is_nullable).unwrap();
            Value::Text(length.map(|length| String::from_utf8(take(reader, length)).unwrap()))
        }
        Kind::Bytes => {
            Value::Bytes(reader.length("", is_nullable).unwrap().map(|length| take(reader, length)))
        }
        Kind::Struct(_) if is_nullable && !reader.is_present("").unwrap() => Value::Struct(None),
        Kind::Struct(fields) => Value::Struct(Some(read_struct(reader, fields))),
        Kind::FixedArray(_) | Kind::StringArray | Kind::StructArray(_) => {
            let element = element_of(kind).unwrap();
            let count = reader.length("", is_nullable).unwrap();
            Value::Array(count.map(|count| (0..count).map(|_| read(reader, element, false)).collect()))
        }
    }
}

/// The element for an array that is empty in the sample, or a struct that is null there.
fn made_up(kind: Kind, version: i16) -> Value {
    match kind {
        Kind::Fixed(bytes) => Value::Fixed(vec![0; bytes]),
        Kind::String => Value::Text(Some("x".to_owned())),
        Kind::Bytes => Value::Bytes(Some(Vec::new())),
        Kind::Struct(fields) => Value::Struct(Some(
            in_version(fields, version).map(|field| made_up(field.kind, version)).collect(),
        )),
        Kind::FixedArray(_) | Kind::StringArray | Kind::StructArray(_) => Value::Array(Some(Vec::new())),
    }
}

/// Puts `number` into the first name of an element, or else into its first number. Returns whether it has
/// found a place.
fn make_distinct(value: &mut Value, number: u32) -> bool {
    match value {
        Value::Text(Some(text)) => *text = format!("n{number}"),
        Value::Fixed(bytes) if bytes.len() >= 4 => *bytes.last_chunk_mut().unwrap() = number.to_be_bytes(),
        Value::Struct(Some(values)) => {
            let is_index_first = matches!(values.first(), Some(Value::Fixed(bytes)) if bytes.len() == 4);
            let name = values.iter().position(|value| matches!(value, Value::Text(Some(_))));
            let first = if is_index_first { 0 } else { name.unwrap_or(0) };
            return values.iter_mut().skip(first).any(|value| make_distinct(value, number));
        }
        Value::Array(Some(values)) => return values.iter_mut().any(|value| make_distinct(value, number)),
        _ => return false,
    }
    true
}

/// The methods get the rest of the path to the filled array if their value contains that array.
struct Encoder {
    writer: Writer,
    count: usize,
    filling: Filling,
}

impl Encoder {
    fn fields(&mut self, fields: &'static [Field], values: &[Value], path: Option<&[usize]>) {
        let version = self.writer.version;
        for (place, (field, value)) in in_version(fields, version).zip(values).enumerate() {
            let path = path.and_then(|path| path.strip_prefix(&[place]));
            let lacks_array = path.is_some() && matches!(value, Value::Struct(None));
            let value = if lacks_array { &made_up(field.kind, version) } else { value };
            if matches!(field.kind, Kind::Struct(_)) && field.nullable.contain(version) {
                self.writer.buffer.put_i8(if matches!(value, Value::Struct(None)) { -1 } else { 1 });
            }
            self.value(field.kind, value, path);
        }
        if self.writer.flexible {
            self.writer.varint(0);
        }
    }

    fn value(&mut self, kind: Kind, value: &Value, path: Option<&[usize]>) {
        match (value, kind) {
            (Value::Fixed(bytes), _) => self.writer.buffer.put_slice(bytes),
            (Value::Text(text), _) => self.text(text.as_deref()),
            (Value::Bytes(bytes), _) => {
                self.writer.length(bytes.as_ref().map(Vec::len));
                self.writer.buffer.put_slice(bytes.as_deref().unwrap_or_default());
            }
            (Value::Struct(Some(values)), Kind::Struct(fields)) => self.fields(fields, values, path),
            (Value::Struct(_), _) => {}
            (Value::Array(elements), _) => self.array(element_of(kind).unwrap(), elements.as_deref(), path),
        }
    }

    fn text(&mut self, text: Option<&str>) {
        match (text, self.filling) {
            (Some(text), Filling::LongNames(bytes)) => {
                self.writer.string(Some(&("_".repeat(bytes.saturating_sub(text.len())) + text)));
            }
            _ => self.writer.string(text),
        }
    }

    fn array(&mut self, kind: Kind, elements: Option<&[Value]>, path: Option<&[usize]>) {
        let Some(path) = path else {
            self.writer.length(elements.map(<[_]>::len));
            return elements.into_iter().flatten().for_each(|element| self.value(kind, element, None));
        };

        let first = elements.and_then(<[_]>::first).cloned();
        let mut element = first.unwrap_or_else(|| made_up(kind, self.writer.version));
        if !path.is_empty() {
            self.writer.length(Some(1));
            return self.value(kind, &element, Some(path));
        }

        self.writer.length(Some(self.count));
        for number in 0..self.count {
            if self.filling != Filling::Repeated {
                make_distinct(&mut element, number as u32);
            }
            self.value(kind, &element, None);
        }
    }
}
