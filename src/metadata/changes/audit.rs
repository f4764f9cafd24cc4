//! The audit trail, which `ketcd history` shows: numbered keys that say who changed what. They are written in
//! batches after the change.
//!
//! An entry uses one number for each [`NUMBER_BYTES`] of its size, and its key has the last of them. So the
//! numbers measure the size of the trail, and a writer bounds that size without reading any entry: it deletes
//! the keys that are more than [`NUMBERS_KEPT`] behind its own. For example, after the key 7 an entry of 600
//! bytes gets the key 10.

use std::collections::VecDeque;
use std::time::Duration;

use ketcd_base::types::{Millis, shortened};
use ketcd_base::{debug, warn};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::context::EtcdContext;
use crate::error::{MetadataError, Remedy};
use crate::handle::Metadata;
use crate::image::apply::{Change, KeyEvent};
use crate::keys::{AuditValue, Key, Record};
use crate::txn::{GuardedTxn, builders};
use crate::watch::load::Pages;

/// The size of the values that the trail keeps.
pub const BYTES_KEPT: usize = 16 << 20;
/// The bytes of a value that one number stands for. Most entries are smaller.
const NUMBER_BYTES: usize = 256;
const NUMBERS_KEPT: u64 = (BYTES_KEPT / NUMBER_BYTES) as u64;
/// An entry is deleted after this time, which is 90 days.
const KEPT_MS: Millis = 90 * 86_400_000;
/// How often a broker looks for entries that are older than that.
const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);
/// Maximum number of entries that wait to be written. More are dropped and counted, e.g. in a long outage.
/// One request may delete thousands of topics or groups at once.
pub(crate) const WAITING_MAX: usize = 4_096;
/// Maximum number of entries in one Txn. This many of the longest ones fit, even if each character needs an
/// escape sequence.
const BATCH_MAX: usize = 50;
/// Maximum lengths of an entry's texts, in characters. One entry that is too long for a Txn would lose the
/// others too.
const WHO_CHARS_MAX: usize = 400;
const WHAT_CHARS_MAX: usize = 2_500;
/// Time to wait for more entries before a write.
const LINGER: Duration = Duration::from_millis(50);
/// Time between attempts while etcd does not respond.
const RETRY: Duration = Duration::from_secs(1);

/// Some entries of the audit trail.
#[derive(Debug, Default)]
pub struct AuditTrail {
    /// The oldest entry comes first.
    pub entries: VecDeque<AuditValue>,
    /// The time of the oldest entry that the whole trail has.
    pub begins_ms: Option<Millis>,
    /// The number of earlier entries that were selected too, but left out.
    pub left_out: usize,
}

/// Truncates the two texts of an entry to their maximum lengths.
pub(crate) fn texts(who: &str, what: &str) -> (String, String) {
    (shortened(who, WHO_CHARS_MAX).into_owned(), shortened(what, WHAT_CHARS_MAX).into_owned())
}

/// Decodes the value of a key of the trail. Returns `None` if it cannot be read.
pub(crate) fn entry_of(stored: &KeyEvent) -> Option<AuditValue> {
    let Change::Put { value, .. } = &stored.change else { return None };
    Some(Record::decode(value).ok()?.value)
}

impl Metadata {
    /// Reads the newest entries that `selects` accepts from etcd, at most `most`.
    pub async fn audit_trail(
        &self,
        selects: impl Fn(&AuditValue) -> bool + Send + 'static,
        most: usize,
    ) -> Result<AuditTrail, MetadataError> {
        let context = self.0.context.clone();
        self.run(async move {
            context.session.check_reachable()?;
            let mut trail = AuditTrail::default();
            let mut pages = Pages::under(&context.connector, context.keys.family(&Key::Audit(0)), 0);
            while let Some(page) = pages.next().await? {
                for entry in page.iter().filter_map(entry_of) {
                    trail.begins_ms.get_or_insert(entry.at_ms);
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

/// Writes entries and deletes expired ones, until shutdown.
pub(crate) async fn write_entries(
    context: EtcdContext,
    mut entries: mpsc::Receiver<Record<AuditValue>>,
    closing: CancellationToken,
) {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    let mut next_number = 0;
    let mut expiry = tokio::time::interval_at(Instant::now() + EXPIRY_INTERVAL, EXPIRY_INTERVAL);
    expiry.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let received = tokio::select! {
            biased;
            received = entries.recv_many(&mut batch, BATCH_MAX) => received,
            () = closing.cancelled() => return,
            _ = expiry.tick() => {
                if let Some(Err(error)) = closing.run_until_cancelled(expire(&context)).await {
                    debug!(%error, "cannot delete expired audit entries");
                }
                continue;
            }
        };
        if received == 0 {
            return;
        }
        if received < BATCH_MAX {
            let _ = tokio::time::timeout(LINGER, closing.cancelled()).await;
        }
        while batch.len() < BATCH_MAX
            && let Ok(entry) = entries.try_recv()
        {
            batch.push(entry);
        }
        while let Err(error) = append(&context, &batch, &mut next_number).await {
            if error.remedy() == Remedy::OtherRequest || closing.is_cancelled() {
                context.counters.lock().audit_dropped += batch.len() as u64;
                warn!(%error, entries = batch.len(), "audit entries are lost");
                break;
            }
            debug!(%error, "cannot write audit entries, retrying");
            let _ = tokio::time::timeout(RETRY, closing.cancelled()).await;
        }
        batch.clear();
    }
}

/// Gives each entry the last of the numbers that its size takes, beginning with `first`.
fn numbered(first: u64, entries: &[Record<AuditValue>]) -> Vec<(u64, Vec<u8>)> {
    let mut end = first;
    let with_number = |value: Vec<u8>| {
        end = end.saturating_add(value.len().div_ceil(NUMBER_BYTES) as u64);
        (end - 1, value)
    };
    entries.iter().map(Record::encode).map(with_number).collect()
}

/// Appends entries after the last one in etcd. After a lost response they are written again: a duplicate is
/// better than a missing one.
///
/// To find the last key, etcd reads all keys of a range. So the range begins at `next_number`, which follows
/// this broker's previous entry.
async fn append(
    context: &EtcdContext,
    entries: &[Record<AuditValue>],
    next_number: &mut u64,
) -> Result<(), MetadataError> {
    context.session.check_reachable()?;
    let end_of = |entries: &[(u64, Vec<u8>)]| entries.last().map_or(0, |(last, _)| last.saturating_add(1));
    let write = |first: u64| {
        let entries = numbered(first, entries);
        let keep_from = end_of(&entries).saturating_sub(NUMBERS_KEPT);
        builders::append_audit(&context.keys, entries, keep_from)
    };
    let first =
        context.connector.append(&context.keys, &Key::Audit(*next_number), *next_number, write).await?;
    *next_number = end_of(&numbered(first, entries));
    Ok(())
}

/// Deletes the entries at the start of the trail that are older than [`KEPT_MS`] by the clocks of all
/// brokers.
async fn expire(context: &EtcdContext) -> Result<(), MetadataError> {
    context.session.check_reachable()?;
    let family = context.keys.family(&Key::Audit(0));
    let before_ms = context.clock.earliest_ms().saturating_sub(KEPT_MS);
    let mut pages = Pages::under(&context.connector, family.clone(), 0);

    while let Some(page) = pages.next().await? {
        let expired = expired_count(&page, before_ms);
        let Some(last) = expired.checked_sub(1).and_then(|index| page.get(index)) else { break };
        let end = [last.key.as_slice(), &[0]].concat();
        context
            .connector
            .submit(GuardedTxn::new("expired audit entries").delete_range(family.clone(), end))
            .await?;
        if expired < page.len() {
            break;
        }
    }
    Ok(())
}

/// Counts the entries at the start of `page` that were written before `before_ms`. An entry that cannot be
/// read may be newer, and so ends the count.
fn expired_count(page: &[KeyEvent], before_ms: Millis) -> usize {
    page.iter().take_while(|stored| entry_of(stored).is_some_and(|entry| entry.at_ms < before_ms)).count()
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerId;

    use super::*;
    use crate::keys::Keys;

    fn entry(at_ms: Millis, what: &str) -> Record<AuditValue> {
        let (who, what) = texts(what, what);
        Record::new(AuditValue { at_ms, broker: BrokerId(i32::MAX), who, what, revision: i64::MAX })
    }

    #[test]
    fn the_longest_entries_fit_into_one_transaction() {
        let entries = vec![entry(i64::MAX, &"\u{1}".repeat(100_000)); BATCH_MAX];
        let keys = Keys::of_cluster(&"c".repeat(250));
        assert_eq!(builders::append_audit(&keys, numbered(1_000, &entries), 50).check(), Ok(()));
    }

    #[test]
    fn long_entry_takes_several_numbers() {
        let entries = [entry(0, "short"), entry(0, &"x".repeat(250)), entry(0, "short")];
        let numbers: Vec<u64> = numbered(7, &entries).into_iter().map(|(number, _)| number).collect();
        assert_eq!(numbers, [7, 10, 11]);
    }

    #[test]
    fn only_old_entries_at_the_start_expire() {
        let stored = |value: Vec<u8>| KeyEvent {
            key: Vec::new(),
            mod_revision: 1,
            change: Change::Put { value, create_revision: 1 },
        };
        let at = |at_ms| stored(entry(at_ms, "").encode());
        assert_eq!(expired_count(&[at(1), at(2), at(10), at(3)], 10), 2);
        assert_eq!(expired_count(&[at(1), stored(b"damaged".to_vec()), at(2)], 10), 1);
    }
}
