//! The places where RE2's syntax differs from the syntax of the `regex` crate.

use ::regex::Regex;
use ketcd_base::types::pattern::{self, Dialect};

fn translate(pattern: &str) -> Result<String, String> {
    pattern::translate(pattern, Dialect::Re2)
}

fn matches(pattern: &str, text: &str) -> bool {
    let translated = translate(pattern).unwrap();
    Regex::new(&format!(r"\A(?:{translated})\z")).unwrap().is_match(text)
}

#[test]
fn hyphen_after_a_class_is_literal() {
    for pattern in [r"[\w-.]+", r"[\d-z\w.]+", r"[[:alnum:]-.]+", r"[\pL-.\d]+", r"[a-z-.0-9]+"] {
        assert!(matches(pattern, "eu-1.a"), "{pattern}");
        assert!(!matches(pattern, "eu,1"), "{pattern}");
    }
}

#[test]
fn classes_of_perl_have_only_ascii() {
    assert!(!matches(r"\w", "é") && !matches(r"[\d]", "٣") && matches(r"\W\D\S", "é٣\u{a0}"));
}

#[test]
fn quotes_are_literal() {
    assert!(matches(r"\Qa.b*\E+", "a.b**"));
    assert!(!matches(r"\Qa.b\E", "axb"));
    assert!(matches(r"\Qa.b", "a.b"), "a quote may be left open");
}

#[test]
fn braces_without_a_repetition_are_literal() {
    assert!(matches("a{b}", "a{b}"));
    assert!(matches("a{,2}", "a{,2}"));
    assert!(matches("a{", "a{"));
    assert!(matches("a{2", "a{2"));
    assert!(matches("a{2}", "aa"));
    assert!(translate("a{1001}").is_err());
    assert!(translate("a{1,1001}").is_err());
}

#[test]
fn doubled_repetitions_are_refused() {
    for refused in ["a**", "a+*", "a??*", "a{2}{3}", "a*??"] {
        assert!(translate(refused).is_err(), "{refused}");
    }
    for taken in ["a*?", "a??", "a{2}?", "(a*)*"] {
        assert!(translate(taken).is_ok(), "{taken}");
    }
}

#[test]
fn class_operators_are_literal() {
    assert!(matches("[a[b]", "["));
    assert!(matches("[a&&b]", "&"));
    assert!(matches("[a&&b]", "a"));
    assert!(matches("[]a]", "]"));
    assert!(matches("[[:alpha:]]+", "ab"));
    assert!(matches("[a~~b]", "~"));
    assert!(matches("[+--]", ","));
}

#[test]
fn flags_unknown_to_re2_are_refused() {
    for refused in ["(?x)a b", "(?u:a)", "(?R)a", "(?=a)", "(?!a)", "(?<=a)"] {
        let refused_here = translate(refused).is_err();
        assert!(refused_here || Regex::new(&translate(refused).unwrap()).is_err(), "{refused}");
    }
    assert!(matches("(?i)A-(?s-i:.)", "a-b"));
}

#[test]
fn negated_names_and_escapes_are_translated() {
    assert!(matches(r"\p{^Greek}", "a"));
    assert!(!matches(r"\P{^Greek}", "a"));
    assert!(matches(r"\<\>", "<>"));
    assert!(matches(r"\101[\060-\62]\0", "A2\0"));
    assert!(translate(r"[[:foo:]]").is_err());
    assert!(translate(r"\u0041").is_err());
    assert!(translate("a\\").is_err());
    assert!(translate("a)").is_err());
}
