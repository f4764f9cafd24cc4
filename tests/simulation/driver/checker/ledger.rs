//! The records that were sent, and the offsets at which they were acknowledged or read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Checked, Rule};
use crate::history::Topic;

/// The `delete.retention.ms` of compacted topics.
pub const TOMBSTONE_RETENTION: Duration = Duration::from_secs(20);

/// The number of a record, which it carries in a header.
pub type RecordId = usize;

pub type TransactionId = usize;

#[derive(Debug, Default)]
pub struct Ledger {
    records: Vec<Record>,
    transactions: Vec<Transaction>,
    logs: BTreeMap<Topic, Log>,
    /// How many records were acknowledged with `acks=all`.
    pub acknowledged: usize,
}

/// What matters about a record for compaction and for isolation.
#[derive(Debug, Clone, Copy, Default)]
pub struct Content {
    pub key: usize,
    pub is_tombstone: bool,
    pub transaction: Option<TransactionId>,
    pub created_at: Duration,
}

#[derive(Debug)]
struct Record {
    topic: Topic,
    content: Content,
    /// The end of the known records of its topic when it was sent.
    sent_at: i64,
    offset: Option<i64>,
}

#[derive(Debug, Default)]
struct Transaction {
    is_commit_requested: bool,
    /// The result that its producer or a reader has learned first.
    is_committed: Option<bool>,
}

#[derive(Debug, Default)]
struct Log {
    is_compacted: bool,
    /// The records that were acknowledged with `acks=all`, or were read.
    known: BTreeMap<i64, RecordId>,
    by_key: BTreeMap<usize, Vec<RecordId>>,
    /// The offset after the record that was acknowledged last.
    latest: i64,
    /// A command has asked to delete the records before this offset.
    trim_requested: i64,
    /// A command has confirmed that the records before this offset are deleted.
    trimmed: i64,
    exposure: Option<Exposure>,
    was_exposed: bool,
}

/// The time from an accident that hits the only copy of a topic until its repair. Records may be lost then.
#[derive(Debug, Default)]
struct Exposure {
    /// Even a lost offset is not used again if it lies before this one (rule S9).
    reusable_from: i64,
    /// The first record that was sent after the accident. Damage may have moved the earlier ones.
    first_new: RecordId,
    missing: BTreeSet<i64>,
    has_lost: bool,
}

/// What a reader has learned about the offsets `from..next`.
#[derive(Debug, Default)]
pub struct Read {
    pub from: i64,
    pub next: i64,
    pub records: BTreeMap<i64, RecordId>,
    pub is_read_committed: bool,
    /// The result of [`Ledger::trimmed`] before the request was sent.
    pub trimmed_before: i64,
    /// When the response has arrived.
    pub at: Duration,
}

impl Ledger {
    pub fn create(&mut self, topic: Topic, is_compacted: bool) {
        self.logs.insert(topic, Log { is_compacted, ..Log::default() });
    }

    /// Notes a record before it is sent for the first time.
    pub fn send(&mut self, topic: Topic, content: Content) -> RecordId {
        let id = self.records.len();
        let log = self.log(topic);
        log.by_key.entry(content.key).or_default().push(id);
        let sent_at = log.known.last_key_value().map_or(0, |(offset, _)| offset + 1);
        self.records.push(Record { topic, content, sent_at, offset: None });
        id
    }

    /// Notes that a record was acknowledged with `acks=all`.
    pub fn acknowledge(&mut self, id: RecordId, offset: i64) -> Checked {
        let topic = self.records[id].topic;
        self.acknowledged += 1;
        self.log(topic).latest = offset + 1;
        self.place(topic, offset, id)
    }

    /// The offset after the record that was acknowledged last.
    pub fn latest(&self, topic: Topic) -> i64 {
        self.logs[&topic].latest
    }

    /// The offsets of the records that must still be there.
    pub fn offsets(&self, topic: Topic) -> impl Iterator<Item = i64> {
        let log = &self.logs[&topic];
        log.known.range(log.trim_requested..).map(|(offset, _)| *offset)
    }

    pub fn begin_transaction(&mut self) -> TransactionId {
        self.transactions.push(Transaction::default());
        self.transactions.len() - 1
    }

    pub fn request_commit(&mut self, id: TransactionId) {
        self.transactions[id].is_commit_requested = true;
    }

    /// Notes the result of a transaction. `evidence` says who has learned it.
    pub fn decide(&mut self, id: TransactionId, commits: bool, evidence: impl FnOnce() -> String) -> Checked {
        let transaction = &mut self.transactions[id];
        let contradiction = match *transaction.is_committed.get_or_insert(commits) {
            true if !transaction.is_commit_requested => "its producer has not asked to commit it",
            true if !commits => "it is committed",
            false if commits => "it is aborted, or other records of it were hidden",
            _ => return Ok(()),
        };
        Err(Rule::BrokenTransaction.broken(format!("transaction {id}: {}, but {contradiction}", evidence())))
    }

    pub fn request_trim(&mut self, topic: Topic, before: i64) {
        let log = self.log(topic);
        log.trim_requested = log.trim_requested.max(before);
    }

    pub fn confirm_trim(&mut self, topic: Topic, before: i64) {
        let log = self.log(topic);
        log.trimmed = log.trimmed.max(before);
    }

    /// No reader may get a record before this offset any more.
    pub fn trimmed(&self, topic: Topic) -> i64 {
        let log = &self.logs[&topic];
        if log.exposure.is_some() { 0 } else { log.trimmed }
    }

    /// Notes that an accident hits the only copy of a topic, for which a group has committed `committed`.
    pub fn expose(&mut self, topic: Topic, committed: i64) {
        let first_new = self.records.len();
        let log = self.log(topic);
        log.was_exposed = true;
        log.exposure.get_or_insert(Exposure { reusable_from: committed, first_new, ..Exposure::default() });
    }

    pub fn is_exposed(&self, topic: Topic) -> bool {
        self.logs[&topic].exposure.is_some()
    }

    pub fn was_exposed(&self, topic: Topic) -> bool {
        self.logs[&topic].was_exposed
    }

    /// Forgets the records that were found missing since [`Ledger::expose`], and returns whether any of them
    /// should have been there. The topic must have been read up to `end`.
    pub fn end_exposure(&mut self, topic: Topic, end: i64) -> bool {
        let log = self.log(topic);
        let Some(exposure) = log.exposure.take() else { return false };
        log.known.retain(|offset, _| *offset < end && !exposure.missing.contains(offset));
        // New records may have got the offsets of trimmed ones.
        log.trim_requested = 0;
        log.trimmed = 0;
        exposure.has_lost
    }

    /// Checks the records that a reader has got, and those that it has not got.
    pub fn read(&mut self, topic: Topic, read: &Read) -> Checked {
        for (&offset, &id) in &read.records {
            let record = self.records.get(id).filter(|record| record.topic == topic);
            let record = record.ok_or_else(|| Rule::InventedRecord.broken(format!("{topic} at {offset}")))?;
            if offset < read.trimmed_before {
                let text = format!("{topic} at {offset}, after a trim before {}", read.trimmed_before);
                return Err(Rule::TrimmedRecordReturned.broken(text));
            }
            if let Some(transaction) = record.content.transaction.filter(|_| read.is_read_committed) {
                self.decide(transaction, true, || format!("read_committed shows {topic} at {offset}"))?;
            }
            self.place(topic, offset, id)?;
        }

        let known = self.logs[&topic].known.range(read.from..read.next);
        let missing = known.filter(|(offset, _)| !read.records.contains_key(offset));
        let missing: Vec<_> = missing.map(|(offset, id)| (*offset, *id)).collect();
        missing.into_iter().try_for_each(|(offset, id)| self.miss(topic, offset, id, read))
    }

    /// Checks the keys with which a quick `read_committed` reader of a whole topic ends.
    pub fn read_whole(&self, topic: Topic, records: &BTreeMap<i64, RecordId>, end: i64) -> Checked {
        let log = &self.logs[&topic];
        if !log.is_compacted || log.exposure.is_some() {
            return Ok(());
        }

        let latest: BTreeMap<usize, i64> =
            records.iter().map(|(offset, id)| (self.records[*id].content.key, *offset)).collect();
        for (&offset, &id) in log.known.range(..end) {
            let Content { key, is_tombstone, transaction, .. } = self.records[id].content;
            if offset < log.trim_requested || self.is_committed(transaction) != Some(true) {
                continue;
            }
            match latest.get(&key) {
                Some(value) if *value >= offset => {}
                Some(value) if is_tombstone => {
                    let text = format!("{topic} has the value at {value} without its tombstone at {offset}");
                    return Err(Rule::DeletedKeyReturned.broken(text));
                }
                _ if is_tombstone || self.may_be_replaced(id, offset, |later| later.is_tombstone) => {}
                _ => return Err(Rule::LostRecord.broken(format!("{topic} lacks the key of offset {offset}"))),
            }
        }
        Ok(())
    }

    fn log(&mut self, topic: Topic) -> &mut Log {
        self.logs.get_mut(&topic).expect("the topic was created")
    }

    fn is_committed(&self, transaction: Option<TransactionId>) -> Option<bool> {
        transaction.map_or(Some(true), |id| self.transactions[id].is_committed)
    }

    /// Notes that a record has this offset.
    fn place(&mut self, topic: Topic, offset: i64, id: RecordId) -> Checked {
        let Record { offset: earlier, sent_at, .. } = self.records[id];
        self.records[id].offset = Some(offset);
        let log = self.log(topic);
        let other = log.known.insert(offset, id).filter(|other| *other != id);

        let is_reusable = log
            .exposure
            .as_ref()
            .is_some_and(|exposure| offset >= exposure.reusable_from || id < exposure.first_new);
        if let Some(other) = other.filter(|_| !is_reusable) {
            return Err(
                Rule::ReusedOffset.broken(format!("{topic} at {offset} has record {other}, then {id}"))
            );
        }
        if let Some(exposure) = &mut log.exposure {
            exposure.missing.remove(&offset);
            exposure.has_lost |= other.is_some();
            return Ok(());
        }
        if let Some(earlier) =
            earlier.filter(|earlier| *earlier != offset && log.known.get(earlier) == Some(&id))
        {
            return Err(
                Rule::Duplicate.broken(format!("{topic} has record {id} at {earlier} and at {offset}"))
            );
        }
        if offset < sent_at && !log.was_exposed {
            let text =
                format!("{topic} had {sent_at} offsets when record {id} was sent, which is at {offset}");
            return Err(Rule::Reordered.broken(text));
        }
        Ok(())
    }

    /// Checks that there is a reason why a reader has not got a known record.
    fn miss(&mut self, topic: Topic, offset: i64, id: RecordId, read: &Read) -> Checked {
        let Content { transaction, is_tombstone, created_at, .. } = self.records[id].content;
        let log = &self.logs[&topic];
        let may_have_expired = is_tombstone && read.at >= created_at + TOMBSTONE_RETENTION;
        let may_be_compacted =
            log.is_compacted && (may_have_expired || self.may_be_replaced(id, offset, |_| true));
        let is_explained = offset < log.trim_requested || may_be_compacted;
        let may_hide_aborted = read.is_read_committed || log.is_compacted;

        if let Some(exposure) = &mut self.log(topic).exposure {
            exposure.missing.insert(offset);
            exposure.has_lost |= !is_explained;
            return Ok(());
        }
        match transaction {
            _ if is_explained => Ok(()),
            Some(transaction) if may_hide_aborted => {
                self.decide(transaction, false, || format!("a reader has not got {topic} at {offset}"))
            }
            _ => {
                let Read { from, next, .. } = read;
                let text = format!("{topic} lacks record {id} at {offset}, in a read from {from} to {next}");
                Err(Rule::LostRecord.broken(text))
            }
        }
    }

    /// Whether a later record with the same key may have been committed, of those that `counts` chooses.
    fn may_be_replaced(&self, id: RecordId, offset: i64, counts: fn(&Content) -> bool) -> bool {
        let Record { topic, content, .. } = &self.records[id];
        let others = self.logs[topic].by_key[&content.key].iter().map(|other| &self.records[*other]);
        let mut later = others.filter(|other| other.offset.is_none_or(|other| other > offset));
        later.any(|other| {
            counts(&other.content) && self.is_committed(other.content.transaction) != Some(false)
        })
    }
}
