//! The records in the input of `ketcd topic produce`: lines of text, or of JSON as `ketcd topic consume -o json` prints them.

use std::io::{BufReader, Read};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use tokio::sync::mpsc;

use super::lines::Lines;
use crate::cli::prelude::*;

/// The record in a line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Line {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// `None`: now.
    pub timestamp: Option<i64>,
    pub partition: Option<i32>,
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
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonHeader {
    key: Data,
    value: Option<Data>,
}

/// The reverse of [`Text`](crate::cli::topic::consume::format::Text).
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
}

impl LineFormat {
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

/// Sends all lines to the sender, up to the first invalid one. If lines have keys, empty lines at the end of the input are no records.
pub fn read_lines(input: impl Read, cut: &LineFormat, lines: &mpsc::Sender<Outcome<Line>>) -> Outcome {
    let unreadable = |error: std::io::Error| CliError::failure(format!("cannot read: {error}"));
    let mut is_after_empty = false;
    for line in Lines::new(BufReader::with_capacity(256 << 10, input)).map_err(unreadable)? {
        let line = line.map_err(unreadable)?;
        if cut.is_json && line.trim_ascii().is_empty() {
            continue;
        }
        if cut.separator.is_some() && line.is_empty() {
            is_after_empty = true;
            continue;
        }
        let size_bytes = line.len() + 1;
        let help = if cut.is_json {
            r#"each line is one record: {"key": "k", "value": "v"}"#
        } else {
            "-k names the separator"
        };
        let line = if is_after_empty { Err("the line is empty".to_owned()) } else { cut.cut(&line) };
        let line = line.map_err(|why| CliError::failure(why).help(help))?;
        if lines.blocking_send(Ok(Line { size_bytes, ..line })).is_err() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(
        separator: Option<&str>,
        null: bool,
        line: &str,
    ) -> Result<(Option<String>, Option<String>), String> {
        let cut = LineFormat { separator: separator.map(Into::into), key: None, null, is_json: false };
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

    #[test]
    fn empty_line_is_no_record_with_a_key_and_an_error_unless_only_such_lines_follow() {
        let read = |input: &str| {
            let (lines, mut received) = mpsc::channel(10);
            let cut = LineFormat { separator: Some(b":".to_vec()), key: None, null: false, is_json: false };
            let read = read_lines(input.as_bytes(), &cut, &lines);
            drop(lines);
            (std::iter::from_fn(|| received.blocking_recv()).count(), read.map_err(|error| error.cause))
        };
        assert_eq!(read("a:1\nb:2\n\n"), (2, Ok(())));
        assert_eq!(read("a:1\r\n\r\n\r\n"), (1, Ok(())));
        assert_eq!(read("a:1\n\nb:2\n"), (1, Err("the line is empty".to_owned())));
    }

    #[test]
    fn last_line_needs_no_newline() {
        let (lines, mut received) = mpsc::channel(10);
        let cut = LineFormat { separator: None, key: Some(b"k".to_vec()), null: true, is_json: false };
        read_lines(&b"a\n\nlast"[..], &cut, &lines).unwrap();
        drop(lines);
        let mut values = Vec::new();
        while let Some(line) = received.blocking_recv() {
            values.push(line.unwrap().value);
        }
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
