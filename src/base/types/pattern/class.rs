//! Translates classes of characters, such as `[^a-z\d]`.

use super::escape::Member;
use super::{Dialect, Translator, literal};

/// The names that RE2 allows between `[:` and `:]`.
const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
    "upper", "word", "xdigit",
];
const UNCLOSED: &str = "unclosed character class";

impl Translator<'_> {
    /// Reads a class from after its `[` to its `]`, and returns its translation.
    pub(super) fn class(&mut self) -> Result<String, String> {
        let negation = if self.skip("^") { "^" } else { "" };
        let mut members = String::new();
        // A `]` at the beginning is a plain character.
        while members.is_empty() || !self.skip("]") {
            let part = match self.dialect {
                Dialect::Re2 => self.posix_class()?,
                Dialect::Java => self.nested_class(members.is_empty())?,
            };
            members += &match part {
                Some(class) => class,
                None => self.member_or_range()?,
            };
        }
        Ok(format!("[{negation}{members}]"))
    }

    /// Reads RE2's `[:NAME:]`, if it comes next.
    fn posix_class(&mut self) -> Result<Option<String>, String> {
        let before = self.rest;
        if self.skip("[:") {
            let name = self.take_while(|c| c.is_ascii_alphabetic() || c == '^');
            if self.skip(":]") {
                if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                    return Err(format!("invalid character class range: `[:{name}:]`"));
                }
                return Ok(Some(format!("[:{name}:]")));
            }
        }
        self.rest = before;
        Ok(None)
    }

    /// Reads Java's union `[..]` or intersection `&&[..]`, if one comes next. The meaning of other forms of
    /// the intersection depends on the version of Java.
    fn nested_class(&mut self, is_first: bool) -> Result<Option<String>, String> {
        if self.skip("[") {
            return self.class().map(Some);
        }
        if !self.skip("&&") {
            return Ok(None);
        }
        if !is_first && self.skip("[") {
            let other = self.class()?;
            if self.rest.starts_with(']') {
                return Ok(Some(format!("&&{other}")));
            }
        }
        Err("`&&` is supported only in the form [..&&[..]]".to_owned())
    }

    /// Reads a character, a range or an escaped class. Only a character can begin a range, so the hyphen in
    /// `[\w-.]` is a plain character.
    fn member_or_range(&mut self) -> Result<String, String> {
        let first = match self.member()? {
            Member::Character(first) => first,
            Member::Class(class) => return Ok(class),
        };
        let hyphen_is_plain =
            self.rest.starts_with("-]") || (self.dialect == Dialect::Java && self.rest.starts_with("-["));
        if hyphen_is_plain || !self.skip("-") {
            return Ok(self.range(first, first));
        }
        match self.member()? {
            Member::Character(last) if first <= last => Ok(self.range(first, last)),
            _ => Err(format!("invalid character class range after `{first}`")),
        }
    }

    fn member(&mut self) -> Result<Member, String> {
        match self.next().ok_or(UNCLOSED)? {
            '\\' => self.escaped_member(),
            other => Ok(Member::Character(other)),
        }
    }

    /// Writes the characters from `first` to `last` for use in a class, in both cases if case is ignored.
    pub(super) fn range(&self, first: char, last: char) -> String {
        let mut text = literal(first);
        if first != last {
            text = format!("{text}-{}", literal(last));
        }
        if self.group.ignores_case {
            for letter in (first..=last.min('z')).filter(char::is_ascii_alphabetic) {
                text.extend([letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
            }
        }
        text
    }
}
