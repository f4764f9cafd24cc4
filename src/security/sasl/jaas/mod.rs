//! Java's configuration of logins: one entry in `sasl.jaas.config`, or sections of entries in a [`JaasFile`].

mod file;
mod reader;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use file::{JaasFile, JaasLocation};
pub use reader::SyntaxError;

use self::reader::{Reader, Syntax};
use crate::Secret;

/// One entry, such as `org.apache.kafka.common.security.plain.PlainLoginModule required username="a"
/// password="b";`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JaasConfig {
    /// Class name of the login module, without its package.
    pub module: String,
    pub options: BTreeMap<String, Secret>,
}

impl JaasConfig {
    /// Parses an entry. Whatever Java accepts has the meaning that it has there.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        Reader::new(text, Syntax::Java)
            .only_entry()
            .or_else(|_| Reader::new(text, Syntax::Lenient).only_entry())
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
