//! The table of the promises of tiered storage quotes the present manual, and names tests that exist.

use std::fs::read_to_string;
use std::path::Path;

use super::source::repository;

const PAGES: [&str; 2] = ["docs/tiered-storage.md", "docs/disaster-recovery.md"];

fn code_below(folder: &Path) -> String {
    let mut code = String::new();
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            code += &code_below(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            code += &read_to_string(path).unwrap();
        }
    }
    code
}

#[test]
fn each_promise_is_in_the_manual_and_has_its_tests() {
    let manual = PAGES.map(|page| read_to_string(repository(page)).unwrap()).concat();
    let manual = manual.split_whitespace().collect::<Vec<_>>().join(" ");
    let code = code_below(&repository("src")) + &code_below(&repository("tests"));

    let table = read_to_string(repository("tests/tiered/README.md")).unwrap();
    let (_, rows) = table.split_once("|---|---|\n").unwrap();
    for row in rows.lines() {
        let (promise, tests) = row.trim_matches(['|', ' ']).split_once(" | ").unwrap();
        assert!(manual.contains(promise), "the manual does not say {promise:?}");
        for test in tests.split(", ") {
            assert!(code.contains(&format!("fn {}()", test.trim_matches('`'))), "there is no test {test}");
        }
    }
}
