//! Translates what follows a backslash.

use super::group::Shape;
use super::{Dialect, Translator};

/// The classes that Java writes as `\p{NAME}` and limits to ASCII. The crate writes them as `[:name:]`.
const JAVA_POSIX_CLASSES: [&str; 13] = [
    "Alnum", "Alpha", "ASCII", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
    "Upper", "XDigit",
];

/// An escape that is also valid inside a class.
pub enum Member {
    Character(char),
    /// The translation of a class, such as `\d`.
    Class(String),
}

/// Replaces each `\Q..\E` by escapes of its characters. Java does this before it parses a pattern, so quotes
/// also work inside a class.
pub fn without_quotes(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        let mut characters = after.chars();
        let escaped = characters.next();
        rest = characters.as_str();
        if escaped == Some('Q') {
            let (quoted, after_quote) = split_quote(rest);
            out.extend(quoted.chars().map(|c| format!(r"\x{{{:x}}}", u32::from(c))));
            rest = after_quote;
        } else {
            out.push('\\');
            out.extend(escaped);
        }
    }
    out + rest
}

/// Splits the text after a `\Q` into the quoted text and the rest. A quote may be left open.
fn split_quote(text: &str) -> (&str, &str) {
    text.split_once(r"\E").unwrap_or((text, ""))
}

impl Translator<'_> {
    /// Translates an escape outside of a class. Java's `\b` is refused, because its meaning depends on the
    /// version of Java.
    pub(super) fn escape(&mut self) -> Result<(), String> {
        let before = self.rest;
        match (self.next(), self.dialect) {
            (Some('A'), _) => self.push(r"\A", Shape::EMPTY),
            (Some('z'), _) | (Some('Z'), Dialect::Java) => self.push(r"\z", Shape::EMPTY),
            (Some(boundary @ ('b' | 'B')), Dialect::Re2) => {
                self.push(&format!(r"(?-u:\{boundary})"), Shape::EMPTY);
            }
            (Some('Q'), _) => {
                let (quoted, rest) = split_quote(self.rest);
                self.rest = rest;
                quoted.chars().for_each(|character| self.push_literal(character));
            }
            _ => {
                self.rest = before;
                match self.escaped_member()? {
                    Member::Character(character) => self.push_literal(character),
                    Member::Class(class) => self.push(&class, Shape::CHARACTER),
                }
            }
        }
        Ok(())
    }

    /// Reads the character or the class after a backslash.
    pub(super) fn escaped_member(&mut self) -> Result<Member, String> {
        let escaped = self.next().ok_or("trailing backslash at end of expression")?;
        let members = match (escaped.to_ascii_lowercase(), self.dialect) {
            ('d', _) => "0-9".to_owned(),
            ('w', _) => "0-9A-Za-z_".to_owned(),
            ('s', Dialect::Re2) => r"\t\n\f\r\x20".to_owned(),
            ('s', Dialect::Java) => r"\t\n\v\f\r\x20".to_owned(),
            ('p', _) => self.property()?,
            _ => {
                let character = self.escaped_character(escaped).map(Member::Character);
                return character.ok_or_else(|| format!("invalid or unsupported escape: `\\{escaped}`"));
            }
        };
        let negation = if escaped.is_ascii_uppercase() { "^" } else { "" };
        Ok(Member::Class(format!("[{negation}{members}]")))
    }

    fn escaped_character(&mut self, escaped: char) -> Option<char> {
        match (escaped, self.dialect) {
            ('a', _) => Some('\x07'),
            ('f', _) => Some('\x0c'),
            ('n', _) => Some('\n'),
            ('r', _) => Some('\r'),
            ('t', _) => Some('\t'),
            ('v', Dialect::Re2) => Some('\x0b'),
            ('e', Dialect::Java) => Some('\x1b'),
            ('u', Dialect::Java) => self.hexadecimal(4),
            ('x', _) if self.rest.starts_with('{') => {
                char::from_u32(u32::from_str_radix(&self.in_braces()?, 16).ok()?)
            }
            ('x', _) => self.hexadecimal(2),
            ('0'..='7', Dialect::Re2) => self.octal(escaped),
            _ => (!escaped.is_ascii_alphanumeric()).then_some(escaped),
        }
    }

    fn hexadecimal(&mut self, digits: usize) -> Option<char> {
        char::from_u32((0..digits).try_fold(0, |number, _| Some(number * 16 + self.next()?.to_digit(16)?))?)
    }

    /// Reads an octal number of at most three digits. A single digit other than `0` would be a back
    /// reference.
    fn octal(&mut self, first: char) -> Option<char> {
        let more: Vec<u32> = self.rest.chars().take(2).map_while(|c| c.to_digit(8)).collect();
        if more.is_empty() && first != '0' {
            return None;
        }
        self.rest = self.rest.get(more.len()..)?;
        char::from_u32(more.into_iter().fold(first.to_digit(8)?, |number, digit| number * 8 + digit))
    }

    /// Reads a name or a number between braces.
    fn in_braces(&mut self) -> Option<String> {
        self.next();
        let text = self.take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '^'));
        self.skip("}").then(|| text.to_owned())
    }

    /// Reads the name after `\p`, and returns the members of that class.
    fn property(&mut self) -> Result<String, String> {
        let name = if self.rest.starts_with('{') { self.in_braces() } else { self.next().map(String::from) };
        let name = name.ok_or(r"`\p` lacks a valid name")?;
        // A general category has a capital letter and at most one small letter, as `L` and `Lu` have.
        let is_category = matches!(name.as_bytes(), [b'A'..=b'Z'] | [b'A'..=b'Z', b'a'..=b'z']);

        match self.dialect {
            Dialect::Re2 => Ok(match name.strip_prefix('^') {
                Some(negated) => format!(r"\P{{{negated}}}"),
                None => format!(r"\p{{{name}}}"),
            }),
            Dialect::Java if self.group.ignores_case => Err(r"`\p` is not supported after `(?i)`".to_owned()),
            Dialect::Java if is_category => Ok(format!(r"\p{{{name}}}")),
            Dialect::Java if JAVA_POSIX_CLASSES.contains(&name.as_str()) => {
                Ok(format!("[:{}:]", name.to_ascii_lowercase()))
            }
            Dialect::Java => Err(format!(r"`\p{{{name}}}` is not supported")),
        }
    }
}
