//! `ssl.principal.mapping.rules` gives the names that Kafka gives, or the rule is refused.

use ketcd::security::principal::MappingRules;

const GOLDEN: &str = "tests/fixtures/golden/kafka-4.3.1/principal_rules.txt";

#[test]
fn each_rule_gives_kafkas_names_or_is_refused_and_common_rules_are_accepted() {
    let golden = std::fs::read_to_string(harness::repository(GOLDEN)).unwrap();
    let mut lines = golden.lines().skip(1).map(|line| line.split('\t').collect::<Vec<_>>());
    let subjects = lines.next().unwrap().split_off(2);
    let mut wrong = Vec::new();
    for line in lines {
        let [kind, rule, expected @ ..] = line.as_slice() else { panic!("{line:?}") };
        let Ok(rules) = MappingRules::parse(rule) else {
            wrong.extend((*kind == "common").then(|| format!("{rule} is refused")));
            continue;
        };
        for (subject, expected) in subjects.iter().zip(expected) {
            let name = rules.apply(subject).map_or("-".to_owned(), |user| format!("<{}>", user.name()));
            if name != *expected {
                wrong.push(format!("{rule} gives {name} instead of {expected} for {subject}"));
                break;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Java's `$` also matches before a line break at the end, and its `.` does not match `\r`.
#[test]
fn subject_with_a_line_break_gets_no_name_from_a_pattern() {
    let rules = MappingRules::parse("RULE:^CN=admin.*$/admin/,DEFAULT").unwrap();
    for subject in ["CN=admin\rx", "CN=admin\n", "CN=admin\u{2028}"] {
        assert_eq!(rules.apply(subject), None);
        assert_eq!(MappingRules::default().apply(subject).unwrap().name(), subject);
    }
}
