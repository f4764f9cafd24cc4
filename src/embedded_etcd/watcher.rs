//! The next events of one watch. Pure: the task of the stream calls it whenever the visible revision
//! advances.

use etcd_client::proto::{PbEvent, PbKeyValue};

use super::key_range::{contains, key_range};
use super::mvcc::{Mvcc, Version};
use super::range::key_value;

/// Size of keys and values after which a message ends with the current revision.
const BATCH_BYTES: usize = 1 << 20;

/// One watch of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watcher {
    /// First key.
    pub key: Vec<u8>,
    /// etcd's range end: see [`key_range`].
    pub range_end: Vec<u8>,
    /// The first revision that was not sent yet.
    pub next_revision: i64,
    /// Whether puts are sent.
    pub puts: bool,
    /// Whether deletions are sent.
    pub deletes: bool,
    /// Whether events include the previous value.
    pub prev_kv: bool,
    /// Whether large messages may be split.
    pub fragment: bool,
    /// Whether an idle watch gets progress notifications.
    pub progress_notify: bool,
    /// Whether anything was sent since the last progress notification.
    pub recently_notified: bool,
}

/// The next message of a watch.
#[derive(Debug, Clone, PartialEq)]
pub enum Due {
    /// No new events.
    Nothing,
    /// The events of whole revisions. There may be more.
    Events(Vec<PbEvent>),
    /// The next events of the watch were compacted, at this revision. The watch ends.
    Compacted(i64),
}

impl Watcher {
    /// Returns the next events up to revision `visible`.
    ///
    /// Cost: one pass over the changes since the last call.
    pub fn advance(&mut self, map: &Mvcc, visible: i64) -> Due {
        if self.next_revision > visible {
            return Due::Nothing;
        }
        // The log still serves a watch that was open before a compaction, if it reaches back far enough.
        if self.next_revision < map.log_start() {
            return Due::Compacted(map.compacted());
        }
        let range = key_range(&self.key, &self.range_end);
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut last_revision = None;
        for change in map.changes(self.next_revision) {
            let revision = change.at.main;
            if revision > visible {
                break;
            }
            if bytes > BATCH_BYTES && last_revision != Some(revision) {
                self.next_revision = revision;
                return Due::Events(events);
            }
            let wanted = if change.live.is_some() { self.puts } else { self.deletes };
            if wanted && contains(&range, &change.key) {
                bytes += change.size_bytes();
                last_revision = Some(revision);
                events.push(self.event(map, change));
            }
        }
        self.next_revision = visible + 1;
        if events.is_empty() { Due::Nothing } else { Due::Events(events) }
    }

    fn event(&self, map: &Mvcc, change: &Version) -> PbEvent {
        let revision = change.at.main;
        let is_creation = change.live.as_ref().is_some_and(|live| live.create_revision == revision);
        let before = if self.prev_kv && !is_creation && revision > map.compacted() {
            map.live_at(&change.key, revision - 1).map(|(version, live)| key_value(version, live))
        } else {
            None
        };
        let (kind, kv) = match &change.live {
            Some(live) => (0, key_value(change, live)),
            None => {
                (1, PbKeyValue { key: change.key.to_vec(), mod_revision: revision, ..Default::default() })
            }
        };
        PbEvent { r#type: kind, kv: Some(kv), prev_kv: before }
    }
}
