//! The replacement of a mapping rule, such as `$1@$2`, with the meaning that it has in Kafka.

use regex::{Captures, Regex};

/// A parsed replacement.
#[derive(Debug, Clone)]
pub struct Replacement(Vec<Part>);

#[derive(Debug, Clone, Copy)]
enum Part {
    Character(char),
    /// The text of the group with this number. It is empty if the group has not matched.
    Group(usize),
}

/// Kafka accepts a rule with such a replacement at its start, but then fails at each login that matches it.
#[derive(Debug, thiserror::Error)]
#[error("has a $ in its replacement that names no group of the pattern")]
pub struct NoSuchGroup;

impl Replacement {
    /// Parses the replacement for `pattern`. A backslash quotes the next character.
    pub fn parse(text: &str, pattern: &Regex) -> Result<Self, NoSuchGroup> {
        let text = quote_missing_group(text, pattern.captures_len() - 1)?;
        let mut parts = Vec::new();
        let mut characters = text.chars();
        while let Some(character) = characters.next() {
            parts.push(match character {
                '\\' => Part::Character(characters.next().unwrap_or('\\')),
                '$' => {
                    let (group, rest) = read_group(characters.as_str(), pattern).ok_or(NoSuchGroup)?;
                    characters = rest.chars();
                    Part::Group(group)
                }
                other => Part::Character(other),
            });
        }
        Ok(Self(parts))
    }

    /// Replaces each match of `pattern` in `text`, as Java's `replaceAll` does. Unlike the crate's function,
    /// that also replaces an empty match directly after another match.
    pub fn replace_all(&self, pattern: &Regex, text: &str) -> String {
        let mut out = String::new();
        let (mut copied, mut from) = (0, 0);
        while let Some(captures) = pattern.captures_at(text, from) {
            let found = captures.get_match();
            out.push_str(text.get(copied..found.start()).unwrap_or_default());
            self.expand(&captures, &mut out);
            (copied, from) = (found.end(), found.end());
            if found.is_empty() {
                let Some(next) = text.get(from..).and_then(|rest| rest.chars().next()) else { break };
                from += next.len_utf8();
            }
        }
        out + text.get(copied..).unwrap_or_default()
    }

    fn expand(&self, captures: &Captures<'_>, out: &mut String) {
        for part in &self.0 {
            match *part {
                Part::Character(character) => out.push(character),
                Part::Group(group) => out.extend(captures.get(group).map(|found| found.as_str())),
            }
        }
    }
}

/// If a pattern has groups, Kafka takes one `$` before the number of a missing group as a plain character.
/// With several of them, it puts its backslashes in the wrong places.
fn quote_missing_group(text: &str, groups: usize) -> Result<String, NoSuchGroup> {
    let mut quoted = text.to_owned();
    for (at, _) in text.match_indices('$').filter(|_| groups > 0) {
        let after = text.get(at + 1..).unwrap_or_default();
        let digits: String = after.chars().take_while(char::is_ascii_digit).collect();
        let Some(first) = digits.bytes().next().filter(|first| *first != b'0') else { continue };
        let is_missing = usize::from(first - b'0') > groups;
        if digits.parse::<i32>().is_err() || (is_missing && quoted.len() > text.len()) {
            return Err(NoSuchGroup);
        }
        if is_missing {
            quoted.insert(at, '\\');
        }
    }
    Ok(quoted)
}

/// Reads the `{NAME}` or the number after a `$`, and returns the number of the group and the rest. A number
/// has as many digits as still name a group, so `$12` is the group 1 and a `2` if there are fewer than 12.
fn read_group<'a>(text: &'a str, pattern: &Regex) -> Option<(usize, &'a str)> {
    if let Some(named) = text.strip_prefix('{') {
        let (name, rest) = named.split_once('}')?;
        return Some((pattern.capture_names().position(|known| known == Some(name))?, rest));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|length| {
        let (number, rest) = text.split_at(length);
        Some((number.parse().ok().filter(|group| *group < pattern.captures_len())?, rest))
    })
}
