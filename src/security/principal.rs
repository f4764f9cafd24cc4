//! The name of a client in ACLs, and how it follows from a certificate (`SslPrincipalMapper`).

use std::fmt;
use std::sync::Arc;

use regex::Regex;

const USER: &str = "User:";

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
    /// The replacement, if the pattern matches the whole name.
    Replace { pattern: Regex, replacement: String, case: Case },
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

    /// The principal of a distinguished name (RFC 2253). `None` if no rule matches.
    pub fn apply(&self, distinguished_name: &str) -> Option<Principal> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(Principal::user(distinguished_name)),
            Rule::Replace { pattern, replacement, case } => {
                let mut name = String::new();
                pattern.captures(distinguished_name)?.expand(replacement, &mut name);
                Some(Principal::user(&match case {
                    Case::Same => name,
                    Case::Lower => name.to_lowercase(),
                    Case::Upper => name.to_uppercase(),
                }))
            }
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
    let pattern = Regex::new(&format!("^(?:{pattern})$"))?;
    Ok((Rule::Replace { pattern, replacement: with_braces(&replacement), case }, rest))
}

/// Splits at the first `/` that is not escaped.
fn until_slash(text: &str) -> Option<(String, &str)> {
    let mut part = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '/' => return Some((part, text.get(at + 1..)?)),
            '\\' => {
                let (_, escaped) = characters.next()?;
                if escaped != '/' {
                    part.push('\\');
                }
                part.push(escaped);
            }
            _ => part.push(character),
        }
    }
    None
}

/// Writes Java's `$1` as `${1}`: the crate `regex` would take `$1a` for a group called `1a`.
fn with_braces(replacement: &str) -> String {
    let mut text = String::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        text.push(character);
        if character == '$'
            && let Some(digit) = characters.next_if(char::is_ascii_digit)
        {
            text.extend(['{', digit, '}']);
        }
    }
    text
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
