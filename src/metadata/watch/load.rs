//! Reads all keys of the cluster at one revision, in pages of limited size.

use etcd_client::GetOptions;

use crate::etcd::call_error::CallError;
use crate::etcd::client::Connector;
use crate::image::apply::{Change, KeyEvent};
use crate::keys::{Keys, prefix_end};

/// Target size of a page. For each page etcd counts all keys that are left, so a few large pages cost it less
/// than many small ones.
const PAGE_BYTES: usize = 4 << 20;
/// Number of keys in the first page, before the size of entries is known.
const FIRST_PAGE_KEYS: i64 = 512;
/// Maximum number of keys in a page.
const PAGE_KEYS_MAX: i64 = 32_768;

/// All keys at one revision.
pub struct Snapshot {
    /// The entries, in key order.
    pub entries: Vec<KeyEvent>,
    pub revision: i64,
}

/// Reads all keys of the cluster at the revision of the first, linearizable page.
///
/// Errors: [`CallError`]; also if the revision was compacted before the last page was read.
pub async fn load(connector: &Connector, keys: &Keys) -> Result<Snapshot, CallError> {
    let mut pages = Pages::new(connector, keys, 0);
    let mut entries = Vec::new();
    while let Some(page) = pages.next().await? {
        entries.extend(page);
    }
    Ok(Snapshot { entries, revision: pages.revision })
}

/// The keys of a cluster at one revision, in their order.
pub struct Pages<'c> {
    connector: &'c Connector,
    options: GetOptions,
    /// The first key of the next page; `None` after the last one.
    from: Option<Vec<u8>>,
    limit: i64,
    /// 0 until the first page is read: the newest one.
    pub revision: i64,
}

impl<'c> Pages<'c> {
    pub fn new(connector: &'c Connector, keys: &Keys, revision: i64) -> Self {
        Self::under(connector, keys.prefix().into(), revision)
    }

    /// Returns only the keys that begin with `prefix`.
    pub fn under(connector: &'c Connector, prefix: Vec<u8>, revision: i64) -> Self {
        let options = GetOptions::new().with_range(prefix_end(&prefix));
        Self { connector, options, from: Some(prefix), limit: FIRST_PAGE_KEYS, revision }
    }

    pub fn without_values(self) -> Self {
        Self { options: self.options.with_keys_only(), ..self }
    }

    pub async fn next(&mut self) -> Result<Option<Vec<KeyEvent>>, CallError> {
        let Some(from) = self.from.take() else { return Ok(None) };
        let mut page = loop {
            let options = self.options.clone().with_limit(self.limit).with_revision(self.revision);
            match self.connector.get(from.clone(), Some(options)).await {
                Err(error) if error.is_too_large() && self.limit > 1 => self.limit = (self.limit / 8).max(1),
                page => break page?,
            }
        };
        if self.revision == 0 {
            self.revision = page.header().map_or(0, etcd_client::ResponseHeader::revision);
        }
        let read = page.take_kvs();
        self.from = if page.more() { read.last().map(|last| [last.key(), &[0]].concat()) } else { None };
        self.limit = next_limit(read.len(), read.iter().map(|kv| kv.key().len() + kv.value().len()).sum());
        let entries = read.into_iter().map(|kv| {
            let create_revision = kv.create_revision();
            let mod_revision = kv.mod_revision();
            let (key, value) = kv.into_key_value();
            KeyEvent { key, mod_revision, change: Change::Put { value, create_revision } }
        });
        Ok(Some(entries.collect()))
    }
}

/// The number of keys for the next page, so that it has about [`PAGE_BYTES`] if the keys are as large as
/// these.
fn next_limit(keys: usize, bytes: usize) -> i64 {
    let average = (bytes / keys.max(1)).max(1);
    i64::try_from(PAGE_BYTES / average).unwrap_or(PAGE_KEYS_MAX).clamp(1, PAGE_KEYS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_limit_follows_the_size_of_entries() {
        assert_eq!(next_limit(100, 100 * 1024), 4096);
        assert_eq!(next_limit(100, 100 * 10), PAGE_KEYS_MAX);
        assert_eq!(next_limit(2, 16 << 20), 1);
    }
}
