//! Reads ahead for a reader that is behind. While the reader's last records are being sent, a storage thread
//! loads and checks its next records, so that its next read does not wait for the disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::Offset;

use super::{ReadCursor, ReadOptions};
use crate::background::io_threads::Work;
use crate::format::file_names::SegmentFile;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::Log;
use crate::segment::index::NotLoaded;
use crate::segment::{BlockingIo, Segment};

/// The maximum number of bytes that a read-ahead loads and checks in one step. A reader that has caught up
/// with the read-ahead waits for one step.
const STEP_BYTES: usize = 2 << 20;

impl Log {
    /// Lets a storage thread load and check up to `bytes` of the records after `cursor` and before `end`,
    /// unless the first half of them is ready. Returns immediately. The records stay in the page cache, and
    /// use no memory of this process.
    pub fn read_ahead(self: &Arc<Self>, cursor: ReadCursor, end: Offset, bytes: usize) {
        let segments = self.segments_ref();
        let Some(segment) = segments.as_ref().and_then(|all| all.get(cursor.segment_in(all)?)) else {
            return;
        };
        if !segment.is_near_end(cursor.position) {
            self.update_stored_high_watermark(segment, cursor.offset());
        }

        let half = u32::try_from(bytes / 2).unwrap_or(u32::MAX);
        if segment.is_ready(cursor.position..cursor.position.saturating_add(half)) {
            return;
        }

        let Some(only_job) = segment.read_ahead.begin() else { return };
        let log = Arc::clone(self);
        let segment = Arc::clone(segment);
        self.log_dir().storage.run(Work::ReadAhead, move || {
            log.open_to_send(&segment);
            log.read_and_drop(cursor, end, bytes);
            drop(only_job);
        });
    }

    /// Copies the high watermark from the checkpoint to the segment, where it limits what may be sent with
    /// `sendfile`. If the reader, whose next offset is `next`, needs committed records beyond that limit,
    /// this asks for an early write of the checkpoint. Until that write, the reader's records are copied,
    /// which takes twice the CPU time.
    fn update_stored_high_watermark(self: &Arc<Self>, segment: &Segment, next: Offset) {
        let log_dir = self.log_dir();
        let stored = log_dir.checkpoints.lock().get(Checkpoint::HighWatermark, self.partition());
        segment.stored_high_watermark.store(stored, Ordering::Relaxed);

        if (stored..self.high_watermark().get()).contains(&next.get()) && log_dir.may_store_early() {
            let log = Arc::clone(self);
            let directory_id = log_dir.directory_id;
            // If this write fails, housekeeping tries again and reports the error.
            drop(log_dir.store_soon(Checkpoint::HighWatermark, move |offsets| {
                if log.directory_id() == directory_id && !log.is_removed() {
                    offsets.insert(log.partition().clone(), log.high_watermark().get());
                }
            }));
        }
    }

    /// Opens the file of a segment for `sendfile`, unless it is already open. If the file cannot be opened,
    /// the records are sent from the map.
    fn open_to_send(&self, segment: &Arc<Segment>) {
        let log_dir = self.log_dir();
        if segment.sendable_file().is_some() {
            return;
        }

        let _no_swap = self.swapping.read();
        let file =
            log_dir.volume.open_to_send(&SegmentFile::Log.path(&self.directory(), segment.base_offset()));
        // If the segment was replaced or has left the log, its name may belong to another file by now.
        if let Some(file) = file
            && !segment.is_replaced()
            && self.has_segment(segment)
        {
            let file = Arc::new(file);
            segment.set_sendable_file(&file);
            log_dir.sendable_files.lock().push(file);
        }
    }

    /// Loads the offset index of the cursor's segment. The reader's fetches end at other positions than the
    /// steps of the read-ahead, and need the index to find these positions.
    fn load_index_ahead(&self, cursor: ReadCursor) {
        let segments = self.segments().unwrap_or_default();
        if let Some(segment) = cursor.segment_in(&segments).and_then(|at| segments.get(at)) {
            let _ = self.provide(BlockingIo::Index(Arc::clone(segment), SegmentFile::Index, NotLoaded(0)));
        }
    }

    /// Reads the `bytes` after `cursor` and drops them, which leaves them checked and in the page cache.
    /// Ignores errors, because the reader gets them from its own read.
    fn read_and_drop(&self, mut cursor: ReadCursor, end: Offset, mut bytes: usize) {
        while bytes > 0 {
            let options = ReadOptions {
                max_bytes: bytes.min(STEP_BYTES),
                min_one_batch: true,
                end,
                cursor: Some(cursor),
            };
            let Ok(read) = self.retry(|| self.read_now(cursor.offset, &options)) else { return };
            let Some(next) = read.cursor else { return };
            if read.size_bytes == 0 {
                return;
            }

            if next.segment != cursor.segment {
                self.load_index_ahead(next);
            }
            cursor = next;
            bytes = bytes.saturating_sub(read.size_bytes);
        }
    }
}
