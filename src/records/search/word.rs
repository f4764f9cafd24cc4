//! Finds a word in bytes as a person reads them: with the escapes of JSON resolved, and with integers as
//! numbers.

use std::borrow::Cow;

use ketcd_operations::prelude::*;
use regex::bytes::{Captures, Regex, RegexBuilder};
use serde_json::Number;

use super::json::{Json, Shape, is_same_number};

/// Escapes in a row, since two of them may be one character.
const ESCAPES: &str = r#"(?:\\u[0-9a-fA-F]{4}|\\["\\/bfnrt])+"#;

#[derive(Debug)]
pub struct Word {
    pattern: Regex,
    escapes: Regex,
    /// The word, if it is a number of JSON.
    number: Option<String>,
    integer: Option<i64>,
    /// It must be all of the bytes or of a field of JSON, in the same case.
    is_exact: bool,
}

impl Word {
    pub fn new(word: &str, is_exact: bool) -> Outcome<Self> {
        let literal = regex::escape(word);
        let pattern = if is_exact { format!("^{literal}$") } else { format!("(?i){literal}") };
        let compile = |pattern: &str| {
            let compiled = RegexBuilder::new(pattern).size_limit(1 << 20).build();
            compiled.map_err(|_| Error::invalid("the search text is too long"))
        };
        Ok(Self {
            pattern: compile(&pattern)?,
            escapes: compile(ESCAPES)?,
            number: word.parse::<Number>().is_ok().then(|| word.to_owned()),
            integer: word.parse::<Number>().ok().and_then(|number| number.as_i64()),
            is_exact,
        })
    }

    pub fn is_in(&self, bytes: &[u8]) -> bool {
        if self.pattern.is_match(bytes) || self.is_integer(bytes) {
            return true;
        }
        if self.is_exact {
            return Json::parse(bytes).is_some_and(|json| self.is_in_json(json));
        }
        if !bytes.contains(&b'\\') {
            return false;
        }

        // JSON in a string of JSON is escaped twice.
        let once = self.unescaped(bytes);
        self.pattern.is_match(&once) || self.pattern.is_match(&self.unescaped(&once))
    }

    pub fn is_in_json(&self, json: Json<'_>) -> bool {
        match json.shape() {
            Shape::String(text) if self.is_exact => self.pattern.is_match(text.as_bytes()),
            Shape::String(text) => self.is_in(text.as_bytes()),
            Shape::Literal => {
                self.pattern.is_match(json.text.as_bytes())
                    || self.number.as_ref().is_some_and(|number| is_same_number(json.text, number))
            }
            _ if !self.is_exact => self.is_in(json.text.as_bytes()),
            Shape::Array(items) => items.into_iter().any(|item| self.is_in_json(item)),
            Shape::Object(fields) => fields.into_iter().any(|(_, field)| self.is_in_json(field)),
        }
    }

    /// Whether Java's `LongSerializer` or `IntegerSerializer` makes these bytes of the word.
    fn is_integer(&self, bytes: &[u8]) -> bool {
        let Some(long) = self.integer else { return false };
        bytes == long.to_be_bytes() || i32::try_from(long).is_ok_and(|int| bytes == int.to_be_bytes())
    }

    fn unescaped<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        self.escapes.replace_all(bytes, |found: &Captures<'_>| {
            let escapes = found.get_match().as_bytes();
            let text = serde_json::from_slice::<String>(&[b"\"", escapes, b"\""].concat());
            text.map_or_else(|_| escapes.to_vec(), String::into_bytes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_is_found_where_json_escapes_it() {
        let json = concat!(
            r#"{"city": "Z\u00FCrich", "url": "a\/b", "key": "\ud83d\udd11", "#,
            r#""inner": "\"K\\u00f6ln\"", "odd": "\ud83d"}"#,
        )
        .as_bytes();
        for word in ["zürich", r#""city": "Zür"#, "a/b", "🔑", "Köln", r"\u00fc"] {
            assert!(Word::new(word, false).unwrap().is_in(json), "{word}");
        }
        assert!(!Word::new("Zurich", false).unwrap().is_in(json));
    }

    #[test]
    fn exact_word_is_all_of_the_bytes_or_of_a_field() {
        let is_in = |word, text: &str| Word::new(word, true).unwrap().is_in(text.as_bytes());
        assert!(is_in("user1", "user1") && is_in("ü", r#"{"a": ["\u00fc"]}"#) && is_in("1.50", "[1.50]"));
        for text in ["user10", "User1", "user1\n", r#"{"user1": "user12"}"#] {
            assert!(!is_in("user1", text), "{text}");
        }
        assert!(!is_in("42", r#"{"id": 421}"#));
    }

    #[test]
    fn large_numbers_are_compared_with_all_their_digits() {
        let is_in = |word, number| Word::new(word, true).unwrap().is_in(format!("[{number}]").as_bytes());
        assert!(is_in("100000000000000012345", "100000000000000012345") && is_in("1.5", "15.0e-1"));
        assert!(!is_in("100000000000000012345", "100000000000000012346") && !is_in("15", "150"));
    }

    #[test]
    fn deeply_nested_json_is_searched_without_exhausting_the_stack() {
        let nested = format!("{}7{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(!Word::new("8", true).unwrap().is_in(nested.as_bytes()));
    }

    #[test]
    fn number_finds_an_integer_of_four_or_eight_bytes() {
        let word = Word::new("-42", false).unwrap();
        assert!(word.is_in(&(-42_i32).to_be_bytes()) && word.is_in(&(-42_i64).to_be_bytes()));
        assert!(!word.is_in(&42_i32.to_be_bytes()));
    }
}
