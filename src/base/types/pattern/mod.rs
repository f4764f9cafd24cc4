//! Translates the regular expressions of Kafka to the syntax of the `regex` crate.
//!
//! Kafka has two dialects: subscriptions use RE2's, and `ssl.principal.mapping.rules` uses Java's. Both
//! differ from the crate. For example, `[\w-.]` is an error in the crate, and its `\w` also matches `é`. So
//! that class becomes `[[0-9A-Za-z_]\x{2d}\x{2e}]`.
//!
//! A translated pattern matches and captures what the original does. What the crate cannot express, such as
//! Java's look-ahead, is an error. The files `topic_patterns.txt` and `principal_rules.txt` in
//! `tests/fixtures/golden` have Kafka's results for several hundred patterns.

mod class;
mod escape;
mod group;

use group::{Group, Shape};

/// RE2's repetition limit.
const REPEAT_MAX: u32 = 1000;

/// The syntax in which a pattern is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// The syntax of RE2/J.
    Re2,
    /// The syntax of `java.util.regex`. The translation is exact only for texts without line breaks.
    Java,
}

/// Translates `pattern` for the `regex` crate, or says why that is not possible. Some invalid patterns are
/// left for the crate to refuse.
pub fn translate(pattern: &str, dialect: Dialect) -> Result<String, String> {
    let pattern = match dialect {
        Dialect::Re2 => pattern.to_owned(),
        Dialect::Java => escape::without_quotes(pattern),
    };
    let mut translator = Translator {
        dialect,
        rest: &pattern,
        out: String::new(),
        group: Group::default(),
        outer: Vec::new(),
    };
    while let Some(next) = translator.next() {
        translator.item(next)?;
    }
    Ok(translator.out)
}

struct Translator<'a> {
    dialect: Dialect,
    /// The part of the pattern that has not been read.
    rest: &'a str,
    out: String,
    /// The innermost open group, or the whole pattern.
    group: Group,
    /// The groups around `group`, the outermost first.
    outer: Vec<Group>,
}

impl<'a> Translator<'a> {
    fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let next = characters.next();
        self.rest = characters.as_str();
        next
    }

    /// Reads `text` if the rest begins with it.
    fn skip(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, fits: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !fits(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// Translates the item that begins with `first`.
    fn item(&mut self, first: char) -> Result<(), String> {
        match first {
            '*' => self.repeat("*", 0, None)?,
            '+' => self.repeat("+", 1, None)?,
            '?' => self.repeat("?", 0, Some(1))?,
            '{' => self.brace()?,
            '\\' => self.escape()?,
            '[' => {
                let class = self.class()?;
                self.push(&class, Shape::CHARACTER);
            }
            '(' => self.open_group()?,
            ')' => self.close_group()?,
            '|' => {
                self.group.begin_alternative();
                self.out.push('|');
            }
            '^' => self.push("^", Shape::EMPTY),
            '$' => self.push("$", Shape::EMPTY),
            '.' => self.push(".", Shape::CHARACTER),
            other => self.push_literal(other),
        }
        Ok(())
    }

    fn push(&mut self, text: &str, shape: Shape) {
        self.out.push_str(text);
        self.group.items.push(shape);
    }

    fn push_literal(&mut self, character: char) {
        let text = if self.group.ignores_case && character.is_ascii_alphabetic() {
            format!("[{}]", self.range(character, character))
        } else {
            literal(character)
        };
        self.push(&text, Shape::CHARACTER);
    }

    /// Translates what follows a `{`. In RE2, a brace that begins no repetition is a plain character.
    fn brace(&mut self) -> Result<(), String> {
        let before = self.rest;
        let text = self.take_while(|c| c.is_ascii_digit() || c == ',');
        let (least, most) = text.split_once(',').unwrap_or((text, text));
        if least.is_empty() || most.contains(',') || !self.skip("}") {
            if self.dialect == Dialect::Java {
                return Err("`{` begins no repetition".to_owned());
            }
            self.rest = before;
            self.push_literal('{');
            return Ok(());
        }

        let count = |digits: &str| {
            let count = digits.parse::<u32>().ok().filter(|count| *count <= REPEAT_MAX);
            count.ok_or_else(|| format!("invalid repeat count `{{{text}}}`"))
        };
        let most = if most.is_empty() { None } else { Some(count(most)?) };
        self.repeat(&format!("{{{text}}}"), count(least)?, most)
    }

    /// Repeats the last item. The crate would read a second operator as a repetition of the repetition, but
    /// RE2 refuses it, and in Java `*+` never gives back what it has matched.
    fn repeat(&mut self, operator: &str, least: u32, most: Option<u32>) -> Result<(), String> {
        let last = self.group.items.last_mut().ok_or("repetition operator missing expression")?;
        if last.is_repeated {
            return Err(format!("invalid nested repetition operator before `{operator}`"));
        }
        if self.dialect == Dialect::Java && operator != "?" {
            last.check_repeatable_as_in_java()?;
        }
        *last = last.repeated(least, most);

        self.out.push_str(operator);
        if self.skip("?") {
            self.out.push('?');
        }
        Ok(())
    }
}

/// Writes a character so that it has no special meaning, inside or outside of a class.
fn literal(character: char) -> String {
    if character.is_ascii_alphanumeric() {
        character.to_string()
    } else {
        format!(r"\x{{{:x}}}", u32::from(character))
    }
}
