//! The table of the promises of tiered storage quotes the present manual, and names tests that exist.

use std::fs::read_to_string;

use super::source::{Source, read_tree, repository};

const PAGES: [&str; 3] = ["docs/tiered-storage.md", "docs/failures.md", "docs/disaster-recovery.md"];

#[test]
fn each_promise_is_in_the_manual_and_has_its_tests() {
    let manual = PAGES.map(|page| read_to_string(repository(page)).unwrap()).concat();
    let manual = manual.split_whitespace().collect::<Vec<_>>().join(" ");
    let code: String = ["src", "tests"].map(read_tree).iter().flatten().map(Source::text).collect();

    let table = read_to_string(repository("tests/system/tiered/README.md")).unwrap();
    let (_, rows) = table.split_once("|---|---|\n").unwrap();
    for row in rows.lines() {
        let (promise, tests) = row.trim_matches(['|', ' ']).split_once(" | ").unwrap();
        assert!(manual.contains(promise), "the manual does not say {promise:?}");
        for test in tests.split(", ") {
            assert!(code.contains(&format!("fn {}()", test.trim_matches('`'))), "there is no test {test}");
        }
    }
}
