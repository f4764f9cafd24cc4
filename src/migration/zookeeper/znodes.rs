//! A copy of znodes.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

/// A znode that Kafka would not have written.
#[derive(Debug, thiserror::Error)]
#[error("the znode {path} cannot be read: {why}")]
pub struct ZnodeError {
    path: String,
    why: String,
}

impl ZnodeError {
    pub(super) fn new(path: &str, why: impl ToString) -> Self {
        Self { path: path.to_owned(), why: why.to_string() }
    }
}

/// The data of znodes by their paths below the chroot.
#[derive(Default)]
pub struct Znodes(BTreeMap<String, Vec<u8>>);

impl Znodes {
    pub fn insert(&mut self, path: String, data: Vec<u8>) {
        self.0.insert(path, data);
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    /// `None` if the znode is missing or has no data.
    pub(super) fn json<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, ZnodeError> {
        let data = self.0.get(path).filter(|data| !data.is_empty());
        data.map(|data| serde_json::from_slice(data).map_err(|error| ZnodeError::new(path, error)))
            .transpose()
    }

    /// The paths of all descendants, relative to `path`.
    pub(super) fn below(&self, path: &str) -> impl Iterator<Item = &str> {
        let prefix = format!("{path}/");
        self.0.range(prefix.clone()..).map_while(move |(path, _)| path.strip_prefix(&prefix))
    }

    pub(super) fn children(&self, path: &str) -> impl Iterator<Item = &str> {
        self.below(path).filter(|rest| !rest.contains('/'))
    }
}
