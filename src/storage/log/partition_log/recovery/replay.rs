//! Restores what is derived from the batches of a log: the state of its producers, and the indexes of aborted transactions (rule T10).
//! Waits for the disk.
//!
//! A producer snapshot at an offset is written after the index files of the segments before it. So only batches after the newest snapshot
//! are read.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use ketcd_base::warn;

use crate::log::format::file_names::SegmentFile;
use crate::log::log_dir::gate;
use crate::log::partition_log::Log;
use crate::log::partition_log::writer::{Writer, write_aborted};
use crate::log::producers::transactions::{self, AbortedTransaction, OngoingTransactions};
use crate::log::producers::{Producers, snapshot};
use crate::log::segment::Segment;
use crate::log::segment::listing::Listing;
use crate::log::segment::scan::{ScanOptions, scan};
use crate::protocol::records::batch::BATCH_HEADER_BYTES;
use crate::protocol::records::marker::EndMarker;
use crate::types::Millis;

/// The state at an offset of the log, while batches are read.
struct Replay {
    producers: Producers,
    undecided: OngoingTransactions,
    now: Millis,
}

impl Replay {
    fn new(log: &Log, producers: Producers) -> Self {
        let open = producers.iter().filter_map(|(_, state)| state.transaction_start);
        Self { undecided: OngoingTransactions::new(open), producers, now: log.log_dir().clock.latest_ms() }
    }

    /// The aborted transactions of `segment`: before the snapshot at `from` those in the index file, after it those in the batches. The
    /// snapshot may be in the middle of the segment, even of a sealed one: a crash can lose the snapshot at its end.
    fn continue_index(
        &mut self,
        log: &Log,
        segment: &Segment,
        has_index: bool,
        from: i64,
    ) -> io::Result<Vec<AbortedTransaction>> {
        let is_indexed = has_index && segment.base_offset() < from;
        let mut aborted = if is_indexed { read_aborted(log, segment)? } else { Vec::new() };
        aborted.retain(|transaction| transaction.last_offset < from);
        aborted.extend(self.read(log, segment, from)?);
        Ok(aborted)
    }

    /// Reads the batches of `segment` from offset `from` on. Returns the transactions that were aborted there.
    fn read(&mut self, log: &Log, segment: &Segment, from: i64) -> io::Result<Vec<AbortedTransaction>> {
        let mut aborted = Vec::new();
        if segment.end_offset() <= from || segment.size_bytes() == 0 {
            return Ok(aborted);
        }
        let path = SegmentFile::Log.path(&log.directory(), segment.base_offset());
        let map = log.log_dir().volume.open_file(&path)?.map(segment.size_bytes() as usize)?;
        scan(&map, ScanOptions::known(segment.base_offset()), |header, batch| {
            if header.base_offset >= from {
                let body = if header.is_control() { batch.get(BATCH_HEADER_BYTES..) } else { None };
                let marker = body.and_then(|body| EndMarker::read(header, body));
                let change = self.producers.replay(header, marker, self.now);
                aborted.extend(change.and_then(|change| self.undecided.apply(change)));
            }
        })?;
        Ok(aborted)
    }
}

/// Loads the producer state at the writer's end: the newest valid snapshot, then the batches after it. Sets the aborted transactions of all
/// segments. Removes snapshots that are no longer needed.
pub(in crate::log) fn load_producers(
    log: &Arc<Log>,
    listing: &Listing,
    segments: &[Arc<Segment>],
    writer: &Writer,
) -> io::Result<Producers> {
    match load(log, listing, segments, writer) {
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            warn!(partition = %log.partition(), %error, "the producer state is rebuilt from all batches");
            remove_snapshots(log)?;
            load(log, &Listing { snapshots: Vec::new(), ..listing.clone() }, segments, writer)
        }
        loaded => loaded,
    }
}

fn load(log: &Log, listing: &Listing, segments: &[Arc<Segment>], writer: &Writer) -> io::Result<Producers> {
    let (from, producers) = load_snapshot(log, listing, writer.end.offset)?;
    let mut replay = Replay::new(log, producers);
    for segment in segments {
        let has_index = listing.aborted.contains(&segment.base_offset());
        if segment.end_offset() <= from {
            segment.set_aborted((!has_index).then(Vec::new));
            continue;
        }
        let aborted = replay.continue_index(log, segment, has_index, from)?;
        let is_outdated = has_index || !aborted.is_empty();
        segment.set_aborted(Some(aborted));
        if is_outdated {
            write_aborted(log, segment)?;
        }
    }
    let active = &writer.segment;
    let has_index = listing.aborted.contains(&active.base_offset());
    active.set_aborted(Some(replay.continue_index(log, active, has_index, from)?));
    let Replay { mut producers, undecided, .. } = replay;
    log.set_undecided(undecided);
    if from < writer.end.offset {
        producers.expire(log.producers_expire_before(log.log_dir().clock.earliest_ms()));
    }
    Ok(producers)
}

/// Reads the newest valid snapshot up to `end` and its offset. Removes those that are no longer needed.
fn load_snapshot(log: &Log, listing: &Listing, end: i64) -> io::Result<(i64, Producers)> {
    let volume = &log.log_dir().volume;
    let mut loaded = None;
    for at in listing.snapshots.iter().copied().rev() {
        let path = SegmentFile::Snapshot.path(&log.directory(), at);
        if loaded.is_none() && at <= end {
            loaded = volume.read(&path)?.and_then(|bytes| snapshot::decode(&bytes)).map(|state| (at, state));
            if loaded.is_some() {
                continue;
            }
        }
        if at > end || loaded.is_none() || listing.bases.binary_search(&at).is_err() {
            gate::remove_other_file(volume, &path)?;
        }
    }
    Ok(loaded.unwrap_or((0, Producers::default())))
}

/// Loads the aborted transactions of a sealed segment from its `.txnindex`. Rebuilds a damaged one from the batches, if the producer
/// snapshot at the segment's base offset is valid.
pub(in crate::log) fn load_aborted(log: &Log, segment: &Segment) -> io::Result<()> {
    let aborted = match read_aborted(log, segment) {
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            warn!(partition = %log.partition(), %error, "the index of aborted transactions is rebuilt");
            let path = SegmentFile::Snapshot.path(&log.directory(), segment.base_offset());
            let bytes = log.log_dir().volume.read(&path)?.unwrap_or_default();
            let mut replay = Replay::new(log, snapshot::decode(&bytes).ok_or(error)?);
            replay.read(log, segment, segment.base_offset())?
        }
        read => read?,
    };
    segment.set_aborted(Some(aborted));
    Ok(())
}

fn read_aborted(log: &Log, segment: &Segment) -> io::Result<Vec<AbortedTransaction>> {
    let path = SegmentFile::TxnIndex.path(&log.directory(), segment.base_offset());
    let bytes = log.log_dir().volume.read(&path)?.unwrap_or_default();
    transactions::decode_index(&bytes, segment.base_offset(), segment.end_offset())
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, format!("{path} is damaged")))
}

/// Removes all producer snapshots, when a log restarts empty.
pub(in crate::log) fn remove_snapshots(log: &Log) -> io::Result<()> {
    for at in Listing::read(&log.log_dir().volume, &log.directory())?.unwrap_or_default().snapshots {
        gate::remove_other_file(&log.log_dir().volume, &SegmentFile::Snapshot.path(&log.directory(), at))?;
    }
    Ok(())
}
