//! The patterns with which a user chooses topics or groups.

use ketcd_operations::{Error, Outcome};
use regex::RegexSet;

/// The names that match one of some regular expressions, and none of some others. An expression must match
/// the whole name.
#[derive(Debug, Clone)]
pub struct Selection {
    included: RegexSet,
    excluded: RegexSet,
}

impl Selection {
    /// Each text may have several expressions with commas between them, as in MirrorMaker's settings.
    pub fn new(included: &[String], excluded: &[String]) -> Outcome<Self> {
        Ok(Self { included: whole_names(included)?, excluded: whole_names(excluded)? })
    }

    pub fn has(&self, name: &str) -> bool {
        self.included.is_match(name) && !self.excluded.is_match(name)
    }
}

fn whole_names(texts: &[String]) -> Outcome<RegexSet> {
    let patterns = texts.iter().flat_map(|text| split(text)).map(|pattern| format!("^(?:{pattern})$"));
    RegexSet::new(patterns).map_err(|error| {
        // The earlier lines of the message repeat the pattern with its anchors.
        let message = error.to_string();
        let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
        Error::invalid(format!("{:?} is not a regular expression: {reason}", texts.join(",")))
            .help("'orders.*' matches the names that begin with orders, and '.*' matches all names")
    })
}

/// Splits at the commas that are not part of an expression such as `a{1,3}` or `[,;]`.
fn split(text: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let is_separator = move |letter| {
        match letter {
            '{' | '[' | '(' => depth += 1,
            '}' | ']' | ')' => depth -= 1,
            _ => {}
        }
        letter == ',' && depth == 0
    };
    text.split(is_separator).map(str::trim).filter(|pattern| !pattern.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(included: &str, excluded: &str) -> Outcome<Selection> {
        Selection::new(&[included.to_owned()], &[excluded.to_owned()])
    }

    #[test]
    fn pattern_matches_whole_names_and_an_exclusion_wins() {
        let chosen = selection("orders.*, pay|a{1,2}", r".*\.tmp").unwrap();
        let names = ["orders", "orders.eu", "pay", "aa", "old-orders", "payments", "aaa", "orders.tmp"];
        assert_eq!(names.map(|name| chosen.has(name)), [true, true, true, true, false, false, false, false]);
    }

    #[test]
    fn empty_pattern_matches_nothing() {
        assert!(!selection("", "").unwrap().has("orders"));
    }

    #[test]
    fn invalid_pattern_is_named_in_one_line() {
        let error = selection("orders(", "").unwrap_err();
        assert_eq!(error.cause, "\"orders(\" is not a regular expression: unclosed group");
    }
}
