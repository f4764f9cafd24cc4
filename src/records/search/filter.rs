//! Decides which records a search finds.

use ketcd_operations::prelude::*;
use ketcd_schemas::{Content, Decoded};
use serde::Deserialize;

use super::json::{Json, Shape};
use super::word::Word;
use crate::format::{Header, RecordView, Text};

/// The part of a record in which the word must be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    #[default]
    Any,
    Key,
    Header,
    Value,
}

#[derive(Debug)]
pub struct Filter {
    word: Word,
    part: Part,
    /// The name of a header, or the path to a field of JSON, such as `customer.id`, `items[0].sku` or
    /// `$.order_id`.
    name: Option<String>,
}

impl Filter {
    /// `None` if all records are wanted.
    pub fn new(
        word: Option<&str>,
        part: Part,
        name: Option<String>,
        is_exact: bool,
    ) -> Outcome<Option<Self>> {
        if word.is_none() && name.is_none() {
            return Ok(None);
        }
        let word = Word::new(word.unwrap_or_default(), is_exact && word.is_some())?;
        Ok(Some(Self { word, part, name }))
    }

    pub fn finds(&self, record: &RecordView<'_>) -> bool {
        let looks_in = |part| self.part == part || self.part == Part::Any;
        looks_in(Part::Key) && self.is_in(record.key, record.key_decoded.as_ref())
            || looks_in(Part::Value) && self.is_in(record.value, record.value_decoded.as_ref())
            || looks_in(Part::Header) && record.headers.iter().any(|header| self.is_in_header(header))
    }

    fn is_in_header(&self, Header { key, value }: &Header<'_>) -> bool {
        let is_in_value = self.word.is_in(value.map_or(&[], |value| value.0));
        match &self.name {
            Some(name) => key.0 == name.as_bytes() && is_in_value,
            None => is_in_value || self.word.is_in(key.0),
        }
    }

    fn is_in(&self, bytes: Option<Text<'_>>, decoded: Option<&Decoded>) -> bool {
        let text = match (bytes, decoded.map(|decoded| &decoded.content)) {
            (_, Some(Content::Json(json))) => json.get().as_bytes(),
            (Some(bytes), _) => bytes.0,
            (None, _) => return false,
        };
        match &self.name {
            Some(path) => Json::parse(text).is_some_and(|json| {
                let from_root = path.strip_prefix('$').filter(|rest| rest.starts_with(['.', '[']));
                self.is_in_field(json, path) || from_root.is_some_and(|rest| self.is_below(json, rest))
            }),
            None => self.word.is_in(text),
        }
    }

    /// Follows a `path` that begins with a name or an index. A name may itself have dots, and leads through
    /// each element of an array.
    fn is_in_field(&self, json: Json<'_>, path: &str) -> bool {
        let indexed = path.strip_prefix('[').and_then(|rest| rest.split_once(']'));
        match json.shape() {
            Shape::Array(items) => match indexed {
                Some(("" | "*", rest)) => items.into_iter().any(|item| self.is_below(item, rest)),
                Some((index, rest)) => {
                    let item = index.parse().ok().and_then(|index: usize| items.get(index));
                    item.is_some_and(|item| self.is_below(*item, rest))
                }
                None => items.into_iter().any(|item| self.is_in_field(item, path)),
            },
            Shape::Object(fields) => fields.into_iter().any(|(name, field)| {
                path.strip_prefix(name.as_str()).is_some_and(|rest| self.is_below(field, rest))
            }),
            Shape::String(_) | Shape::Literal => false,
        }
    }

    /// Follows the `rest` of a path, after the name or the index that has led to `json`.
    fn is_below(&self, json: Json<'_>, rest: &str) -> bool {
        match rest.strip_prefix('.') {
            Some(path) => self.is_in_field(json, path),
            None if rest.is_empty() => self.word.is_in_json(json),
            None => rest.starts_with('[') && self.is_in_field(json, rest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(word: &str, part: Part, name: Option<&str>) -> bool {
        let record = RecordView {
            key: Some(Text(b"\xff\xc3\xa4.c")),
            value: Some(Text(br#"{"items": [{"id": 7}, {"id": 42}], "a.b": "\u00fc", "note": "id 9"}"#)),
            headers: vec![Header { key: Text(b"trace"), value: Some(Text(b"T1")) }],
            ..RecordView::default()
        };
        Filter::new(Some(word), part, name.map(str::to_owned), false).unwrap().unwrap().finds(&record)
    }

    #[test]
    fn word_is_plain_text_in_any_case_and_in_the_chosen_part() {
        assert!(
            finds("Ä.C", Part::Any, None) && finds("ä", Part::Key, None) && finds("TRACE", Part::Any, None)
        );
        assert!(
            !finds("t.", Part::Any, None)
                && !finds("ä", Part::Value, None)
                && !finds("note", Part::Header, None)
        );
    }

    #[test]
    fn name_chooses_a_header_or_a_field() {
        assert!(finds("t1", Part::Header, Some("trace")) && !finds("t1", Part::Header, Some("other")));
        assert!(finds("42", Part::Value, Some("items.id")) && finds("Ü", Part::Value, Some("a.b")));
        assert!(!finds("9", Part::Value, Some("items.id")) && !finds("", Part::Value, Some("id")));
    }

    #[test]
    fn path_may_have_a_root_and_indexes() {
        for path in ["items[1].id", "$.items.id", "$.items[*].id", "items[].id", "items[1]"] {
            assert!(finds("42", Part::Value, Some(path)), "{path}");
        }
        for path in ["items[0].id", "items[2].id", "items[x].id", "$items.id", "items[1]id"] {
            assert!(!finds("42", Part::Value, Some(path)), "{path}");
        }
    }
}
