//! Formats a consumed record as text: with a format string in kcat's syntax, or as a line of JSON.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ketcd_base::types::text::printable_bytes;
use ketcd_operations::prelude::*;
use ketcd_schemas::{Content, Decoded, Framed, Role, SchemaError};

use super::transactions::TransactionState;

/// A record to print, as `-o json` does, one a line. Fields are stable.
#[derive(Debug, Clone, Default, Serialize)]
pub struct RecordView<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since the epoch.
    pub timestamp: Option<i64>,
    /// `CreateTime` or `LogAppendTime`.
    pub timestamp_type: &'static str,
    pub key: Option<Text<'a>>,
    pub value: Option<Text<'a>>,
    /// Headers in order.
    pub headers: Vec<Header<'a>>,
    /// Only in the web UI, for records of transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction: Option<TransactionState>,
    /// Only after [`crate::decoding`], for bytes that name a schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_decoded: Option<Decoded>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_decoded: Option<Decoded>,
}

impl RecordView<'_> {
    /// The key or the value, if it names a schema.
    pub fn framed(&self, role: Role) -> Option<Framed<'_>> {
        let bytes = if role == Role::Key { self.key } else { self.value }?;
        let header = self.headers.iter().rfind(|header| header.key.0 == role.header());
        Framed::of(role, bytes.0, header.and_then(|header| Some(header.value?.0)))
    }

    /// The parts that name a schema and are not decoded, each with the reason.
    pub fn decoding_errors(&self) -> impl Iterator<Item = (Role, &SchemaError)> {
        let parts = [(Role::Key, &self.key_decoded), (Role::Value, &self.value_decoded)];
        parts.into_iter().filter_map(|(part, decoded)| match &decoded.as_ref()?.content {
            Content::Error(why) => Some((part, why)),
            Content::Json(_) => None,
        })
    }
}

#[derive(Debug, Clone, Serialize)]
pub struct Header<'a> {
    pub key: Text<'a>,
    pub value: Option<Text<'a>>,
}

/// Bytes that are usually text. In JSON a string if they are UTF-8, else base64 in an object that names the
/// encoding.
#[derive(Debug, Clone, Copy)]
pub struct Text<'a>(pub &'a [u8]);

impl Text<'_> {
    /// The text, or the bytes in base64 (standard alphabet, padded).
    pub fn decode(&self) -> Result<&str, String> {
        std::str::from_utf8(self.0).map_err(|_| STANDARD.encode(self.0))
    }
}

impl Serialize for Text<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.decode() {
            Ok(text) => serializer.serialize_str(text),
            Err(base64) => serializer.collect_map([("base64", base64)]),
        }
    }
}

/// A parsed format string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern(Vec<Piece>);

/// The letters of the fields.
const FIELDS: &str = "tpoTkKsSh";

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(Vec<u8>),
    /// One of [`FIELDS`].
    Field(char),
    /// The key or the value, or else the word `null`.
    PartOrNull(Role),
}

impl Pattern {
    /// Parses a format: `%t` topic, `%p` partition, `%o` offset, `%T` timestamp, `%k` key, `%K` its length
    /// (-1 if null), `%s` value, `%S` its length, `%h` headers, `%%`; `\n`, `\t`, `\r`, `\0`, `\\`, `\xHH`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut literal = Vec::new();
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            match char {
                '%' => {
                    let letter = chars.next().ok_or("the format ends after %")?;
                    if letter == '%' {
                        literal.push(b'%');
                        continue;
                    }
                    if !literal.is_empty() {
                        pieces.push(Piece::Text(std::mem::take(&mut literal)));
                    }
                    if !FIELDS.contains(letter) {
                        return Err(format!("%{letter} is not one of %t %p %o %T %k %K %s %S %h %%"));
                    }
                    pieces.push(Piece::Field(letter));
                }
                '\\' => literal.push(escape(&mut chars)?),
                other => literal.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        if !literal.is_empty() {
            pieces.push(Piece::Text(literal));
        }
        Ok(Self(pieces))
    }

    /// The lines of Kafka's console consumer. With a separator, they begin with the key.
    pub fn of_console_consumer(key_separator: Option<&str>) -> Self {
        let key =
            key_separator.map(|separator| [Piece::PartOrNull(Role::Key), Piece::Text(separator.into())]);
        let value = [Piece::PartOrNull(Role::Value), Piece::Text("\n".into())];
        Self(key.into_iter().flatten().chain(value).collect())
    }

    /// Returns the text of a format that has no field. Such a format prints identical text for every record.
    pub fn constant(&self) -> Option<&[u8]> {
        match self.0.as_slice() {
            [Piece::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// Writes a record. Its bytes stay as they are, unless `out` is a terminal.
    pub fn write(&self, record: &RecordView<'_>, is_terminal: bool, out: &mut impl Write) -> io::Result<()> {
        for piece in &self.0 {
            let letter = match piece {
                Piece::Text(text) => {
                    out.write_all(text)?;
                    continue;
                }
                Piece::PartOrNull(role) => {
                    let part = if *role == Role::Key { record.key } else { record.value };
                    write_bytes(part.map_or(b"null", |part| part.0), is_terminal, out)?;
                    continue;
                }
                Piece::Field(letter) => letter,
            };
            match letter {
                't' => write_bytes(record.topic.as_bytes(), is_terminal, out)?,
                'p' => write!(out, "{}", record.partition)?,
                'o' => write!(out, "{}", record.offset)?,
                'T' => write!(out, "{}", record.timestamp.unwrap_or(-1))?,
                'k' => write_part(record.key, record.key_decoded.as_ref(), is_terminal, out)?,
                'K' => write_length(record.key, out)?,
                's' => write_part(record.value, record.value_decoded.as_ref(), is_terminal, out)?,
                'S' => write_length(record.value, out)?,
                _ => {
                    for (index, Header { key, value }) in record.headers.iter().enumerate() {
                        out.write_all(if index > 0 { b"," } else { b"" })?;
                        write_bytes(key.0, is_terminal, out)?;
                        out.write_all(b"=")?;
                        write_bytes(value.map_or(b"NULL", |value| value.0), is_terminal, out)?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Writes a key or a value: as JSON if it is decoded, in hex if that has failed.
fn write_part(
    part: Option<Text<'_>>,
    decoded: Option<&Decoded>,
    is_terminal: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    let bytes = part.map_or(&[][..], |part| part.0);
    match decoded.map(|decoded| &decoded.content) {
        None => write_bytes(bytes, is_terminal, out),
        Some(Content::Json(json)) => write_bytes(json.get().as_bytes(), is_terminal, out),
        Some(Content::Error(_)) => bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}")),
    }
}

fn write_bytes(bytes: &[u8], is_terminal: bool, out: &mut impl Write) -> io::Result<()> {
    if is_terminal { out.write_all(printable_bytes(bytes).as_bytes()) } else { out.write_all(bytes) }
}

fn write_length(text: Option<Text<'_>>, out: &mut impl Write) -> io::Result<()> {
    match text {
        Some(text) => write!(out, "{}", text.0.len()),
        None => out.write_all(b"-1"),
    }
}

fn escape(chars: &mut std::str::Chars<'_>) -> Result<u8, String> {
    match chars.next() {
        Some('n') => Ok(b'\n'),
        Some('t') => Ok(b'\t'),
        Some('r') => Ok(b'\r'),
        Some('0') => Ok(0),
        Some('\\') => Ok(b'\\'),
        Some('x') => {
            let digits: String = chars.by_ref().take(2).collect();
            u8::from_str_radix(&digits, 16).map_err(|_| format!("\\x{digits} is not \\x and two hex digits"))
        }
        Some(other) => Err(format!("\\{other} is not one of \\n \\t \\r \\0 \\\\ \\xHH")),
        None => Err("the format ends after \\".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> RecordView<'static> {
        let header = |value| Header { key: Text(b"a"), value };
        RecordView {
            topic: "orders",
            partition: 2,
            offset: 7,
            timestamp: Some(1000),
            timestamp_type: "CreateTime",
            key: None,
            value: Some(Text(b"hi")),
            headers: vec![header(Some(Text(b"1"))), header(None)],
            ..RecordView::default()
        }
    }

    #[test]
    fn format_prints_all_fields_of_a_record() {
        let pattern = Pattern::parse(r"%t-%p@%o %T [%k/%K] [%s/%S] %h 100%%\x41\t\\\n").unwrap();
        let mut out = Vec::new();
        pattern.write(&record(), false, &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "orders-2@7 1000 [/-1] [hi/2] a=1,a=NULL 100%A\t\\\n");
    }

    #[test]
    fn terminal_gets_escapes_and_pipe_gets_the_bytes() {
        let odd = Text(b"\x1b[2J\n\xff");
        let record = RecordView {
            key: Some(odd),
            value: Some(odd),
            headers: vec![Header { key: odd, value: Some(odd) }],
            ..record()
        };
        for (is_terminal, shown) in [(true, &br"\u{1b}[2J\n\xff"[..]), (false, odd.0)] {
            let mut out = Vec::new();
            Pattern::parse(r"%k=%s=%h\n").unwrap().write(&record, is_terminal, &mut out).unwrap();
            assert_eq!(out, [&[shown; 4].join(&b'=')[..], b"\n"].concat());
        }
    }

    #[test]
    fn error_of_invalid_format_lists_valid_ones() {
        assert!(Pattern::parse("%q").unwrap_err().contains("%q is not one of"));
        assert!(Pattern::parse("x%").is_err());
        assert!(Pattern::parse(r"\q").is_err());
        assert!(Pattern::parse(r"\xZZ").is_err());
    }

    #[test]
    fn record_json_shape_is_stable_and_keeps_all_bytes() {
        let binary = RecordView { key: Some(Text(&[0xff])), ..record() };
        assert_eq!(
            serde_json::to_string(&binary).unwrap(),
            concat!(
                r#"{"topic":"orders","partition":2,"offset":7,"timestamp":1000,"#,
                r#""timestamp_type":"CreateTime","key":{"base64":"/w=="},"value":"hi","#,
                r#""headers":[{"key":"a","value":"1"},{"key":"a","value":null}]}"#,
            )
        );
    }
}
