//! Divides the broker's one budget of read-ahead among the readers that are behind. A *reader* is the
//! connection of a consumer or of a follower.
//!
//! Linux evicts the oldest pages first, whether or not they have been sent. So the records that are loaded
//! and not yet sent must stay well below the size of the page cache, or else they are read twice. Each reader
//! gets an equal *share* of the budget. A response loads at most one share from the disk, and at most one
//! share is read ahead for the next responses. Records that are already in memory are served without a limit.
//!
//! For example, a broker with 256 MiB has a budget of 32 MiB, and its consumers fetch 1 MiB from each
//! partition:
//!
//! - A lone consumer of one partition has its next 8 fetches read ahead.
//! - A lone consumer of 60 partitions gets 32 of them in a response. While that response is sent, the other
//!   28 and the next records of the first 4 are loaded. The next response begins with these partitions
//!   ([`super::cold`]).
//! - Each of 300 consumers gets responses of [`DISK_READ_BYTES_MIN`], and no read-ahead. Their fetches alone
//!   keep the disk busy.
//!
//! A reader must also earn its read-ahead by reading, which limits the waste if it pauses, seeks or leaves:
//! see [`ReadAheadCredit`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{Clock, Moment, Offset};
use ketcd_log::{Log, Read, ReadAhead, ReadAheadCredit, ReadCursor, ReadOptions};
use parking_lot::Mutex;

/// How many fetches ahead of a reader records are loaded and checked, if its share is large enough.
const FETCHES_AHEAD: usize = 8;
/// A response may load this much however small its share is. Smaller reads would waste the operations of the
/// disk, and the pages at their ends, which two reads have in common.
pub(super) const DISK_READ_BYTES_MIN: usize = 256 << 10;
/// A reader keeps its share for this time after the last fetch in which it was behind. Its last response may
/// still wait for it meanwhile.
const SHARE_KEPT_FOR: Duration = Duration::from_secs(10);

/// The budget of a broker, for all its log directories.
#[derive(Debug)]
pub(super) struct ReadAheadBudget {
    bytes: usize,
    claims: Mutex<Claims>,
}

impl ReadAheadBudget {
    pub fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self { bytes, claims: Mutex::default() })
    }
}

/// One reader's claim to a share. Claims are ordered by their end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    ends: Moment,
    number: u64,
}

#[derive(Debug, Default)]
struct Claims {
    by_end: BTreeSet<Claim>,
    last_number: u64,
}

impl Claims {
    fn add(&mut self, now: Moment) -> Claim {
        self.last_number += 1;
        let claim = Claim { ends: now + SHARE_KEPT_FOR, number: self.last_number };
        self.by_end.insert(claim);
        claim
    }

    /// Forgets the claims that have ended, and returns the number of the others.
    fn count(&mut self, now: Moment) -> usize {
        while self.by_end.first().is_some_and(|claim| claim.ends <= now) {
            self.by_end.pop_first();
        }
        self.by_end.len()
    }
}

/// A reader that is behind, or was so recently. Dropping it returns its share.
#[derive(Debug)]
struct ReaderBehind {
    budget: Arc<ReadAheadBudget>,
    claim: Mutex<Claim>,
    credit: Arc<ReadAheadCredit>,
}

impl ReaderBehind {
    fn new(budget: &Arc<ReadAheadBudget>, now: Moment) -> Arc<Self> {
        let claim = Mutex::new(budget.claims.lock().add(now));
        Arc::new(Self { budget: Arc::clone(budget), claim, credit: Arc::default() })
    }

    fn renew_claim(&self, now: Moment) {
        let mut claim = self.claim.lock();
        let mut claims = self.budget.claims.lock();
        claims.by_end.remove(&claim);
        *claim = claims.add(now);
    }

    fn share_bytes(&self, now: Moment) -> usize {
        self.budget.bytes / self.budget.claims.lock().count(now).max(1)
    }
}

impl Drop for ReaderBehind {
    fn drop(&mut self) {
        self.budget.claims.lock().by_end.remove(self.claim.get_mut());
    }
}

/// A connection's share of the broker's read-ahead. It has one only while it is behind.
#[derive(Debug, Default)]
pub struct ReadAheadShare {
    reader: Mutex<Option<Arc<ReaderBehind>>>,
}

impl ReadAheadShare {
    /// Begins the backlog of a response, if the connection has a share. Otherwise this reads no clock, and
    /// takes no lock that other connections take.
    #[inline]
    pub(super) fn backlog_if_behind(&self, clock: &Clock) -> Option<Box<Backlog>> {
        let mut reader = self.reader.lock();
        reader.take_if(|reader| reader.claim.lock().ends <= clock.moment());
        reader.clone().map(|reader| Backlog::new(reader, clock.moment()))
    }

    /// Gives the connection a share unless it has one, and begins the backlog of a response.
    pub(super) fn join(&self, budget: &Arc<ReadAheadBudget>, clock: &Clock) -> Box<Backlog> {
        let now = clock.moment();
        let reader = Arc::clone(self.reader.lock().get_or_insert_with(|| ReaderBehind::new(budget, now)));
        Backlog::new(reader, now)
    }
}

/// What one response to a reader that is behind has read, and the partitions that have more records for it.
pub(super) struct Backlog {
    reader: Arc<ReaderBehind>,
    share_bytes: usize,
    served_bytes: usize,
    disk_bytes: usize,
    /// A read has used the disk only to find that its first batch does not fit. Other reads would too.
    is_full: bool,
    /// The partitions that the response lacks. The next response begins with them.
    left_out: Vec<Pending>,
    /// The partitions of which the response has only the first records.
    cut: Vec<Pending>,
}

/// The records of a partition that the reader has yet to fetch.
struct Pending {
    log: Arc<Log>,
    cursor: ReadCursor,
    end: Offset,
    fetch_bytes: usize,
}

impl Backlog {
    fn new(reader: Arc<ReaderBehind>, now: Moment) -> Box<Self> {
        Box::new(Self {
            share_bytes: reader.share_bytes(now),
            reader,
            served_bytes: 0,
            disk_bytes: 0,
            is_full: false,
            left_out: Vec::new(),
            cut: Vec::new(),
        })
    }

    /// How many more bytes the response may load from the disk. This is never 0 before it has any records.
    pub fn disk_room(&self) -> usize {
        let room = self.response_bytes_max().saturating_sub(self.served_bytes);
        if room < DISK_READ_BYTES_MIN || (self.is_full && self.served_bytes > 0) { 0 } else { room }
    }

    fn response_bytes_max(&self) -> usize {
        self.share_bytes.max(DISK_READ_BYTES_MIN)
    }

    /// Counts a read. `behind_at` is its cursor if the reader is still behind there, and `wanted` has the
    /// limits that the client has set for the partition.
    pub fn note_read(
        &mut self,
        log: &Arc<Log>,
        read: &Read,
        behind_at: Option<ReadCursor>,
        wanted: &ReadOptions,
    ) {
        self.served_bytes += read.size_bytes;
        self.disk_bytes += read.disk_bytes;
        self.is_full |= read.size_bytes == 0 && read.disk_bytes > 0;

        if let Some(cursor) = behind_at {
            // A batch may be larger than the limits.
            let fetch_bytes = wanted.max_bytes.min(self.response_bytes_max()).max(read.size_bytes);
            self.cut.push(Pending { log: Arc::clone(log), cursor, end: wanted.end, fetch_bytes });
        }
    }

    /// Notes a partition whose records from the offset `from` on are not in the response.
    pub fn note_left_out(&mut self, log: &Arc<Log>, from: Offset, wanted: &ReadOptions) {
        let cursor = wanted.cursor.filter(|cursor| cursor.offset() == from).unwrap_or(ReadCursor::at(from));
        let fetch_bytes = wanted.max_bytes.clamp(1, self.response_bytes_max());
        self.left_out.push(Pending { log: Arc::clone(log), cursor, end: wanted.end, fetch_bytes });
    }

    /// Ends the response, and begins to load the records of the next responses. Returns whether a partition
    /// that was left out needs the disk.
    pub fn read_ahead(&self, clock: &Clock) -> bool {
        let ReaderBehind { budget, credit, .. } = self.reader.as_ref();
        credit.note_response(self.served_bytes, self.disk_bytes, budget.bytes);

        let partitions = self.left_out.len() + self.cut.len();
        let mut division = Division::new(self.share_bytes, credit.bytes(), partitions);
        let mut has_cold = false;
        for pending in &self.left_out {
            let ahead = division.next(pending);
            has_cold |= ahead.bytes > 0 && pending.log.read_ahead_with(ahead, credit);
        }
        for pending in &self.cut {
            pending.log.read_ahead_with(division.next(pending), credit);
        }

        if has_cold || !self.cut.is_empty() {
            self.reader.renew_claim(clock.moment());
        }
        has_cold
    }
}

/// Divides a share among partitions, in whole fetches. If the share is too small for one fetch from each, the
/// first partitions get one, because a disk serves few large reads faster than many small ones.
struct Division {
    left_bytes: usize,
    bytes_per_partition: usize,
    credit_per_partition: usize,
}

impl Division {
    fn new(share_bytes: usize, credit_bytes: usize, partitions: usize) -> Self {
        Self {
            left_bytes: share_bytes,
            bytes_per_partition: share_bytes / partitions.max(1),
            credit_per_partition: credit_bytes / partitions.max(1),
        }
    }

    fn next(&mut self, &Pending { cursor, end, fetch_bytes, .. }: &Pending) -> ReadAhead {
        ReadAhead {
            cursor,
            end,
            fetch_bytes,
            bytes: self.take(fetch_bytes),
            credit_bytes_max: self.credit_per_partition,
            // What the kernel reads ahead stays in memory for all partitions, and not only for the first.
            kernel_bytes_max: self.bytes_per_partition / 2,
        }
    }

    fn take(&mut self, fetch_bytes: usize) -> usize {
        let fetches = (self.bytes_per_partition / fetch_bytes).clamp(1, FETCHES_AHEAD);
        let bytes = fetches.min(self.left_bytes / fetch_bytes) * fetch_bytes;
        self.left_bytes -= bytes;
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const BUDGET_BYTES: usize = 32 * MIB;

    #[test]
    fn readers_share_the_budget_equally_until_they_leave() {
        let budget = ReadAheadBudget::new(BUDGET_BYTES);
        let now = Moment::BOOT;
        let mut readers: Vec<_> = (0..4).map(|_| ReaderBehind::new(&budget, now)).collect();
        readers[0].renew_claim(now);
        assert!(readers.iter().all(|reader| reader.share_bytes(now) == 8 * MIB));

        readers.truncate(1);
        assert_eq!(readers[0].share_bytes(now), BUDGET_BYTES);
    }

    #[test]
    fn share_of_a_reader_that_pauses_goes_to_the_others() {
        let budget = ReadAheadBudget::new(BUDGET_BYTES);
        let _pausing = ReaderBehind::new(&budget, Moment::BOOT);
        let reading = ReaderBehind::new(&budget, Moment::BOOT);

        reading.renew_claim(Moment::after_boot(SHARE_KEPT_FOR / 2));
        assert_eq!(reading.share_bytes(Moment::after_boot(SHARE_KEPT_FOR / 2)), 16 * MIB);
        assert_eq!(reading.share_bytes(Moment::after_boot(SHARE_KEPT_FOR)), BUDGET_BYTES);
    }

    #[test]
    fn response_may_load_records_however_many_readers_are_behind() {
        let budget = ReadAheadBudget::new(BUDGET_BYTES);
        let readers: Vec<_> = (0..1_000).map(|_| ReaderBehind::new(&budget, Moment::BOOT)).collect();
        let mut backlog = Backlog::new(Arc::clone(&readers[0]), Moment::BOOT);
        assert_eq!(backlog.disk_room(), DISK_READ_BYTES_MIN);

        backlog.served_bytes = 1;
        assert_eq!(backlog.disk_room(), 0);
    }

    #[test]
    fn share_is_divided_in_whole_fetches() {
        let mib_of_each = |share_bytes, partitions| {
            let mut division = Division::new(share_bytes, 0, partitions);
            (0..partitions).map(|_| division.take(MIB) / MIB).collect::<Vec<_>>()
        };
        assert_eq!(mib_of_each(BUDGET_BYTES, 1), [FETCHES_AHEAD]);
        assert_eq!(mib_of_each(BUDGET_BYTES, 5), [6; 5]);
        assert_eq!(mib_of_each(BUDGET_BYTES / 12, 5), [1, 1, 0, 0, 0]);
        assert_eq!(mib_of_each(BUDGET_BYTES / 300, 1), [0]);
    }
}
