//! Counts the methods of each type across the files of its crate. The limit for the lines of a file does not
//! see a type whose methods are spread over many files.
//!
//! Methods of traits count too, and tests do not. Types of one crate that have the same name count as one.

use std::collections::BTreeMap;

use crate::source::Source;
use crate::{all_sources, assert_tidy, snippet};

/// The number of methods of the largest type. Lower it when that type shrinks, and never raise it.
const METHODS_MAX: usize = 196;

/// Returns the number of methods of each type of the product, by names such as `log::Log`.
fn counts(sources: &[Source]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for source in sources.iter().filter(|source| !source.is_test_file) {
        let ["src", folder, ..] = source.module()[..] else { continue };
        for (header, methods) in source.impl_blocks() {
            *counts.entry(format!("{folder}::{}", type_of(header))).or_default() += methods;
        }
    }
    counts
}

/// Returns the name of the type in the `header` of an `impl` block, without its path and its parameters.
fn type_of(header: &str) -> String {
    let mut depth = 0;
    let mut outside = String::new();
    for c in header.replace("->", "").chars() {
        match c {
            '<' => depth += 1,
            '>' => depth -= 1,
            _ if depth == 0 => outside.push(c),
            _ => {}
        }
    }
    let path = outside.split_whitespace().take_while(|word| *word != "where").last().unwrap_or_default();
    path.rsplit("::").next().unwrap_or_default().to_owned()
}

/// Names the types with more than `most` methods. Also complains if no type has that many, because the
/// largest type could then grow again unnoticed.
fn broken(sources: &[Source], most: usize) -> Vec<String> {
    let counts = counts(sources);
    let largest = counts.values().copied().max().unwrap_or_default();
    if largest < most {
        return vec![format!("the largest type has only {largest} methods: lower METHODS_MAX to that")];
    }

    let error = |(name, count)| {
        format!("{name} has {count} methods: move a subject to a type of its own (at most {most})")
    };
    counts.into_iter().filter(|(_, count)| *count > most).map(error).collect()
}

#[test]
fn largest_type_gets_no_more_methods() {
    assert_tidy(broken(all_sources(), METHODS_MAX));
}

#[test]
fn methods_are_counted_across_the_files_of_a_crate_without_tests() {
    let first = "impl<F: Fn() -> u8> Log<F> {\n    fn a(f: impl Fn()) { fn inner() {} }\n    \
                 // fn comment() {}\n    #[cfg(test)]\n    fn b() {}\n    const C: fn() = d;\n}";
    let second = "impl<F> Extension for super::Log<F>\nwhere\n    F: Send,\n{\n    fn e() {}\n}\n\
                  fn free() {}\n#[cfg(test)]\nimpl Log {\n    fn f() {}\n}";
    let other = "impl Log {\n    pub const fn g() {}\n}";
    let mut tests = snippet("src/log/tests/mod.rs", other);
    tests.is_test_file = true;
    let sources = [
        snippet("src/log/lib.rs", first),
        snippet("src/log/read/mod.rs", second),
        snippet("src/tier/lib.rs", other),
        snippet("tests/harness/lib.rs", other),
        tests,
    ];

    assert_eq!(counts(&sources), BTreeMap::from([("log::Log".to_owned(), 2), ("tier::Log".to_owned(), 1)]));
    assert_tidy(broken(&sources, 2));
    assert!(broken(&sources, 1)[0].starts_with("log::Log has 2 methods"));
    assert!(broken(&sources, 3)[0].contains("lower METHODS_MAX"));
}
