//! Writes a cleaned segment to `<base>.log.cleaned`. Its indexes stay in memory until the swap.

use std::sync::Arc;

use ketcd_base::sys::DataFile;
use ketcd_protocol::records::batch::BatchHeader;

use super::Stopped;
use super::source::IoThrottle;
use crate::error::Unusable;
use crate::format::file_names::{CLEANED_SUFFIX, SegmentFile};
use crate::format::index;
use crate::log_dir::gate::{self, Permit};
use crate::partition_log::Log;
use crate::partition_log::recovery::swap::CleanedSegment;
use crate::segment::scan::Scan;

/// The segment that a cleaning writes. Only the cleaner uses it before the swap.
pub struct Target {
    file: DataFile,
    /// Bytes that are not written to the file yet.
    buffer: Vec<u8>,
    buffer_bytes: usize,
    /// Number of bytes written to the file.
    written: u64,
    scan: Scan,
    interval_bytes: u32,
}

impl Target {
    /// Creates an empty segment. The caller must hold the log's writer, so that the directory belongs to this
    /// log.
    pub fn create(log: &Log, base_offset: i64, buffer_bytes: usize) -> Result<Self, Unusable> {
        let path = format!("{}{CLEANED_SUFFIX}", SegmentFile::Log.path(&log.directory(), base_offset));
        let open = || {
            let file = log.log_dir().volume.create_file(&path)?;
            // Discards the file of an aborted cleaning.
            gate::cut_file(&Permit::UNUSED, &file, 0)?;
            Ok(file)
        };
        let file = open().map_err(|error| log.log_dir().write_error("cleaning", error))?;
        let interval_bytes = log.config_ref().index_interval_bytes;
        let scan = Scan::of_empty(base_offset);
        Ok(Self { file, buffer: Vec::new(), buffer_bytes, written: 0, scan, interval_bytes })
    }

    /// Adds a batch.
    pub fn add(
        &mut self,
        log: &Log,
        pace: &IoThrottle<'_>,
        header: &BatchHeader,
        bytes: &[u8],
    ) -> Result<(), Stopped> {
        if u64::from(self.scan.end.position) + bytes.len() as u64 > u64::from(u32::MAX) {
            // Possible only if recompression makes the records larger by gigabytes.
            let reason = "the cleaned segment is larger than 4 GiB";
            return Err(Stopped::bad(self.scan.end.base_offset, self.scan.end.position, reason));
        }
        self.buffer.extend_from_slice(bytes);
        self.scan.add(header, self.interval_bytes);
        if self.buffer.len() >= self.buffer_bytes {
            self.flush(log, pace)?;
        }
        Ok(())
    }

    fn flush(&mut self, log: &Log, pace: &IoThrottle<'_>) -> Result<(), Stopped> {
        let failed = |error| log.log_dir().write_error("cleaning", error);
        self.file.write_at(&self.buffer, self.written).map_err(failed)?;
        self.written += self.buffer.len() as u64;
        pace.did_write(self.buffer.len())?;
        self.buffer.clear();
        Ok(())
    }

    /// Writes and syncs all bytes.
    pub fn finish(mut self, log: &Arc<Log>, pace: &IoThrottle<'_>) -> Result<CleanedSegment, Stopped> {
        self.flush(log, pace)?;
        // ORDER: sync the file before it is renamed.
        self.file.sync().map_err(|error| log.log_dir().fail("cleaning", &error))?;
        self.scan.finish_times();
        Ok(CleanedSegment {
            end: self.scan.end,
            removed_end: None,
            index: index::encode(&self.scan.index),
            times: index::encode(&self.scan.times),
            keeps_txn_index: false,
        })
    }
}
