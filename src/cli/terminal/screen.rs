//! Text that may be printed. Names, messages and paths come from clients, brokers and files: within a line,
//! they can neither control a terminal nor begin another line.

use std::fmt::Display;
use std::ops::{Add, AddAssign, Deref};

use ketcd_base::types::text::printable;

/// Whole lines whose control characters are escaped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Screen(String);

impl Screen {
    /// One line.
    pub fn line(text: impl Display) -> Self {
        Self::default().and(text)
    }

    /// The lines of a text whose line breaks are all ketcd's own.
    pub fn lines(text: &str) -> Self {
        text.split_terminator('\n').collect()
    }

    /// One line with tabs between the fields.
    pub fn fields(fields: &[String]) -> Self {
        Self(fields.iter().map(|field| printable(field)).collect::<Vec<_>>().join("\t") + "\n")
    }

    /// All of `pages`, with an empty line between them.
    pub fn pages(pages: impl IntoIterator<Item = Self>) -> Self {
        pages.into_iter().reduce(|all, page| all.and("") + page).unwrap_or_default()
    }

    /// Adds a line.
    pub fn push(&mut self, line: impl Display) {
        self.0.push_str(&printable(&line.to_string()));
        self.0.push('\n');
    }

    /// Adds a line and returns the screen, so that calls can be chained.
    pub fn and(mut self, line: impl Display) -> Self {
        self.push(line);
        self
    }
}

/// A line for each item.
impl<T: Display> FromIterator<T> for Screen {
    fn from_iter<I: IntoIterator<Item = T>>(lines: I) -> Self {
        lines.into_iter().fold(Self::default(), Self::and)
    }
}

impl AddAssign for Screen {
    fn add_assign(&mut self, below: Self) {
        self.0.push_str(&below.0);
    }
}

impl Add for Screen {
    type Output = Self;

    fn add(mut self, below: Self) -> Self {
        self += below;
        self
    }
}

impl Deref for Screen {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
impl PartialEq<&str> for Screen {
    fn eq(&self, text: &&str) -> bool {
        self.0 == *text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_screen_itself_begins_lines_and_fields() {
        let pages =
            [Screen::line("a\nb").and("\u{1b}"), Screen::fields(&["c\td".to_owned(), "e".to_owned()])];
        assert_eq!(Screen::pages(pages), "a\\nb\n\\u{1b}\n\nc\\td\te\n");
        assert_eq!(Screen::lines("a\r\n\nb"), "a\\r\n\nb\n");
    }
}
