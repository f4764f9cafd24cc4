//! Reads the syntax of JAAS. Words, quotes and comments follow the rules of `java.io.StreamTokenizer`.

use std::collections::BTreeMap;

use super::JaasConfig;

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
const LINE_ENDS: [char; 2] = ['\n', '\r'];
/// A variable that was written for a properties file has this in the place of `"`.
const ESCAPED_QUOTE: &str = "\\\"";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    Java,
    /// For entries that Java refuses but whose meaning is clear: the semicolon is optional, a value without
    /// quotes goes on to the next blank, and the backslashes of a properties file may be left over.
    Lenient,
}

/// Why a text is not JAAS. A message is the end of a sentence that begins with the name of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    #[error("has more than one login module")]
    SeveralModules,
    #[error("has a section without a name")]
    SectionWithoutName,
    #[error("has no {{ after the name of a section")]
    SectionWithoutBrace,
    #[error("has two sections with the same name")]
    RepeatedSection,
    #[error("has no login module")]
    NoModule,
    #[error("has no control flag, such as required, after the module")]
    NoControlFlag,
    #[error("has neither an option nor a semicolon where one is expected")]
    NoOptionOrSemicolon,
    #[error("has an option without =")]
    OptionWithoutEquals,
    #[error("has an option without a value")]
    OptionWithoutValue,
    #[error("has a quotation mark without its end")]
    OpenQuote,
}

pub struct Reader<'t> {
    rest: &'t str,
    syntax: Syntax,
}

impl<'t> Reader<'t> {
    pub const fn new(text: &'t str, syntax: Syntax) -> Self {
        Self { rest: text, syntax }
    }

    /// The text that has not been read.
    pub const fn rest(&self) -> &'t str {
        self.rest
    }

    pub fn only_entry(&mut self) -> Result<JaasConfig, SyntaxError> {
        let entry = self.entry()?;
        if self.is_at_end() { Ok(entry) } else { Err(SyntaxError::SeveralModules) }
    }

    /// Reads `NAME { ENTRY... };` up to the end of the text.
    pub fn sections(&mut self) -> Result<BTreeMap<String, Vec<JaasConfig>>, SyntaxError> {
        let mut sections = BTreeMap::new();
        while !self.is_at_end() {
            let name = self.name()?.ok_or(SyntaxError::SectionWithoutName)?;
            if !self.take_symbol("{") {
                return Err(SyntaxError::SectionWithoutBrace);
            }

            let mut entries = Vec::new();
            while !self.take_symbol("}") {
                entries.push(self.entry()?);
            }
            self.take_symbol(";");

            if sections.insert(name, entries).is_some() {
                return Err(SyntaxError::RepeatedSection);
            }
        }
        Ok(sections)
    }

    fn entry(&mut self) -> Result<JaasConfig, SyntaxError> {
        let class = self.name()?.ok_or(SyntaxError::NoModule)?;
        let flag = self.name()?.unwrap_or_default().to_ascii_lowercase();
        if !CONTROL_FLAGS.contains(&flag.as_str()) {
            return Err(SyntaxError::NoControlFlag);
        }

        let mut options = BTreeMap::new();
        while !self.take_end_of_entry() {
            let name = self.name()?.ok_or(SyntaxError::NoOptionOrSemicolon)?;
            if !self.take_symbol("=") {
                return Err(SyntaxError::OptionWithoutEquals);
            }
            options.insert(name, self.value()?.into());
        }

        let module = class.rsplit('.').next().unwrap_or_default().to_owned();
        Ok(JaasConfig { module, options })
    }

    fn take_end_of_entry(&mut self) -> bool {
        if self.syntax == Syntax::Java {
            return self.take_symbol(";");
        }
        while self.take_symbol(";") {}
        self.is_at_end()
    }

    /// A word or a quoted text; `None` if something else comes next.
    fn name(&mut self) -> Result<Option<String>, SyntaxError> {
        self.skip_blanks_and_comments();
        if let Some(quote) = self.take_quote() {
            return self.quoted(quote).map(Some);
        }

        let word = match self.syntax {
            Syntax::Java => {
                self.take_while(|c| c.is_ascii_alphanumeric() || "._-$*".contains(c) || !c.is_ascii())
            }
            Syntax::Lenient => self.take_while(|c| !c.is_whitespace() && !"=;\\".contains(c)),
        };
        Ok(if word.is_empty() { None } else { Some(word.to_owned()) })
    }

    fn value(&mut self) -> Result<String, SyntaxError> {
        if self.syntax == Syntax::Java {
            return self.name()?.ok_or(SyntaxError::OptionWithoutValue);
        }

        let blanks = self.take_while(char::is_whitespace);
        if let Some(quote) = self.take_quote() {
            return self.quoted(quote);
        }
        // In `a= b=c`, the first option is empty.
        if !blanks.is_empty() && self.rest.split_whitespace().next().is_some_and(|next| next.contains('=')) {
            return Ok(String::new());
        }

        let word = self.take_while(|c| !c.is_whitespace());
        Ok(if self.is_at_end() { word.trim_end_matches(';') } else { word }.to_owned())
    }

    fn take_quote(&mut self) -> Option<&'static str> {
        if self.syntax == Syntax::Lenient && self.take(ESCAPED_QUOTE) {
            return Some(ESCAPED_QUOTE);
        }
        ["\"", "'"].into_iter().find(|quote| self.take(quote))
    }

    /// The text up to the closing `quote`. For Java, the end of the line closes it too.
    fn quoted(&mut self, quote: &str) -> Result<String, SyntaxError> {
        let mut text = String::new();
        while !self.take(quote) {
            match self.take_character().ok_or(SyntaxError::OpenQuote)? {
                '\n' | '\r' if self.syntax == Syntax::Java => break,
                '\\' => text.extend(self.escaped()),
                character => text.push(character),
            }
        }
        Ok(text)
    }

    /// The character that the text after a backslash stands for.
    fn escaped(&mut self) -> Option<char> {
        let octal = (1..=3).rev().filter_map(|length| self.rest.get(..length)).find_map(|digits| {
            let code = u8::from_str_radix(digits, 8).ok()?;
            (!digits.starts_with('+')).then_some((digits, code))
        });
        if let Some((digits, code)) = octal {
            self.take(digits);
            return Some(code.into());
        }

        Some(match self.take_character()? {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            other => other,
        })
    }

    fn skip_blanks_and_comments(&mut self) {
        let is_lenient = self.syntax == Syntax::Lenient;
        loop {
            self.take_while(|c| c <= ' ' || is_lenient && (c.is_whitespace() || c == '\\'));
            if self.take("/*") {
                self.rest = self.rest.split_once("*/").map_or("", |(_, after)| after);
            } else if self.take("/") {
                // One slash is enough for Java.
                self.take_while(|c| !LINE_ENDS.contains(&c));
            } else {
                return;
            }
        }
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_blanks_and_comments();
        self.rest.is_empty()
    }

    fn take_symbol(&mut self, symbol: &str) -> bool {
        self.skip_blanks_and_comments();
        self.take(symbol)
    }

    fn take(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn take_character(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let first = characters.next();
        self.rest = characters.as_str();
        first
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'t str {
        let length = self.rest.find(|c| !accepts(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }
}
