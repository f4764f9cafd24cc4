//! Finds the segments that have messages of the formats 0 and 1, and converts them batch for batch.
//!
//! Such messages have no leader epoch, and replicas need one to compare their logs. They get the epoch of the
//! batch before them, or 0.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::sys::Volume;
use ketcd_base::sys::files::read::FileReader;
use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::types::LeaderEpoch;
use ketcd_protocol::records::batch::BatchHeader;
use ketcd_protocol::records::legacy::{Message, Prefix};

use crate::format::file_names::SegmentFile;
use crate::format::index::{self, OFFSET_ENTRY_BYTES};
use crate::segment::scan::{Scan, ScanOptions, continues, map_segment, read_ahead};

/// The default of `index.interval.bytes`.
const INDEX_INTERVAL_BYTES: u32 = 4096;
const WRITE_BYTES: usize = 1 << 20;

/// Whether the segment at `base` in the directory `log` has an old message: at its start, before the offset
/// `search_until`, or after its last index entry. Reads only the headers there.
pub(super) fn has_legacy_message(log: &Path, base: i64, search_until: i64) -> io::Result<bool> {
    let file = FileReader::open(&log.join(SegmentFile::Log.name(base)))?;
    Ok(search(&file, 0, search_until)? || search(&file, last_indexed(log, base)?, i64::MAX)?)
}

fn search(file: &FileReader, mut position: u64, until: i64) -> io::Result<bool> {
    let mut head = [0; Prefix::BYTES];
    while position + head.len() as u64 <= file.size_bytes() {
        file.read_exact_at(&mut head, position)?;
        let Some(prefix) = Prefix::parse(&head) else { break };
        let next = position + prefix.size_bytes as u64;

        // The checksum tells an old message from a damaged batch.
        if prefix.is_legacy() && next <= file.size_bytes() {
            let mut message = vec![0; prefix.size_bytes];
            file.read_exact_at(&mut message, position)?;
            if Message::parse(&message).is_ok() {
                return Ok(true);
            }
        } else if prefix.offset >= until {
            break;
        }
        position = next;
    }
    Ok(false)
}

/// The position in the last entry of the index; 0 if there is none, or if the file is still preallocated.
fn last_indexed(log: &Path, base: i64) -> io::Result<u64> {
    let mut entry = [0; OFFSET_ENTRY_BYTES];
    if let Some(file) = if_present(FileReader::open(&log.join(SegmentFile::Index.name(base))))?
        && let Some(position) = file.size_bytes().checked_sub(entry.len() as u64)
    {
        file.read_exact_at(&mut entry, position)?;
    }
    Ok(index::offset_entry(&entry).position.into())
}

/// How one segment is converted. The result depends only on this and the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Conversion {
    /// The offsets from the base offset of this segment to the base offset of the next segment.
    pub offsets: Range<i64>,
    pub epoch_before: LeaderEpoch,
    /// Whether the broker was killed while it wrote this segment.
    pub may_be_torn: bool,
}

impl Conversion {
    /// Calls `each` with every batch of the new segment.
    pub fn read(
        &self,
        volume: &Arc<Volume>,
        directory: &str,
        mut each: impl FnMut(&BatchHeader, &[u8]) -> io::Result<()>,
    ) -> io::Result<Scan> {
        let base = self.offsets.start;
        let map = map_segment(volume, directory, base)?;
        let mut found = Scan { epoch: self.epoch_before, ..Scan::of_empty(base) };
        let mut position = 0;
        let mut present = 0;
        while position < map.len() {
            let rest = map.get(position..map.len()).expect("the position is within the map");
            present = read_ahead(&map, present, position + rest.len().min(Prefix::BYTES))?;
            let size = Prefix::parse(rest).map_or(rest.len(), |prefix| prefix.size_bytes.min(rest.len()));
            present = read_ahead(&map, present, position + size)?;

            let (header, batch) = match self.next_batch(rest, &found) {
                Ok(next) => next,
                Err(_) if self.is_end(rest, size) => break,
                Err(why) => {
                    let name = SegmentFile::Log.name(base);
                    let why = format!(
                        "{name} cannot be converted from an old message format: position {position}: {why}"
                    );
                    return Err(io::Error::new(io::ErrorKind::InvalidData, why));
                }
            };
            each(&header, &batch)?;
            found.add(&header, INDEX_INTERVAL_BYTES);
            position += size;
        }
        found.finish_times();
        Ok(found)
    }

    fn next_batch(
        &self,
        rest: &[u8],
        found: &Scan,
    ) -> Result<(BatchHeader, Bytes), Box<dyn std::error::Error>> {
        let prefix = Prefix::parse(rest).ok_or("there is no message")?;
        let batch = if prefix.is_legacy() {
            Message::parse(rest)?.to_batch(found.epoch.get().max(0))?
        } else {
            Bytes::copy_from_slice(rest.get(..prefix.size_bytes).ok_or("the batch is longer than the file")?)
        };

        let header = BatchHeader::parse(&batch)?;
        header.verify_crc(&batch)?;
        let options = ScanOptions { end_offset: self.offsets.end, ..ScanOptions::known(self.offsets.start) };
        continues(found, &header, options)?;
        if i32::try_from(found.end.position as usize + batch.len()).is_err() {
            return Err("the new segment would be larger than 2 GiB".into());
        }
        Ok((header, batch))
    }

    /// Whether `rest` is preallocated space, perhaps after a last write of `size` bytes that is incomplete.
    fn is_end(&self, rest: &[u8], size: usize) -> bool {
        let is_torn = self.may_be_torn && Message::parse(rest).is_err();
        rest.iter().skip(if is_torn { size } else { 0 }).all(|byte| *byte == 0)
    }

    /// Writes the new segment and its indexes. They are not synced.
    pub fn write(&self, from: &Arc<Volume>, to: &Arc<Volume>, directory: &str) -> io::Result<()> {
        let path = |kind: SegmentFile| kind.path(directory, self.offsets.start);
        let segment = path(SegmentFile::Log);
        let original = from.root().join(&segment);
        to.create_like(&original, &segment)?;
        let file = to.create_file(&segment)?;

        let mut buffer = Vec::new();
        let mut written = 0;
        let found = self.read(from, directory, |_, batch| {
            if buffer.len() >= WRITE_BYTES {
                file.write_at(&buffer, written)?;
                written += buffer.len() as u64;
                buffer.clear();
            }
            buffer.extend_from_slice(batch);
            Ok(())
        })?;
        file.write_at(&buffer, written)?;

        // Format 0 has no timestamps, so its retention begins at this time.
        to.copy_modified(&original, &segment)?;
        to.write_rebuildable(&path(SegmentFile::Index), &index::encode(&found.index))?;
        to.write_rebuildable(&path(SegmentFile::TimeIndex), &index::encode(&found.times))
    }
}
