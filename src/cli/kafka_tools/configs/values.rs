//! The syntax of `--add-config`. It can contain passwords, so no error repeats it.

use std::num::NonZeroU16;

use ketcd_operations::{Error, Outcome};
use ketcd_security::sasl::scram::ITERATIONS;

/// Reads `k1=v1,k2=[v2,v3]`.
pub fn parse(mut rest: &str) -> Outcome<Vec<(&str, &str)>> {
    let invalid = || Error::invalid("--add-config takes KEY=VALUE,KEY=[VALUE,VALUE],...");
    let mut pairs = Vec::new();
    loop {
        let (key, after_key) =
            rest.split_once('=').filter(|(key, _)| !key.contains(',')).ok_or_else(invalid)?;
        let (value, after_value) = match after_key.trim().strip_prefix('[') {
            Some(list) => split_at_closing_bracket(list).ok_or_else(invalid)?,
            None => after_key.split_once(',').unwrap_or((after_key, "")),
        };
        pairs.push((key.trim(), value.trim()));

        rest = after_value.trim();
        if rest.is_empty() {
            return Ok(pairs);
        }
    }
}

/// A bracket belongs to the value unless a comma or the end follows it.
fn split_at_closing_bracket(text: &str) -> Option<(&str, &str)> {
    text.match_indices(']').find_map(|(position, _)| {
        let (value, rest) = text.split_at(position);
        let rest = rest.strip_prefix(']')?.trim_start();
        Some((value, if rest.is_empty() { rest } else { rest.strip_prefix(',')? }))
    })
}

pub struct Credential<'a> {
    pub password: &'a str,
    pub iterations: u32,
}

impl<'a> Credential<'a> {
    /// Reads `password=TEXT`, with `iterations=N` before or after it.
    pub fn parse(text: &'a str) -> Outcome<Self> {
        let invalid = || Error::invalid("a credential is [password=TEXT] or [iterations=N,password=TEXT]");
        let before = text.strip_prefix("iterations=").and_then(|rest| rest.split_once(','));
        let after = text.rsplit_once(",iterations=").map(|(rest, number)| (number, rest));
        let (iterations, rest) = match before.or(after) {
            Some((number, rest)) => (number.parse::<NonZeroU16>().map_err(|_| invalid())?.get().into(), rest),
            None => (ITERATIONS, text),
        };

        // Without a comma before it, the next credential would become a part of this password.
        let password = rest
            .strip_prefix("password=")
            .filter(|password| !password.is_empty() && !password.contains("SCRAM-SHA-"));
        Ok(Self { password: password.ok_or_else(invalid)?, iterations })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_and_brackets_within_brackets_belong_to_the_value() {
        assert_eq!(
            parse("a=1, b = [x,y] ,c=,d=[p=[]q=]").unwrap(),
            [("a", "1"), ("b", "x,y"), ("c", ""), ("d", "p=[]q=")]
        );
        for wrong in ["", "a", "a=x,y", "a=x,y,b=1", "a=[x"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn password_is_taken_whole_or_refused() {
        for text in ["iterations=8192,password=a,b=", "password=a,b=,iterations=8192"] {
            let Credential { password, iterations } = Credential::parse(text).unwrap();
            assert_eq!((password, iterations), ("a,b=", 8192));
        }
        for wrong in [
            "password=",
            "secret",
            "iterations=0,password=a",
            "salt=a,password=b",
            "password=a] SCRAM-SHA-256=[password=a",
        ] {
            assert!(Credential::parse(wrong).is_err(), "{wrong}");
        }
    }
}
