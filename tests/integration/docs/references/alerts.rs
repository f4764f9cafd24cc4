//! The table of alerts, each of which links to its repair.

use super::{assert_generated, link_to_section, read, table};

/// The rest of the first line in the YAML of a rule that begins with `start`.
fn after<'a>(rule: &'a str, start: &str) -> Option<&'a str> {
    rule.lines().find_map(|line| line.trim_start().strip_prefix(start))
}

#[test]
fn each_alert_is_listed_with_a_link_to_its_repair() {
    let row = |rule: &str| {
        let name = rule.lines().next().unwrap();
        let required = |start| after(rule, start).unwrap_or_else(|| panic!("{name} has no {start:?}"));
        [
            format!("`{name}`"),
            required("severity: ").to_owned(),
            after(rule, "for: ").unwrap_or("at once").to_owned(),
            required("# ").to_owned(),
            link_to_section(required("runbook: ")),
        ]
    };

    let files =
        ["rules", "mirror-rules"].map(|name| read(&format!("deploy/helm/ketcd/monitoring/{name}.yaml")));
    let rows = files.iter().flat_map(|rules| rules.split("- alert: ").skip(1)).map(row);
    let titles = ["alert", "severity", "fires after", "meaning", "repair"];
    assert_generated("docs/health.md", "alerts", &table(titles, rows));
}
