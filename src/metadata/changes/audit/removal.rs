//! Removes entries from the audit trail: those that have expired, and those for which it has no room.
//!
//! In a full trail, the user with the most entries loses its oldest one. So a client that changes something
//! all the time pushes out only the entries of its own user. Without logins, each host counts as a user.

use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use jiff::Timestamp;
use ketcd_base::types::{Millis, words};

use super::{BYTES_KEPT, entry_of, numbers_of};
use crate::context::EtcdContext;
use crate::error::MetadataError;
use crate::image::apply::{Change, KeyEvent};
use crate::keys::Key;
use crate::txn::{GuardedTxn, OPERATIONS_MAX, TxnOutcome};
use crate::watch::load::Pages;

/// An entry is deleted after this time, which is 90 days.
const KEPT_MS: Millis = 90 * 86_400_000;
/// The trail is measured whenever it has grown by this many numbers, because that reads all of it.
const GROWTH_NUMBERS: u64 = numbers_of(BYTES_KEPT / 8);
/// The size of the trail after room was made, in numbers.
const ROOMY_NUMBERS: u64 = numbers_of(BYTES_KEPT) - GROWTH_NUMBERS;
/// The most users whose losses get an entry each time that room is made.
const DESCRIBED_MAX: usize = 10;

/// Whether room must be made in a trail that ends before `next_number`. This broker has last made room when
/// the trail ended before `measured_at`, which is 0 after a start.
pub(super) fn may_be_full(measured_at: u64, next_number: u64) -> bool {
    next_number >= measured_at.max(ROOMY_NUMBERS).saturating_add(GROWTH_NUMBERS)
}

/// Shrinks the trail to [`ROOMY_NUMBERS`]. Returns sentences that say what was removed.
pub(super) async fn make_room(context: &EtcdContext) -> Result<Vec<String>, MetadataError> {
    context.session.check_reachable()?;
    let mut shares = Shares::default();
    let mut pages = Pages::under(&context.connector, context.keys.family(&Key::Audit(0)), 0);
    while let Some(page) = pages.next().await? {
        page.iter().for_each(|stored| shares.add(stored));
    }

    let removed = shares.shrink_to(ROOMY_NUMBERS);
    let keys: Vec<_> = removed.iter().flat_map(|(_, entries)| entries).map(|entry| &entry.key).collect();
    for keys in keys.chunks(OPERATIONS_MAX) {
        let txn = GuardedTxn::new("audit entries without room");
        submit(context, keys.iter().fold(txn, |txn, key| txn.delete((*key).clone()))).await?;
    }
    Ok(removed.iter().take(DESCRIBED_MAX).map(|(user, entries)| describe(user, entries)).collect())
}

/// Deletes the entries at the start of the trail that are older than [`KEPT_MS`] by the clocks of all
/// brokers.
pub(super) async fn expire(context: &EtcdContext) -> Result<(), MetadataError> {
    context.session.check_reachable()?;
    let family = context.keys.family(&Key::Audit(0));
    let before_ms = context.clock.earliest_ms().saturating_sub(KEPT_MS);
    let mut pages = Pages::under(&context.connector, family.clone(), 0);

    while let Some(page) = pages.next().await? {
        let expired = expired_count(&page, before_ms);
        let Some(last) = expired.checked_sub(1).and_then(|index| page.get(index)) else { break };
        let end = [last.key.as_slice(), &[0]].concat();
        submit(context, GuardedTxn::new("expired audit entries").delete_range(family.clone(), end)).await?;
        if expired < page.len() {
            break;
        }
    }
    Ok(())
}

async fn submit(context: &EtcdContext, txn: GuardedTxn) -> Result<(), MetadataError> {
    let what = txn.what.clone();
    match context.connector.submit(txn).await? {
        TxnOutcome::Unknown { why } => Err(MetadataError::UnknownOutcome { what, why }),
        TxnOutcome::Applied { .. } | TxnOutcome::Rejected { .. } => Ok(()),
    }
}

/// Counts the entries at the start of `page` that were written before `before_ms`. An entry that cannot be
/// read may be newer, and so ends the count.
fn expired_count(page: &[KeyEvent], before_ms: Millis) -> usize {
    page.iter().take_while(|stored| entry_of(stored).is_some_and(|entry| entry.at_ms < before_ms)).count()
}

/// What is known of an entry while room is made.
#[derive(Debug)]
struct Measured {
    key: Vec<u8>,
    numbers: u64,
    at_ms: Millis,
}

/// The entries of each user, the oldest first. Entries that cannot be read have a user without a name.
#[derive(Debug, Default)]
struct Shares(BTreeMap<String, VecDeque<Measured>>);

impl Shares {
    fn add(&mut self, stored: &KeyEvent) {
        let Change::Put { value, .. } = &stored.change else { return };
        let entry = entry_of(stored);
        let user = entry.as_ref().map_or("", |entry| user_of(&entry.who));
        let at_ms = entry.as_ref().map_or(0, |entry| entry.at_ms);
        let measured = Measured { key: stored.key.clone(), numbers: numbers_of(value.len()), at_ms };
        self.0.entry(user.to_owned()).or_default().push_back(measured);
    }

    /// Returns the entries that must go so that the others have at most `most` numbers. The user who loses
    /// the most entries comes first.
    fn shrink_to(self, most: u64) -> Vec<(String, Vec<Measured>)> {
        let mut users: Vec<_> = self.0.into_iter().map(|(user, kept)| (user, kept, Vec::new())).collect();
        let sizes = users.iter().map(|(_, kept, _)| kept.iter().map(|entry| entry.numbers).sum::<u64>());
        let mut largest: BinaryHeap<(u64, usize)> = sizes.zip(0..).collect();
        let mut total: u64 = largest.iter().map(|(size, _)| size).sum();

        while total > most
            && let Some((size, index)) = largest.pop()
            && let Some((_, kept, removed)) = users.get_mut(index)
            && let Some(oldest) = kept.pop_front()
        {
            total -= oldest.numbers;
            largest.push((size - oldest.numbers, index));
            removed.push(oldest);
        }

        let removed = users.into_iter().map(|(user, _, removed)| (user, removed));
        let mut removed: Vec<_> = removed.filter(|(_, entries)| !entries.is_empty()).collect();
        removed.sort_by_key(|(_, entries)| std::cmp::Reverse(entries.len()));
        removed
    }
}

/// Returns the principal in `who`, or else its host. The client id never counts, because it may change with
/// each connection. Principals that differ only after a space count as one user.
fn user_of(who: &str) -> &str {
    let user = if who.starts_with("User:") { who.split(' ').next() } else { who.rsplit('@').next() };
    user.unwrap_or(who)
}

fn describe(user: &str, removed: &[Measured]) -> String {
    let last_ms = removed.last().map_or(0, |entry| entry.at_ms);
    let until = Timestamp::from_millisecond(last_ms).unwrap_or_default();
    format!("forgot {} of {user} until {until:.3} to make room", words::count(removed.len(), "change"))
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerId;

    use super::*;
    use crate::keys::{AuditValue, Record};

    fn stored(value: Vec<u8>) -> KeyEvent {
        KeyEvent { key: Vec::new(), mod_revision: 1, change: Change::Put { value, create_revision: 1 } }
    }

    fn entry(at_ms: Millis, who: &str) -> KeyEvent {
        let entry = AuditValue { at_ms, broker: BrokerId(1), who: who.into(), what: "x".into(), revision: 0 };
        stored(Record::new(entry).encode())
    }

    /// Writes an entry for each of `whos` at the times 0, 1 and so on. Returns the times of removed entries.
    fn removed(whos: &[&str], most: u64) -> Vec<Millis> {
        let mut shares = Shares::default();
        (0..).zip(whos).for_each(|(at_ms, who)| shares.add(&entry(at_ms, who)));
        let removed = shares.shrink_to(most).into_iter().flat_map(|(_, entries)| entries);
        removed.map(|entry| entry.at_ms).collect()
    }

    #[test]
    fn only_old_entries_at_the_start_expire() {
        let at = |at_ms| entry(at_ms, "");
        assert_eq!(expired_count(&[at(1), at(2), at(10), at(3)], 10), 2);
        assert_eq!(expired_count(&[at(1), stored(b"damaged".to_vec()), at(2)], 10), 1);
    }

    #[test]
    fn user_with_the_most_entries_loses_its_oldest_ones() {
        let ops = "User:ops cli@::1";
        let shop = "User:shop cli@::1";
        let whos = [ops, ops, shop, "User:shop other@10.0.0.1", shop, shop, shop];
        assert_eq!(removed(&whos, 7), [0; 0]);
        assert_eq!(removed(&whos, 4), [2, 3, 4]);
        assert_eq!(removed(&whos, 2), [2, 3, 4, 5, 0]);
    }

    #[test]
    fn changing_client_ids_of_one_host_count_as_one_user() {
        assert_eq!(removed(&["cli@::1", "cli@::1", "a@10.0.0.1", "b@10.0.0.1", "c@c@10.0.0.1"], 4), [2]);
    }

    #[test]
    fn trail_is_measured_only_after_it_has_grown_enough_to_be_full() {
        let full = numbers_of(BYTES_KEPT);
        assert!(!may_be_full(0, full - 1) && may_be_full(0, full));
        assert!(!may_be_full(full, full + GROWTH_NUMBERS - 1) && may_be_full(full, full + GROWTH_NUMBERS));
    }
}
