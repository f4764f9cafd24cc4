//! Remembers the last write to etcd that a broker has seen, and checks whether etcd's history has it
//! (rule E13).
//!
//! etcd can lose changes without being restored from a snapshot: its volume may be rolled back, or a member
//! that was behind may become a new cluster. Once the revision has caught up again, the missing write may be
//! the only sign of that.

use etcd_client::GetOptions;
use ketcd_base::types::checksum::crc32c;
use serde::{Deserialize, Serialize};

use crate::etcd::call_error::CallError;
use crate::etcd::client::Connector;
use crate::image::apply::{Change, KeyEvent};
use crate::keys::Keys;
use crate::txn::Stored;

/// Identifies the newest write to etcd that a broker has seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastWrite {
    /// The key that was written, without the cluster's prefix.
    key: String,
    pub revision: i64,
    value_crc: u32,
}

/// What etcd's history says about a [`LastWrite`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InHistory {
    /// etcd has the write, and so it has all earlier changes too.
    Found,
    /// etcd lacks the write that the broker has seen at this revision.
    Missing { revision: i64 },
    /// Nothing can be said, because etcd has compacted its history, or because the broker has seen no write
    /// since the last restore.
    Unknown,
}

impl LastWrite {
    /// Replaces `last` by the newest write among `events`, if that is newer.
    pub fn note(last: &mut Option<Self>, keys: &Keys, events: &[KeyEvent]) {
        for KeyEvent { key, mod_revision, change } in events.iter().rev() {
            if last.as_ref().is_none_or(|last| last.revision < *mod_revision)
                && let Change::Put { value, .. } = change
                && let Some(key) = str::from_utf8(key).ok().and_then(|key| key.strip_prefix(keys.prefix()))
            {
                *last = Some(Self { key: key.to_owned(), revision: *mod_revision, value_crc: crc32c(value) });
            }
        }
    }

    fn compare(&self, stored: Option<Stored>) -> InHistory {
        match stored {
            Some(stored)
                if stored.mod_revision == self.revision && crc32c(&stored.value) == self.value_crc =>
            {
                InHistory::Found
            }
            _ => InHistory::Missing { revision: self.revision },
        }
    }
}

impl Connector {
    /// Checks whether etcd has `write`. It reads etcd's history only if the key has changed since that write.
    pub(crate) async fn find_write(
        &self,
        keys: &Keys,
        write: Option<&LastWrite>,
    ) -> Result<InHistory, CallError> {
        let Some(write) = write else { return Ok(InHistory::Unknown) };
        let key = format!("{}{}", keys.prefix(), write.key).into_bytes();

        let (present, revision) = self.read(key.clone()).await?;
        if present.as_ref().map_or(revision, |present| present.mod_revision) <= write.revision {
            return Ok(write.compare(present));
        }

        match self.get(key, Some(GetOptions::new().with_revision(write.revision))).await {
            Ok(then) => Ok(write.compare(then.kvs().first().map(Stored::from))),
            Err(error) if error.is_compacted() => Ok(InHistory::Unknown),
            Err(error) => Err(error),
        }
    }
}
