//! The revision of every key as the watch has shown it, and its comparison with etcd (rule E7).
//!
//! A key with the right revision has the right value, so the comparison reads no value and builds no image.
//! It reads all keys, not only those above a revision: etcd visits all of them for that filter too, in one
//! piece, and an etcd that went back differs in older keys.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use parking_lot::Mutex;

use super::load::Pages;
use crate::context::EtcdContext;
use crate::error::MetadataError;
use crate::image::apply::{Change, KeyEvent};
use crate::keys::Key;

/// How long the watch may take to reach the revision that etcd had when a comparison began.
const CATCH_UP: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Default)]
pub(super) struct KeyRevisions {
    /// It has the changes up to this revision.
    pub revision: i64,
    /// The `mod_revision` by the hash of the key: the keys would need five times the memory.
    keys: HashMap<u64, i64>,
    hasher: RandomState,
}

impl KeyRevisions {
    pub fn note<'e>(&mut self, events: impl IntoIterator<Item = &'e KeyEvent>) {
        for KeyEvent { key, mod_revision, change } in events {
            match change {
                Change::Put { .. } => self.keys.insert(self.hasher.hash_one(key), *mod_revision),
                Change::Delete => self.take(key),
            };
        }
    }

    /// The revisions of all keys.
    pub fn revisions(&self) -> impl Iterator<Item = i64> {
        self.keys.values().copied()
    }

    /// Removes a key, and returns its revision. The next comparison finds a difference if etcd has the key.
    pub fn take(&mut self, key: &Vec<u8>) -> Option<i64> {
        self.keys.remove(&self.hasher.hash_one(key))
    }

    /// Removes keys that etcd has. Returns how many of them were missing, or had another revision.
    fn take_stored(&mut self, stored: &[KeyEvent]) -> usize {
        stored.iter().filter(|stored| self.take(&stored.key) != Some(stored.mod_revision)).count()
    }
}

/// How many keys differ between `revisions` and etcd. The watch must go on meanwhile.
pub(super) async fn differences(
    context: &EtcdContext,
    revisions: &Mutex<KeyRevisions>,
) -> Result<usize, MetadataError> {
    // The watch may have lost its last events: then only a progress notification takes `revisions` beyond
    // them.
    let (_, present) = context.connector.read(context.keys.bytes(&Key::Cluster)).await?;
    context.cell.wait_for_confirmed(present, CATCH_UP).await?;
    let mut expected = revisions.lock().clone();
    let mut pages = Pages::new(&context.connector, &context.keys, expected.revision).without_values();
    let mut found = 0;
    while let Some(page) = pages.next().await? {
        found += expected.take_stored(&page);
    }
    Ok(found + expected.keys.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, mod_revision: i64) -> KeyEvent {
        KeyEvent {
            key: key.into(),
            mod_revision,
            change: Change::Put { value: Vec::new(), create_revision: 1 },
        }
    }

    #[test]
    fn each_lost_event_is_a_difference() {
        let deleted = KeyEvent { change: Change::Delete, ..put("deleted", 6) };
        let events =
            [put("old", 1), put("deleted", 2), put("changed", 3), put("changed", 4), put("new", 5), deleted];
        let stored = [put("changed", 4), put("new", 5), put("old", 1)];
        let differences = |lost: i64| {
            let mut revisions = KeyRevisions::default();
            revisions.note(events.iter().filter(|event| event.mod_revision != lost));
            revisions.take_stored(&stored) + revisions.keys.len()
        };
        assert_eq!([0, 2, 3].map(differences), [0; 3], "none, or one that a later event replaces");
        assert_eq!([1, 4, 5, 6].map(differences), [1; 4]);
    }
}
