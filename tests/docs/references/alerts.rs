//! The table of alerts, each of which links to its section.

use super::{assert_generated, read, table};
use crate::docs::page::Page;

const PAGE: &str = "docs/alerts.md";

/// The value of the first `key` in the YAML of a rule.
fn value<'a>(rule: &'a str, key: &str) -> Option<&'a str> {
    rule.lines().find_map(|line| line.trim_start().strip_prefix(key)?.strip_prefix(": "))
}

#[test]
fn each_alert_is_listed_and_links_to_its_section() {
    let rules = read("deploy/helm/ketcd/monitoring/rules.yaml");
    let sections = Page::read(PAGE).anchors;

    let row = |rule: &str| {
        let name = rule.lines().next().unwrap();
        let section = name.to_lowercase();
        assert!(sections.contains(&section), "{PAGE} has no section for {name}");
        assert_eq!(value(rule, "runbook"), Some(format!("{PAGE}#{section}").as_str()));

        let severity = value(rule, "severity").unwrap();
        let delay = value(rule, "for").unwrap_or("at once");
        [format!("[{name}](#{section})"), severity.to_owned(), delay.to_owned()]
    };
    let rows = rules.split("- alert: ").skip(1).map(row);
    assert_generated(PAGE, "alerts", &table(["alert", "severity", "fires after"], rows));
}
