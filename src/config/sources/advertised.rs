//! File references in `advertised.listeners`: the address of a load balancer is known only after the broker
//! has started, and it can change.

use std::collections::BTreeMap;

use super::origin::{Entry, ReadText};
use super::placeholder::fill_in;
use crate::problem::Problem;

pub const KEY: &str = "advertised.listeners";

/// Whether the entry has files, which may change while the broker runs.
pub fn names_a_file(entry: &Entry) -> bool {
    has_file(&entry.value)
}

fn has_file(text: &str) -> bool {
    text.contains("${file:") || text.contains("${directory:")
}

/// Fills in the addresses of the entry. An address whose file is missing or empty is left out with a warning,
/// unless no other address remains.
pub fn fill_in_addresses(
    entry: &Entry,
    env: &BTreeMap<String, String>,
    read: &ReadText,
    problems: &mut Vec<Problem>,
) -> Result<String, String> {
    let mut known = Vec::new();
    let mut missing = Vec::new();
    for text in entry.value.split(',') {
        let filled = fill_in(KEY, text, env, read).and_then(|filled| match filled.split_once("://") {
            Some((_, address)) if has_file(text) && (address.is_empty() || address.starts_with(':')) => {
                Err("names a file that is empty".to_owned())
            }
            _ => Ok(filled),
        });
        match filled {
            Ok(filled) => known.push(filled),
            Err(reason) if has_file(text) => missing.push((text.trim(), reason)),
            Err(reason) => return Err(reason),
        }
    }
    if known.is_empty() {
        return Err(missing.into_iter().next().map_or_else(String::new, |(_, reason)| reason));
    }
    problems.extend(missing.into_iter().map(|(text, reason)| {
        Problem::warning(format!("{text} is not advertised yet: it {reason}"))
            .at(&entry.origin)
            .help("the file is read again while the broker runs")
    }));
    Ok(known.join(","))
}
