//! Debezium makes packages of hosts and tables, such as `shop-db.2024_orders`, which the compiler refuses.

use anyhow::Result;
use regex::{Captures, Regex};

/// A rewrite matches comments and strings first, so that nothing in them is changed.
pub const KEPT: &str = r#"(?sx) (?<kept> //[^\n]* | /\*.*?\*/ | "(?:[^"\\]|\\.)*" | '(?:[^'\\]|\\.)*' )"#;

/// Puts `_` in the place of each hyphen of a name, and before each part that begins with a digit.
pub fn made_valid(text: &str) -> Result<String> {
    let names = Regex::new(&format!(r"{KEPT} | \b [[:alpha:]_] [[:word:].-]*"))?;
    let first_digit = Regex::new(r"\.([0-9])")?;

    let valid = names.replace_all(text, |found: &Captures<'_>| match found.name("kept") {
        Some(kept) => kept.as_str().to_owned(),
        None => first_digit.replace_all(found.get_match().as_str(), "._$1").replace('-', "_"),
    });
    Ok(valid.into_owned())
}
