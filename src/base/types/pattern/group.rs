//! Translates groups and flags, and tracks what a group can match.

use std::mem;

use super::{Dialect, Translator};

/// The properties of an item that decide whether the crate repeats it as Java does.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    may_be_empty: bool,
    /// Whether the item has alternatives, or a repetition without a fixed count.
    varies: bool,
    /// How deeply capturing groups are nested in the item.
    captures: Captures,
    pub is_repeated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Captures {
    Nothing,
    /// The item is a capturing group that contains no other.
    Itself,
    /// The item is a group that contains a capturing group.
    Inside,
}

impl Shape {
    /// An item that matches one character.
    pub const CHARACTER: Self =
        Self { may_be_empty: false, varies: false, captures: Captures::Nothing, is_repeated: false };
    /// An item that matches no character, such as `^`.
    pub const EMPTY: Self = Self { may_be_empty: true, ..Self::CHARACTER };

    pub fn repeated(self, least: u32, most: Option<u32>) -> Self {
        Self {
            may_be_empty: self.may_be_empty || least == 0,
            varies: self.varies || most != Some(least),
            is_repeated: true,
            ..self
        }
    }

    /// Java ends a repetition after an empty round, and keeps what that round has captured. It also keeps the
    /// captures inside a group of fixed length when it gives a round back. The crate does neither.
    pub fn check_repeatable_as_in_java(self) -> Result<(), String> {
        if self.may_be_empty {
            Err("the repetition of something that can be empty is not supported".to_owned())
        } else if self.captures == Captures::Inside && !self.varies {
            Err("a capturing group inside a repeated group of fixed length is not supported".to_owned())
        } else {
            Ok(())
        }
    }
}

/// A group whose `)` has not been read.
#[derive(Debug, Default)]
pub struct Group {
    /// Whether Java's flag `i` is on. It applies only to ASCII, unlike the crate's, so the translation writes
    /// both cases of each letter.
    pub ignores_case: bool,
    is_capturing: bool,
    /// The items of the alternatives before the current one.
    earlier: Vec<Vec<Shape>>,
    /// The items of the current alternative.
    pub items: Vec<Shape>,
}

impl Group {
    pub fn begin_alternative(&mut self) {
        self.earlier.push(mem::take(&mut self.items));
    }

    fn shape(&self) -> Shape {
        let alternatives = || self.earlier.iter().chain([&self.items]);
        let captures = if alternatives().flatten().any(|item| item.captures != Captures::Nothing) {
            Captures::Inside
        } else if self.is_capturing {
            Captures::Itself
        } else {
            Captures::Nothing
        };
        Shape {
            may_be_empty: alternatives().any(|items| items.iter().all(|item| item.may_be_empty)),
            varies: !self.earlier.is_empty() || self.items.iter().any(|item| item.varies),
            captures,
            is_repeated: false,
        }
    }
}

impl Translator<'_> {
    /// Translates what follows a `(`.
    pub(super) fn open_group(&mut self) -> Result<(), String> {
        if !self.skip("?") {
            self.enter("(", true);
        } else if self.skip("<") || (self.dialect == Dialect::Re2 && self.skip("P<")) {
            let name = self.take_while(|c| c.is_ascii_alphanumeric() || c == '_');
            if !self.skip(">") {
                return Err(self.unsupported_group(&format!("<{name}")));
            }
            self.enter(&format!("(?<{name}>"), true);
        } else {
            self.flags()?;
        }
        Ok(())
    }

    /// Translates what follows the `(?` of `(?FLAGS)` or `(?FLAGS:`.
    fn flags(&mut self) -> Result<(), String> {
        // Java's `d`, `m` and `s` concern only line breaks.
        let known = if self.dialect == Dialect::Java { "idms-" } else { "imsU-" };
        let flags = self.take_while(|c| known.contains(c));
        let kept = if self.dialect == Dialect::Java { "" } else { flags };

        if self.skip(":") {
            self.enter(&format!("(?{kept}:"), false);
        } else if !self.skip(")") {
            return Err(self.unsupported_group(flags));
        } else if kept.is_empty() {
            self.push("(?:)", Shape::EMPTY);
        } else {
            self.push(&format!("(?{kept})"), Shape::EMPTY);
        }

        if self.dialect == Dialect::Java {
            let (on, off) = flags.split_once('-').unwrap_or((flags, ""));
            self.group.ignores_case = (self.group.ignores_case || on.contains('i')) && !off.contains('i');
        }
        Ok(())
    }

    /// The error for a group that begins with `(?`, the text `read` and the next character.
    fn unsupported_group(&mut self, read: &str) -> String {
        format!("invalid or unsupported Perl syntax: `(?{read}{}`", String::from_iter(self.next()))
    }

    fn enter(&mut self, opening: &str, is_capturing: bool) {
        let inner = Group { ignores_case: self.group.ignores_case, is_capturing, ..Group::default() };
        self.outer.push(mem::replace(&mut self.group, inner));
        self.out.push_str(opening);
    }

    pub(super) fn close_group(&mut self) -> Result<(), String> {
        let outer = self.outer.pop().ok_or("unexpected `)`")?;
        let inner = mem::replace(&mut self.group, outer);
        self.push(")", inner.shape());
        Ok(())
    }
}
