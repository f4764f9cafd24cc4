//! The records in the input of `ketcd topic produce`: lines of text, or of JSON as
//! `ketcd topic consume -o json` prints them.

use std::collections::BTreeMap;
use std::io::{BufReader, Read};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ketcd_operations::prelude::*;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::sync::mpsc;

use super::lines::{Lines, as_utf_8};

/// A terminal discards the rest of a longer line without a notice.
const TERMINAL_LINE_BYTES_MAX: usize = if cfg!(target_os = "linux") { 4095 } else { 1023 };
/// The most bytes that are read for one record from a whole input, which may have no end.
const WHOLE_BYTES_MAX: u64 = 1 << 30;

/// The record in a line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Line {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// `None`: now.
    pub timestamp: Option<i64>,
    pub partition: Option<i32>,
    /// The JSON that `--decode` has printed beside the bytes.
    pub key_json: Option<Vec<u8>>,
    pub value_json: Option<Vec<u8>>,
    /// The size of the line in the input.
    pub size_bytes: usize,
}

/// A line of JSON. A misspelt field must not become a null, which deletes its key in a compacted topic.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord {
    key: Option<Data>,
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Data>,
    #[serde(default)]
    headers: Vec<JsonHeader>,
    #[serde(default, deserialize_with = "timestamp")]
    timestamp: Option<i64>,
    partition: Option<i32>,
    #[serde(default, rename = "topic")]
    _topic: IgnoredAny,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
    #[serde(default, rename = "timestamp_type")]
    _timestamp_type: IgnoredAny,
    key_decoded: Option<Box<RawValue>>,
    value_decoded: Option<Box<RawValue>>,
}

fn json_in(decoded: &RawValue) -> Option<Vec<u8>> {
    let fields: BTreeMap<&str, &RawValue> = serde_json::from_str(decoded.get()).ok()?;
    Some(fields.get("json")?.get().into())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonHeader {
    key: Data,
    value: Option<Data>,
}

/// The reverse of [`Text`](crate::format::Text).
#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a key or a value is a string, {\"base64\": \"...\"} or null"
)]
enum Data {
    Text(String),
    Binary { base64: String },
}

impl Data {
    fn bytes(self) -> Result<Vec<u8>, String> {
        match self {
            Self::Text(text) => Ok(text.into_bytes()),
            Self::Binary { base64 } => {
                STANDARD.decode(base64).map_err(|error| format!("this is not base64: {error}"))
            }
        }
    }
}

/// `null` is a record without a timestamp.
fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    Ok(Some(Option::deserialize(deserializer)?.unwrap_or(-1)))
}

fn of_json(line: &[u8]) -> Result<Line, String> {
    // The parser's position counts within this line, not within the input.
    let record: JsonRecord =
        serde_json::from_slice(line).map_err(|error| error.to_string().replace(" at line 1 ", " at "))?;
    let bytes = |data: Option<Data>| data.map(Data::bytes).transpose();
    let headers = record.headers.into_iter().map(|header| Ok((header.key.bytes()?, bytes(header.value)?)));
    Ok(Line {
        key: bytes(record.key)?,
        value: bytes(record.value)?,
        headers: headers.collect::<Result<_, String>>()?,
        timestamp: record.timestamp,
        partition: record.partition,
        key_json: record.key_decoded.as_deref().and_then(json_in),
        value_json: record.value_decoded.as_deref().and_then(json_in),
        size_bytes: 0,
    })
}

/// How lines are converted to records.
#[derive(Debug, Clone, Default)]
pub struct LineFormat {
    pub is_json: bool,
    pub separator: Option<Vec<u8>>,
    pub key: Option<Vec<u8>>,
    pub null: bool,
    /// The whole input is one record.
    pub is_whole: bool,
    /// The input is a terminal, which cuts long lines.
    pub is_typed: bool,
    /// Gets a warning about a line that is probably only a piece of what the user wants to send.
    pub warn: Option<fn(&str)>,
}

impl LineFormat {
    /// Refuses a line that a terminal has cut, and warns of one that begins a longer document.
    fn check_for_piece(&self, number: u64, line: &[u8]) -> Outcome {
        if self.is_typed && line.len() == TERMINAL_LINE_BYTES_MAX {
            let what = format!("the terminal has cut line {number} at {TERMINAL_LINE_BYTES_MAX} bytes");
            return Err(Error::failure(what).help("send a long record from a file or a pipe"));
        }
        if let Some(warn) = self.warn
            && number == 1
            && !self.is_whole
            && !self.is_json
            && begins_document(line)
        {
            warn(
                "the input looks like a document of several lines, but each line becomes a record; --whole \
                 sends it as one record",
            );
        }
        Ok(())
    }

    fn cut(&self, line: &[u8]) -> Result<Line, String> {
        if self.is_json {
            return of_json(line);
        }
        let (key, value) = match &self.separator {
            None => (self.key.clone(), line),
            Some(separator) => {
                let at = line.windows(separator.len()).position(|window| window == separator);
                let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
                let at = at.ok_or_else(|| format!("no {:?} in {:?}", text(separator), text(line)))?;
                let (key, rest) = line.split_at(at);
                (Some(key.to_vec()), rest.get(separator.len()..).unwrap_or_default())
            }
        };
        let nullable = |bytes: &Vec<u8>| !self.null || !bytes.is_empty();
        Ok(Line {
            key: key.filter(nullable),
            value: Some(value.to_vec()).filter(nullable),
            ..Line::default()
        })
    }
}

/// Whether this is the first line of indented JSON or of XML.
fn begins_document(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    let is_open_json =
        matches!(line.first(), Some(b'{' | b'[')) && matches!(line.last(), Some(b'{' | b'[' | b','));
    is_open_json || (line.starts_with(b"<?xml") && line.ends_with(b"?>"))
}

/// The record that is the whole input. Its value has exactly the bytes of the input, unless the input is JSON
/// that describes a record.
fn read_whole(input: impl Read, format: &LineFormat) -> Outcome<Line> {
    let mut bytes = Vec::new();
    input.take(WHOLE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > WHOLE_BYTES_MAX {
        return Err(Error::failure(format!("the input has more than {}", words::bytes(WHOLE_BYTES_MAX))));
    }

    for (number, line) in (1..).zip(bytes.split(|byte| *byte == b'\n')) {
        format.check_for_piece(number, line)?;
    }
    let size_bytes = bytes.len();
    let bytes = if format.is_json { as_utf_8(bytes) } else { bytes };
    Ok(Line { size_bytes, ..format.cut(&bytes).map_err(Error::failure)? })
}

fn unreadable(error: std::io::Error) -> Error {
    Error::failure(format!("cannot read: {error}"))
}

/// The number of a line in the input, with its record or with what is wrong.
pub type Numbered = (u64, Outcome<Line>);

/// Sends all lines to the sender, up to the first invalid one. If lines have keys, empty lines at the end of
/// the input are no records.
pub fn read_lines(input: impl Read, cut: &LineFormat, lines: &mpsc::Sender<Numbered>) {
    if cut.is_whole {
        return drop(lines.blocking_send((1, read_whole(input, cut))));
    }

    let input = match Lines::new(BufReader::with_capacity(256 << 10, input)) {
        Ok(input) => input,
        Err(error) => return drop(lines.blocking_send((1, Err(unreadable(error))))),
    };

    let help = if cut.is_json {
        concat!(
            r#"each line is one record: {"key": "k", "value": "v"}; with --whole,"#,
            r#" the record may have several lines"#,
        )
    } else {
        "-k names the separator; --key gives all records one key"
    };
    let invalid = |why: String| Error::failure(why).help(help);

    let mut first_empty = None;
    for (number, line) in (1..).zip(input) {
        let line =
            line.map_err(unreadable).and_then(|line| cut.check_for_piece(number, &line).map(|()| line));
        let numbered = match (line, first_empty) {
            (Err(error), _) => (number, Err(error)),
            (Ok(line), _) if cut.is_json && line.trim_ascii().is_empty() => continue,
            (Ok(line), _) if cut.separator.is_some() && line.is_empty() => {
                first_empty.get_or_insert(number);
                continue;
            }
            (Ok(_), Some(empty)) => (empty, Err(invalid("the line is empty".to_owned()))),
            (Ok(line), None) => (
                number,
                cut.cut(&line).map(|cut| Line { size_bytes: line.len() + 1, ..cut }).map_err(invalid),
            ),
        };
        let is_last = numbered.1.is_err();
        if lines.blocking_send(numbered).is_err() || is_last {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(
        separator: Option<&str>,
        null: bool,
        line: &str,
    ) -> Result<(Option<String>, Option<String>), String> {
        let cut = LineFormat { separator: separator.map(Into::into), null, ..LineFormat::default() };
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        cut.cut(line.as_bytes()).map(|line| (line.key.map(text), line.value.map(text)))
    }

    #[test]
    fn line_is_split_at_first_separator() {
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(cut(None, false, "a:b"), Ok((None, some("a:b"))));
        assert_eq!(cut(Some(":"), false, "a:b:c"), Ok((some("a"), some("b:c"))));
        assert_eq!(cut(Some("::"), false, "a::"), Ok((some("a"), some(""))));
        assert_eq!(cut(Some("::"), true, "a::"), Ok((some("a"), None)));
        assert_eq!(cut(Some(":"), true, ":v"), Ok((None, some("v"))));
        assert_eq!(cut(Some(":"), false, "ab"), Err("no \":\" in \"ab\"".to_owned()));
    }

    fn read(input: &str, cut: &LineFormat) -> Vec<Numbered> {
        let (lines, mut received) = mpsc::channel(10);
        read_lines(input.as_bytes(), cut, &lines);
        std::iter::from_fn(|| received.try_recv().ok()).collect()
    }

    fn valid_by_number(input: &str, cut: &LineFormat) -> Vec<(u64, bool)> {
        read(input, cut).iter().map(|(number, line)| (*number, line.is_ok())).collect()
    }

    #[test]
    fn empty_line_is_no_record_with_a_key_and_an_error_unless_only_such_lines_follow() {
        let cut = LineFormat { separator: Some(b":".to_vec()), ..LineFormat::default() };
        assert_eq!(valid_by_number("a:1\nb:2\n\n", &cut), [(1, true), (2, true)]);
        assert_eq!(valid_by_number("a:1\r\n\r\n\r\n", &cut), [(1, true)]);
        assert_eq!(valid_by_number("a:1\n\n\nb:2\nc:3\n", &cut), [(1, true), (2, false)]);
    }

    #[test]
    fn empty_lines_between_json_count_in_the_numbers() {
        let cut = LineFormat { is_json: true, ..LineFormat::default() };
        assert_eq!(valid_by_number("\n{\"value\": null}\n \n\nwrong\n", &cut), [(2, true), (5, false)]);
    }

    #[test]
    fn last_line_needs_no_newline() {
        let cut = LineFormat { key: Some(b"k".to_vec()), null: true, ..LineFormat::default() };
        let values: Vec<_> =
            read("a\n\nlast", &cut).into_iter().map(|(_, line)| line.unwrap().value).collect();
        assert_eq!(values, [Some(b"a".to_vec()), None, Some(b"last".to_vec())]);
    }

    #[test]
    fn json_without_a_value_or_with_a_wrong_field_is_no_record() {
        assert_eq!(of_json(br#"{"value": null}"#), Ok(Line::default()));
        assert_eq!(of_json(br#"{"value": null, "timestamp": null}"#).unwrap().timestamp, Some(-1));
        for (line, why) in [
            (r#"{"key": "k"}"#, "missing field `value`"),
            (r#"{"kye": "k", "value": "v"}"#, "unknown field `kye`"),
            (r#"{"value": {"price": 3}}"#, "a key or a value is a string"),
            (r#"{"value": {"base64": "?"}}"#, "not base64"),
            ("hello", "expected value at column 1"),
        ] {
            let error = of_json(line.as_bytes()).unwrap_err();
            assert!(error.contains(why), "{line}: {error}");
        }
    }
}
