//! Kafka's `sasl.jaas.config`: a login module and its options.

use std::collections::BTreeMap;

use crate::security::Secret;

/// One entry, such as `org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b";`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JaasConfig {
    /// Class name of the login module, without its package.
    pub module: String,
    pub options: BTreeMap<String, Secret>,
}

impl JaasConfig {
    /// Parses an entry.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let mut words = words(text.trim().trim_end_matches(';'))?.into_iter();
        let module = words.next().ok_or("is empty")?;
        let flag = words.next().ok_or("has no control flag, such as required")?;
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.to_ascii_lowercase().as_str())
        {
            return Err("has no control flag, such as required, after the module");
        }
        let option = |word: String| -> Result<_, &'static str> {
            let (name, value) = word.split_once('=').ok_or("has an option without =")?;
            Ok((name.trim().to_owned(), Secret::from(value)))
        };
        let module = module.rsplit('.').next().unwrap_or_default().to_owned();
        Ok(Self { module, options: words.map(option).collect::<Result<_, _>>()? })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(Secret::reveal)
    }

    /// The users that `PlainLoginModule` accepts: `user_NAME="PASSWORD"`.
    pub fn plain_users(&self) -> BTreeMap<String, Secret> {
        let users = self
            .options
            .iter()
            .filter_map(|(name, password)| Some((name.strip_prefix("user_")?.to_owned(), password.clone())));
        users.collect()
    }
}

/// Splits at white space outside of quotation marks, which are removed. In them, `\` escapes the next character.
fn words(text: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut word = None;
    let mut quote = None;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some(_), '\\') => word.get_or_insert_with(String::new).extend(characters.next()),
            (Some(end), _) if end == character => quote = None,
            (None, '"' | '\'') => {
                word.get_or_insert_with(String::new);
                quote = Some(character);
            }
            (None, _) if character.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_with(String::new).push(character),
        }
    }
    words.extend(word);
    if quote.is_some() { Err("has a quotation mark without its end") } else { Ok(words) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_and_options_are_read_with_quotes_and_escapes() {
        let config = JaasConfig::parse(
            "org.apache.kafka.common.security.plain.PlainLoginModule required\n username=\"a b\"  password=\"x\\\"=;y\" user_c='d';",
        );
        let config = config.unwrap();
        assert_eq!(config.module, "PlainLoginModule");
        assert_eq!((config.get("username"), config.get("password")), (Some("a b"), Some("x\"=;y")));
        assert_eq!(config.plain_users(), BTreeMap::from([("c".to_owned(), "d".into())]));
        assert!(!format!("{config:?}").contains("x\\"), "{config:?}");
    }

    #[test]
    fn incomplete_entries_are_errors() {
        for text in ["", ";", "Module", "Module username=a", "Module required a", "Module required a=\"b"] {
            assert!(JaasConfig::parse(text).is_err(), "{text}");
        }
    }
}
