//! The name of a client in ACLs, and how it follows from a certificate (`SslPrincipalMapper`).

mod replacement;

use std::fmt;
use std::sync::Arc;

use ketcd_base::types::pattern::{Dialect, translate};
use regex::Regex;

use self::replacement::{NoSuchGroup, Replacement};

const USER: &str = "User:";
/// The characters that end a line in Java. Its `.` and `$` treat them otherwise than the `regex` crate does.
const LINE_BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

/// A client's identity: `User:` and its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    /// The user called `name`.
    pub fn user(name: &str) -> Self {
        Self(format!("{USER}{name}").into())
    }

    /// A client that did not authenticate.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// The text in ACLs.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name without its type.
    pub fn name(&self) -> &str {
        self.0.strip_prefix(USER).unwrap_or(&self.0)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// `ssl.principal.mapping.rules`: turns the distinguished name of a certificate into the name of a user.
#[derive(Debug, Clone)]
pub struct MappingRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    /// The distinguished name itself.
    Default,
    Replace(Box<Substitution>),
}

/// A `RULE:`. As in Kafka, it applies if the pattern can match the whole name. It then replaces each match
/// that a search finds, and the first of these may be shorter than the name.
#[derive(Debug, Clone)]
struct Substitution {
    whole_name: Regex,
    pattern: Regex,
    replacement: Replacement,
    case: Case,
    /// Why the rule may not give the name that its author expects.
    doubt: Option<String>,
}

impl Substitution {
    fn new(pattern: &str, replacement: &str, case: Case) -> Result<Self, RuleError> {
        let translated = translate(pattern, Dialect::Java).map_err(RuleError::Untranslatable)?;
        let compiled = Regex::new(&translated)?;
        Ok(Self {
            whole_name: Regex::new(&format!(r"\A(?:{translated})\z"))?,
            replacement: Replacement::parse(replacement, &compiled)?,
            doubt: doubt(pattern, replacement, &compiled),
            pattern: compiled,
            case,
        })
    }

    fn apply(&self, distinguished_name: &str) -> String {
        let name = self.replacement.replace_all(&self.pattern, distinguished_name);
        match self.case {
            Case::Same => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        }
    }
}

/// Says why a rule may give a surprising name, if its text suggests that.
fn doubt(pattern: &str, replacement: &str, compiled: &Regex) -> Option<String> {
    let ends_with_name = ["$", ".*", ".+"].iter().any(|end| pattern.trim_end_matches(')').ends_with(end));
    let matches_again = compiled.is_match("") && !pattern.starts_with('^');
    if !ends_with_name || matches_again {
        return Some(format!("the pattern {pattern} lacks ^ or $, so it may replace parts of a subject"));
    }
    let has_backslash = replacement.replace(r"\/", "").contains('\\');
    has_backslash.then(|| format!("a backslash in the replacement {replacement} only quotes what follows it"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Same,
    Lower,
    Upper,
}

impl Default for MappingRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl PartialEq for MappingRules {
    fn eq(&self, other: &Self) -> bool {
        format!("{:?}", self.0) == format!("{:?}", other.0)
    }
}

impl Eq for MappingRules {}

#[derive(Debug, thiserror::Error)]
#[error("{rest:?} {cause}")]
pub struct MalformedRules {
    /// The text from the mistake on.
    rest: String,
    cause: RuleError,
}

#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error("follows a rule without a comma")]
    NoComma,
    #[error("begins neither with RULE: nor with DEFAULT")]
    UnknownKeyword,
    #[error("has no / after its pattern")]
    UnendedPattern,
    #[error("has no / after its replacement")]
    UnendedReplacement,
    #[error("has no valid pattern: {0}")]
    InvalidPattern(#[from] regex::Error),
    #[error("has a pattern that ketcd cannot match as Java does: {0}")]
    Untranslatable(String),
    #[error(transparent)]
    Replacement(#[from] NoSuchGroup),
}

impl MappingRules {
    /// Parses `RULE:pattern/replacement/` with an optional `L` or `U`, and `DEFAULT`, separated by commas.
    pub fn parse(text: &str) -> Result<Self, MalformedRules> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, after) =
                parse_rule(rest).map_err(|cause| MalformedRules { rest: rest.to_owned(), cause })?;
            rules.push(rule);
            rest = after.trim_start();
            rest = match rest.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if rest.is_empty() => rest,
                None => return Err(MalformedRules { rest: rest.to_owned(), cause: RuleError::NoComma }),
            };
        }
        Ok(if rules.is_empty() { Self::default() } else { Self(rules) })
    }

    /// The principal of a distinguished name (RFC 2253). `None` if no rule matches, or if a pattern would
    /// have to decide about a name with a line break.
    pub fn apply(&self, distinguished_name: &str) -> Option<Principal> {
        for rule in &self.0 {
            let Rule::Replace(rule) = rule else { return Some(Principal::user(distinguished_name)) };
            if distinguished_name.contains(LINE_BREAKS) {
                return None;
            }
            if rule.whole_name.is_match(distinguished_name) {
                return Some(Principal::user(&rule.apply(distinguished_name)));
            }
        }
        None
    }

    /// Says of each rule that may give a surprising name why it may.
    pub fn doubts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|rule| match rule {
            Rule::Default => None,
            Rule::Replace(rule) => rule.doubt.as_deref(),
        })
    }
}

fn parse_rule(text: &str) -> Result<(Rule, &str), RuleError> {
    if let Some(after) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, after));
    }
    let rule = text.strip_prefix("RULE:").ok_or(RuleError::UnknownKeyword)?;
    let (pattern, rest) = until_slash(rule).ok_or(RuleError::UnendedPattern)?;
    let (replacement, rest) = until_slash(rest).ok_or(RuleError::UnendedReplacement)?;
    let (case, rest) = match rest.chars().next() {
        Some('L') => (Case::Lower, rest.get(1..).unwrap_or_default()),
        Some('U') => (Case::Upper, rest.get(1..).unwrap_or_default()),
        _ => (Case::Same, rest),
    };
    Ok((Rule::Replace(Box::new(Substitution::new(pattern, replacement, case)?)), rest))
}

/// Splits at the first `/` that is not escaped.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        if character == '/' {
            return Some((text.get(..at)?, text.get(at + 1..)?));
        }
        if character == '\\' {
            characters.next()?;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of Kafka's documentation (KIP-371).
    #[test]
    fn rules_of_kafkas_documentation_give_its_names() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,\n \
            RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L,RULE:^.*[Cc][Nn]=\
            ([a-zA-Z0-9.]*).*$/$1/L,DEFAULT";
        let rules = MappingRules::parse(rules).unwrap();
        for (name, user) in [
            ("CN=serviceuser,OU=ServiceUsers,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "serviceuser"),
            ("CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "adminuser@admin"),
            ("OU=x,CN=Some.One", "some.one"),
            ("O=nobody", "O=nobody"),
        ] {
            assert_eq!(rules.apply(name), Some(Principal::user(user)), "{name}");
        }
    }

    #[test]
    fn name_without_a_matching_rule_has_no_principal() {
        let rules = MappingRules::parse("RULE:CN=(\\w+)/$1x/U").unwrap();
        assert_eq!(rules.apply("CN=ab"), Some(Principal::user("ABX")));
        assert_eq!(rules.apply("CN=ab,O=c"), None);
    }

    #[test]
    fn malformed_rules_are_errors() {
        for text in ["RULE:a", "RULE:a/b", "RULE:(/b/", "x", "DEFAULT DEFAULT"] {
            assert!(MappingRules::parse(text).is_err(), "{text}");
        }
        assert_eq!(MappingRules::parse(" ").unwrap(), MappingRules::default());
    }
}
