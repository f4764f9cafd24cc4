//! The operations that tiered storage needs from a log: reading the sizes and ages of segments, rolling on
//! request, and saving and restoring the state of the producers.

use std::io;
use std::sync::Arc;

use ketcd_base::types::{MaybeFuture, Millis, Offset};
use ketcd_base::warn;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

use super::Log;
use super::read::ReadOptions;
use crate::background::io_threads::Work;
use crate::error::{ReadError, Unusable};
use crate::format::file_names::SegmentFile;
use crate::format::offset;
use crate::producers::{Producers, snapshot};
use crate::segment::Segment;
use crate::segment::scan::{Scan, ScanOptions, scan};

/// Describes a segment, or the part of a segment from some offset on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSummary {
    pub end: Offset,
    pub size_bytes: u64,
    /// The time from which retention counts the segment's age.
    pub last_written_ms: Millis,
    pub is_sealed: bool,
}

/// The summaries of some segments, and the timestamp of the first batch that they describe.
type Summary = (Vec<SegmentSummary>, Option<Millis>);

impl Log {
    /// Summarizes the log's segments from the offset `from` on. Segments without records in that range are
    /// left out.
    pub fn summarize(self: &Arc<Self>, from: Offset) -> MaybeFuture<Result<Summary, ReadError>> {
        self.when_open(Work::LookUp, move |log| {
            let segments = log.segments().ok_or_else(|| log.why_closed())?;
            let mut summaries = Vec::new();
            let mut first_ms = None;
            for (count, segment) in (1..).zip(segments.iter()) {
                let (end, mut size_bytes) = segment.tail();
                if end <= from.get() || size_bytes == 0 {
                    continue;
                }
                let is_sealed = count < segments.len();
                let last_written_ms =
                    if is_sealed { log.confirm_last_written(segment) } else { log.last_written_of(segment) };
                if summaries.is_empty() {
                    let (position, timestamp) = match log.batch_with(segment, from) {
                        Ok(Some(first)) => first,
                        Ok(None) => continue,
                        // The upload of a damaged segment will fail, but retention must go on.
                        Err(ReadError::Damaged { .. }) => (0, -1),
                        Err(error) => return Err(error),
                    };
                    size_bytes = size_bytes.saturating_sub(position);
                    first_ms = Some(if timestamp < 0 { last_written_ms } else { timestamp });
                }
                let size_bytes = size_bytes.into();
                summaries.push(SegmentSummary { end: offset(end), size_bytes, last_written_ms, is_sealed });
            }
            Ok((summaries, first_ms))
        })
    }

    /// Returns the position and the largest timestamp of the first batch in `segment` that ends after `from`.
    fn batch_with(&self, segment: &Arc<Segment>, from: Offset) -> Result<Option<(u32, Millis)>, ReadError> {
        self.retry(|| {
            let size_bytes = segment.size_bytes();
            let map = segment.map(size_bytes, self.config_ref().segment_bytes)?;
            let position = segment.position_of(&map, from.get())?;
            let header = (position < size_bytes).then(|| segment.header_at(&map, position, size_bytes));
            Ok(header.transpose()?.map(|header| (position, header.max_timestamp)))
        })
    }

    /// Returns the header of the batch that contains the offset just before `end`. Returns `None` if the log
    /// lacks that batch or the batch is damaged.
    pub async fn batch_before(self: &Arc<Self>, end: Offset) -> Result<Option<BatchHeader>, Unusable> {
        let Some(last) = Offset::new(end.get() - 1) else { return Ok(None) };
        let options =
            ReadOptions { max_bytes: 0, min_one_batch: true, end: self.log_end_offset(), cursor: None };
        match self.read(last, options).await {
            Err(ReadError::Unusable(error)) => Err(error),
            read => Ok(read.ok().and_then(|read| BatchHeader::parse(read.chunks.first()?).ok())),
        }
    }

    /// Returns the log end offset, less any offsets at the end that only empty batches cover.
    /// [`Log::accept_damage`] writes such batches to skip lost offsets.
    pub async fn end_of_records(self: &Arc<Self>) -> Result<Offset, Unusable> {
        let mut end = self.log_end_offset();
        while let Some(empty) =
            self.batch_before(end).await?.filter(|it| it.record_count == 0 && it.base_offset < end.get())
        {
            end = offset(empty.base_offset);
        }
        Ok(end.max(self.log_start_offset()))
    }

    /// Seals the active segment, unless it is empty.
    pub fn roll(self: &Arc<Self>) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, |writing| {
            let log = writing.log;
            writing.open()?.roll(&log.config())
        })
    }

    /// Returns the state of the producers after the batches before `end`, as the contents of a snapshot. If
    /// the log has no usable snapshot at `end`, the state is rebuilt from an earlier snapshot and the batches
    /// after it.
    pub fn producer_snapshot_at(self: &Arc<Self>, end: Offset) -> MaybeFuture<Result<Vec<u8>, ReadError>> {
        self.when_open(Work::LookUp, move |log| {
            let segments = log.segments().ok_or_else(|| log.why_closed())?;
            let failed = |error| Unusable::Io(Arc::new(error));
            let earlier = EarlierProducers { log, end: end.get() };
            let (from, mut producers) = earlier.newest_snapshot(&segments).map_err(failed)?;

            let later = segments.iter().filter(|it| (from..end.get()).contains(&it.base_offset()));
            for segment in later.filter(|it| it.size_bytes() > 0) {
                let scan = earlier.replay(segment, &mut producers).map_err(failed)?;
                if let Some(reason) = scan.stopped_by
                    && scan.end.offset < end.get()
                {
                    let segment = offset(segment.base_offset());
                    let position = scan.end.position;
                    return Err(ReadError::Damaged { segment, position, reason: reason.into() });
                }
            }
            Ok(snapshot::encode(&producers, log.log_dir().clock.latest_ms()))
        })
    }

    /// Gives a log that has just restarted at `at` the producers in `file`, which is a snapshot from
    /// [`Log::producer_snapshot_at`]. Does nothing if the snapshot is missing or damaged, or if the log is no
    /// longer empty at that offset.
    ///
    /// The producers' transactions do not stay open. Their markers may be lost, and the bucket knows the
    /// outcome for the records that it has.
    pub fn restore_producers(
        self: &Arc<Self>,
        at: Offset,
        file: Option<Vec<u8>>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let Some(mut producers) = file.and_then(|file| snapshot::decode(&file)) else {
            return MaybeFuture::Ready(Ok(()));
        };
        producers.forget_transactions();
        self.submit_as(Work::Rewrite, move |writing| {
            let log = writing.log;
            let mut open = writing.open()?;
            if (log.log_start_offset(), log.log_end_offset()) != (at, at) {
                return Ok(());
            }
            open.writer.producers = producers;
            open.write_point().map_err(|error| log.log_dir().write_error("producer snapshot", error))
        })
    }
}

/// Rebuilds the state that the producers of a log had at an earlier offset. Its methods wait for the disk.
struct EarlierProducers<'a> {
    log: &'a Log,
    /// The state covers the batches that begin before this offset.
    end: i64,
}

impl EarlierProducers<'_> {
    /// Returns the offset and the producers of the newest valid snapshot that is at `end`, or at the start of
    /// an earlier segment. Without such a snapshot, it returns offset 0 and no producers, so that the whole
    /// log is replayed.
    ///
    /// Fails if a snapshot cannot be read, and may know producers whose batches have left the log.
    fn newest_snapshot(&self, segments: &[Arc<Segment>]) -> io::Result<(i64, Producers)> {
        let Self { log, end } = *self;
        let bases = segments.iter().map(|segment| segment.base_offset()).filter(|base| *base < end);
        let mut failure = None;
        for at in bases.chain([end]).rev() {
            if at == 0 {
                return Ok(Default::default());
            }
            match log.location().read_derived(SegmentFile::Snapshot, at).map(|it| snapshot::decode(&it)) {
                Ok(Some(producers)) => return Ok((at, producers)),
                Ok(None) => {}
                Err(error) => {
                    warn!(partition = %log.partition(), at, %error, "a producer snapshot cannot be read");
                    failure = Some(error);
                }
            }
        }
        failure.map_or_else(|| Ok(Default::default()), Err)
    }

    /// Adds the batches of `segment` that begin before `end` to `producers`.
    fn replay(&self, segment: &Segment, producers: &mut Producers) -> io::Result<Scan> {
        let Self { log, end } = *self;
        let path = SegmentFile::Log.path(&log.directory(), segment.base_offset());
        let map = log.log_dir().volume.open_file(&path)?.map(segment.size_bytes() as usize)?;
        let now = log.log_dir().clock.latest_ms();

        scan(&map, ScanOptions::known(segment.base_offset()), |header, batch| {
            if header.base_offset < end {
                let body = if header.is_control() { batch.get(BATCH_HEADER_BYTES..) } else { None };
                producers.replay(header, body.and_then(|body| EndMarker::read(header, body)), now);
            }
        })
    }
}
