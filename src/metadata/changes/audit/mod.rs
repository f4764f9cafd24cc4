//! The audit trail, which `ketcd history` shows: numbered keys that say who changed what.
//!
//! [`writer`] appends the entries after their changes, and [`removal`] keeps the trail within its age and its
//! size.
//!
//! An entry uses one number for each [`NUMBER_BYTES`] of its size, and its key has the last of them. For
//! example, after the key 7 an entry of 600 bytes gets the key 10. So the numbers tell a writer how much all
//! brokers have added, without reading any entry.

mod removal;
pub(crate) mod writer;

use std::collections::VecDeque;

use ketcd_base::types::{BrokerId, Millis, shortened};

use crate::context::EtcdContext;
use crate::error::MetadataError;
use crate::handle::Metadata;
use crate::image::apply::{Change, KeyEvent};
use crate::inspect::StoredCluster;
use crate::keys::{AuditValue, Key, Record};
use crate::txn::builders;
use crate::watch::load::Pages;

/// The size of the values that the trail keeps.
pub const BYTES_KEPT: usize = 16 << 20;
/// The bytes of a value that one number stands for. Most entries are smaller.
const NUMBER_BYTES: usize = 256;
/// Maximum lengths of an entry's texts, in characters. One entry that is too long for a Txn would lose the
/// others too.
const WHO_CHARS_MAX: usize = 400;
const WHAT_CHARS_MAX: usize = 2_500;
/// The author of the entries that say which other entries were removed.
const REMOVER: &str = "history";

/// Some entries of the audit trail.
#[derive(Debug, Default)]
pub struct AuditTrail {
    /// The oldest entry comes first.
    pub entries: VecDeque<AuditValue>,
    /// The time of the oldest entry that the whole trail has.
    pub begins_ms: Option<Millis>,
    /// The number of earlier entries that were selected too, but left out.
    pub left_out: usize,
    /// Whether entries were removed to make room, and so may be missing after `begins_ms`.
    pub has_gaps: bool,
}

/// Truncates the two texts of an entry to their maximum lengths.
pub(crate) fn texts(who: &str, what: &str) -> (String, String) {
    (shortened(who, WHO_CHARS_MAX).into_owned(), shortened(what, WHAT_CHARS_MAX).into_owned())
}

/// Encodes the entry for a change that this broker has just made.
fn new_entry(context: &EtcdContext, who: &str, what: &str, revision: i64) -> Vec<u8> {
    encode_entry(context.clock.now_ms(), context.session.broker(), who, what, revision)
}

/// Encodes an entry with truncated texts. A command that changes etcd directly has no `broker`.
fn encode_entry(at_ms: Millis, broker: Option<BrokerId>, who: &str, what: &str, revision: i64) -> Vec<u8> {
    let (who, what) = texts(who, what);
    Record::new(AuditValue { at_ms, broker: broker.unwrap_or(BrokerId(-1)), who, what, revision }).encode()
}

/// Decodes the value of a key of the trail. Returns `None` if it cannot be read.
pub(crate) fn entry_of(stored: &KeyEvent) -> Option<AuditValue> {
    let Change::Put { value, .. } = &stored.change else { return None };
    Some(Record::decode(value).ok()?.value)
}

/// Counts the numbers that a value of this size uses.
const fn numbers_of(bytes: usize) -> u64 {
    bytes.div_ceil(NUMBER_BYTES) as u64
}

impl StoredCluster {
    /// Adds an entry for a change that a command has made in etcd, without a broker.
    pub(crate) async fn add_to_trail(
        &self,
        who: &str,
        what: &str,
        at_ms: Millis,
    ) -> Result<(), MetadataError> {
        let entry = encode_entry(at_ms, None, who, what, 0);
        let write = |number| builders::append_audit(&self.keys, vec![(number, entry.clone())]);
        self.connector.append(&self.keys, &Key::Audit(0), 0, write).await.map(drop)
    }
}

impl Metadata {
    /// Queues an entry for the audit trail. It never waits: if the queue is full, the entry is dropped and
    /// counted.
    pub fn add_to_trail(&self, who: &str, what: &str, revision: i64) {
        if !self.0.audit.add(new_entry(&self.0.context, who, what, revision)) {
            self.0.context.counters.lock().audit_dropped += 1;
        }
    }

    /// Reads the newest entries that `selects` accepts from etcd, at most `most`. The entries that wait in
    /// this broker's queue are written first.
    pub async fn audit_trail(
        &self,
        selects: impl Fn(&AuditValue) -> bool + Send + 'static,
        most: usize,
    ) -> Result<AuditTrail, MetadataError> {
        let context = self.0.context.clone();
        let written = self.0.audit.written();
        self.run(async move {
            context.session.check_reachable()?;
            written.await;

            let mut trail = AuditTrail::default();
            let mut pages = Pages::under(&context.connector, context.keys.family(&Key::Audit(0)), 0);
            while let Some(page) = pages.next().await? {
                for entry in page.iter().filter_map(entry_of) {
                    trail.begins_ms.get_or_insert(entry.at_ms);
                    trail.has_gaps |= entry.who == REMOVER;
                    trail.entries.extend(Some(entry).filter(&selects));
                    if trail.entries.len() > most {
                        trail.entries.pop_front();
                        trail.left_out += 1;
                    }
                }
            }
            Ok(trail)
        })
        .await?
    }
}
