//! What tiered storage needs of a log: the sizes and ages of its segments, a roll on request, and the state of its producers.

use std::sync::Arc;

use ketcd_base::types::{MaybeFuture, Millis, Offset};
use ketcd_protocol::records::batch::BatchHeader;

use super::Log;
use super::read::ReadOptions;
use crate::background::io_threads::Work;
use crate::error::{ReadError, Unusable};
use crate::format::file_names::SegmentFile;
use crate::format::offset;
use crate::producers::snapshot;
use crate::segment::Segment;

/// A segment, or its records from some offset on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSummary {
    pub end: Offset,
    pub size_bytes: u64,
    /// The time from which it ages.
    pub last_written_ms: Millis,
    pub is_sealed: bool,
}

/// Segments, and the time of their first batch.
type Summary = (Vec<SegmentSummary>, Option<Millis>);

impl Log {
    /// Describes the records from the offset `from` on. Segments without any are left out.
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
                let last_written_ms = log.last_written_of(segment);
                if summaries.is_empty() {
                    let (position, timestamp) = match log.batch_with(segment, from) {
                        Ok(Some(first)) => first,
                        Ok(None) => continue,
                        // Its upload will fail, but retention must go on.
                        Err(ReadError::Damaged { .. }) => (0, -1),
                        Err(error) => return Err(error),
                    };
                    size_bytes = size_bytes.saturating_sub(position);
                    first_ms = Some(if timestamp < 0 { last_written_ms } else { timestamp });
                }
                let size_bytes = size_bytes.into();
                let is_sealed = count < segments.len();
                summaries.push(SegmentSummary { end: offset(end), size_bytes, last_written_ms, is_sealed });
            }
            Ok((summaries, first_ms))
        })
    }

    /// The position and the timestamp of the first batch of `segment` that ends after `from`.
    fn batch_with(&self, segment: &Arc<Segment>, from: Offset) -> Result<Option<(u32, Millis)>, ReadError> {
        self.retry(|| {
            let size_bytes = segment.size_bytes();
            let map = segment.map(size_bytes, self.config_ref().segment_bytes)?;
            let position = segment.position_of(&map, from.get())?;
            let header = (position < size_bytes).then(|| segment.header_at(&map, position, size_bytes));
            Ok(header.transpose()?.map(|header| (position, header.max_timestamp)))
        })
    }

    /// The header of the batch with the offset before `end`; `None` if the log lacks that, or it is damaged.
    pub async fn batch_before(self: &Arc<Self>, end: Offset) -> Result<Option<BatchHeader>, Unusable> {
        let Some(last) = Offset::new(end.get() - 1) else { return Ok(None) };
        let options =
            ReadOptions { max_bytes: 0, min_one_batch: true, end: self.log_end_offset(), cursor: None };
        match self.read(last, options).await {
            Err(ReadError::Unusable(error)) => Err(error),
            read => Ok(read.ok().and_then(|read| BatchHeader::parse(read.chunks.first()?).ok())),
        }
    }

    /// Where the offsets begin that [`Log::accept_damage`] has skipped at the end of the log; its end if there are none.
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
        self.submit_as(Work::Rewrite, |log, state| log.writer(state)?.roll(log, &log.config()))
    }

    /// The file with the state of the producers at the end of a segment, unless it is missing or damaged.
    pub fn producer_snapshot_at(
        self: &Arc<Self>,
        end: Offset,
    ) -> MaybeFuture<Result<Option<Vec<u8>>, ReadError>> {
        self.when_open(Work::LookUp, move |log| {
            let file = log.log_dir().volume.read(&SegmentFile::Snapshot.path(&log.directory(), end.get()));
            Ok(file.ok().flatten().filter(|file| snapshot::decode(file).is_some()))
        })
    }

    /// Gives a log that has just restarted at `at` the producers of such a file.
    ///
    /// Their transactions do not stay open: the marker may be lost, and the bucket knows the outcome for its own records.
    pub fn restore_producers(
        self: &Arc<Self>,
        at: Offset,
        file: Option<Vec<u8>>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        let Some(mut producers) = file.and_then(|file| snapshot::decode(&file)) else {
            return MaybeFuture::Ready(Ok(()));
        };
        producers.forget_transactions();
        self.submit_as(Work::Rewrite, move |log, state| {
            let writer = log.writer(state)?;
            if (log.log_start_offset(), log.log_end_offset()) != (at, at) {
                return Ok(());
            }
            writer.producers = producers;
            writer.write_point(log).map_err(|error| log.log_dir().write_error("producer snapshot", error))
        })
    }
}
